/// Formats a table for a terminal. Each column is as wide as its widest cell, and numbers are aligned to the right.
public struct TextTable: Sendable {
  /// A wider cell shifts only the rest of its own row, so that one long name does not make all rows unreadable.
  private static let widestColumn = 80

  public var columns: [String]
  public private(set) var rows: [[String]] = []

  public init(_ columns: [String]) { self.columns = columns }

  /// Adds a row. Missing cells are left empty, surplus cells are ignored, and control characters are escaped.
  public mutating func add(_ cells: [String]) {
    var row = cells.prefix(columns.count).map { $0.printable() }
    while row.count < columns.count { row.append("") }
    rows.append(row)
  }

  /// The table as lines of text. Without rows, only the headings.
  public func text(_ palette: Palette = .plain) -> String {
    let all = [columns.map { $0.uppercased() }] + rows
    let widths = columns.indices.map { column in
      all.map { TextTable.width($0[column]) }.filter { $0 <= TextTable.widestColumn }.max() ?? 0
    }
    let isNumeric = columns.indices.map { column in
      rows.contains { !$0[column].isEmpty } && rows.allSatisfy { TextTable.isNumber($0[column]) }
    }
    var text = ""
    for (index, row) in all.enumerated() {
      var line = ""
      for (column, cell) in row.enumerated() {
        let padding = String(repeating: " ", count: max(0, widths[column] - TextTable.width(cell)))
        let shown = index == 0 ? palette.heading(cell) : columns[column] == "state" ? palette.state(cell) : cell
        line += (isNumeric[column] ? padding + shown : shown + padding) + (column + 1 < row.count ? "  " : "")
      }
      while line.last == " " { line.removeLast() }
      text += line + "\n"
    }
    return text
  }

  private static func width(_ cell: String) -> Int { cell.count }

  /// Whether a cell is a number, possibly with a unit. Times and addresses are not numbers.
  private static func isNumber(_ cell: String) -> Bool {
    guard let first = cell.first else { return true }
    return cell == "-" || first.isNumber && !cell.contains(where: { $0 == ":" || $0 == "-" || $0 == "~" })
  }
}
