/// Formats a table for a terminal. Each column is as wide as its widest cell, and numbers are aligned to the right.
public struct TextTable: Sendable {
  /// A wider cell shifts only the rest of its own row, so that one long name does not make all rows unreadable.
  private static let widestColumn = 80

  public var columns: [String]
  public private(set) var rows: [[String]] = []

  public init(_ columns: [String]) { self.columns = columns }

  /// Adds a row. Missing cells are left empty, and surplus cells are ignored.
  public mutating func add(_ cells: [String]) {
    var row = Array(cells.prefix(columns.count))
    while row.count < columns.count { row.append("") }
    rows.append(row)
  }

  /// The table as lines of text. Without rows, only the headings.
  public var text: TerminalText {
    let headings = columns.map { TerminalText($0.uppercased(), .bold) }
    let cells = rows.map { row in zip(columns, row).map { $0 == "state" ? TerminalText(state: $1) : TerminalText($1) } }
    let all = [headings] + cells
    let widths = columns.indices.map { column in
      all.map { $0[column].width }.filter { $0 <= TextTable.widestColumn }.max() ?? 0
    }
    let isNumeric = columns.indices.map { column in
      rows.contains { !$0[column].isEmpty } && rows.allSatisfy { TextTable.isNumber($0[column]) }
    }
    var text = TerminalText()
    for row in all {
      // Spaces are written only before a cell, so that no line ends with them.
      var spaces = 0
      for (column, cell) in row.enumerated() {
        let padding = max(0, widths[column] - cell.width)
        if isNumeric[column] { spaces += padding }
        if cell.width > 0 { text += TerminalText(spaces: exchange(&spaces, with: 0)) + cell }
        spaces += (isNumeric[column] ? 0 : padding) + 2
      }
      text += .lineBreak
    }
    return text
  }

  /// Whether a cell is a number, possibly with a unit. Times and addresses are not numbers.
  private static func isNumber(_ cell: String) -> Bool {
    guard let first = cell.first else { return true }
    return cell == "-" || first.isNumber && !cell.contains(where: { $0 == ":" || $0 == "-" || $0 == "~" })
  }
}
