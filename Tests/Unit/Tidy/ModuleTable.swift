/// The table of modules in Package.swift, parsed from its text, so that tests can compare it with the source files.
struct ModuleTable {
  struct Row {
    let path: String
    let isPure: Bool
    let isPlugin: Bool
    let isMemorySafe: Bool
    let imports: [String]
    let name: String
  }

  static let here = ModuleTable(SourceTree.here.file("Package.swift")?.text ?? "")

  let rows: [Row]

  init(_ package: String) {
    var rows: [Row] = []
    let module =
      /\w+\(\s*path: "([^"]+)", kind: \.(\w+),(?:\s*heat: \.\w+,)?(\s*isMemorySafe: true,)?\s*imports: \[([^\]]*)\]\)/
    for match in package.matches(of: module) {
      let name = String(match.1.split(separator: "/").last!)
      let isPlugin = match.2 == "plugin"
      let imports = ModuleTable.quotedNames(match.4)
      rows.append(
        Row(
          path: String(match.1), isPure: isPlugin || match.2 == "pure", isPlugin: isPlugin,
          isMemorySafe: match.3 != nil, imports: imports, name: name
        ))
    }
    self.rows = rows
  }

  private static func quotedNames(_ list: Substring) -> [String] {
    list.matches(of: /"(\w+)"/).map { String($0.1) }
  }
}
