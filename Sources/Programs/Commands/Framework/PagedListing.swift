import OutgoingHTTP
import Configuration
import Core
import Glibc
import JSON
import Linux
import Terminal

/// Prints a management list of the cluster: as a table, or with `--json` as one item per line.
struct PagedListing {
  struct Column {
    let heading: String
    /// Gets an item, parsed and as the node wrote it.
    let cell: @Sendable (JSONValue, Bytes) -> String
  }

  /// The rows on a terminal, unless `--limit` asks for more. A list can have a million.
  private static let terminalRows = 100

  static let limit = OptionDescription(
    "limit", "COUNT", letter: "n", default: "\(terminalRows) on a terminal, else all", "maximum number of rows to print"
  )
  static let options = [OptionDescription("search", "TEXT", "only the rows that contain this text"), limit]

  let path: String
  /// What the list has, in the plural.
  let noun: String
  /// Columns that are empty in all rows are left out. Without columns, each field of the items is one.
  var columns: [Column] = []
  var shape = ListShape.management

  func print(_ arguments: Arguments, _ query: QueryParameters = []) throws -> Int32 {
    let limit =
      try arguments.number("limit", in: 1...Int.max) ?? (Console.isTerminal ? PagedListing.terminalRows : .max)
    var columns = self.columns
    var rows = [[String]]()
    var count = 0
    let end = try NodeConnection.client(arguments).list(
      path, query + arguments.query("search"), shape: shape, limit: limit
    ) { item, json in
      count += 1
      if arguments.has("json") {
        guard Output.print(json: json) else { throw ClientError.output(reason: String(cString: strerror(errno))) }
        return
      }
      for field in self.columns.isEmpty ? item.object?.members ?? [] : []
      where !columns.contains(where: { $0.heading == field.name }) {
        columns.append(Column(field.name))
      }
      rows.append(columns.map { $0.cell(item, json) })
    }
    if !rows.isEmpty {
      let used = columns.indices.filter { index in rows.contains { index < $0.count && !$0[index].isEmpty } }
      var table = TextTable(used.map { columns[$0].heading })
      for row in rows { table.add(used.filter { $0 < row.count }.map { row[$0] }) }
      Console.print(table.text)
    } else if !arguments.has("json"), end.missing.isEmpty {
      Console.printNotice("no \(noun) found")
    }
    if end.isCut {
      let reason = count < limit ? "a node lists no more at once" : "--limit sets the number"
      Console.printNotice("there may be more than these \(count); \(reason)")
    }
    if end.isPartial {
      Console.show(warning: "this may be incomplete: a shard has a new leader", hint: "try again in a few seconds")
      return ExitCode.failed
    }
    return Output.exitCode(missing: end.missing)
  }

  /// Returns the first `width` characters of the item's field `data`: text without quotes, and other values as JSON.
  static func data(of item: JSONValue, _ json: Bytes, width: Int) -> String {
    guard let data = item["data"] else { return "" }
    let start = item.range.lowerBound
    let text = data.string ?? json.slice(data.range.lowerBound - start..<data.range.upperBound - start).text
    let shown = text.unicodeScalars.prefix(width)
    return String(shown) + (shown.endIndex < text.endIndex ? "…" : "")
  }

  static func relativeTime(_ value: JSONValue?) -> String { ValueText.relativeTime(value, at: SystemClock.wall()) }
}

extension PagedListing.Column {
  /// Creates a column that shows one field of the items.
  init(
    _ field: String, as heading: String? = nil, _ format: @escaping @Sendable (JSONValue?) -> String = ValueText.plain
  ) {
    self.init(heading: heading ?? field) { item, _ in format(item[field]) }
  }
}
