import Testing

/// A type with all its extensions has one subject. Splitting it into more files changes nothing about that.
@Suite("Types")
struct TypeTests {
  /// Without comments and empty lines.
  static let maximumLines = 800
  static let maximumRequirements = 12

  /// The protocols that must still be divided, each with a size that it must not exceed meanwhile.
  static let largeProtocols = ["FeatureKit.FeatureHost": 13]

  private static let sizes = ModuleTable.here.rows.filter { $0.path.hasPrefix("Sources/") }.reduce(into: TypeSizes()) { sizes, row in
    for file in SourceTree.here.swiftFiles(of: row) { sizes.add(file, of: row.name) }
  }

  @Test("A type with all its extensions has at most 800 lines of code")
  func lines() { check(Self.sizes.lines, "lines", limit: Self.maximumLines, exceptions: [:]) }

  @Test("A protocol has at most a dozen requirements")
  func requirements() { check(Self.sizes.requirements, "requirements", limit: Self.maximumRequirements, exceptions: Self.largeProtocols) }

  private func check(_ sizes: [String: Int], _ unit: String, limit: Int, exceptions: [String: Int]) {
    for (name, size) in sizes where size > exceptions[name] ?? limit {
      Issue.record("\(name) has \(size) \(unit); give one of its subjects a type of its own")
    }
    for name in exceptions.keys where sizes[name] ?? 0 <= limit { Issue.record("\(name) is small enough now; remove it from the exceptions") }
  }

  @Test("Extensions count for their type, and comments for nothing")
  func counting() {
    var sizes = TypeSizes()
    sizes.add(
      SourceFile(path: "A.swift", text: "/// A struct B.\npublic protocol A {\n  var a: Int { get }\n\n  func b()\n}\nfunc c() {\n}\n"), of: "M")
    sizes.add(SourceFile(path: "B.swift", text: "extension A {\n  // No code.\n  func d() {}\n}\n"), of: "M")
    #expect(sizes.lines == ["M.A": 7])
    #expect(sizes.requirements == ["M.A": 2])
  }
}

/// The sizes of top-level types, by module and name. It relies on the indentation, which `FormatTests` checks.
struct TypeSizes {
  private(set) var lines: [String: Int] = [:]
  private(set) var requirements: [String: Int] = [:]

  mutating func add(_ file: SourceFile, of module: String) {
    var current: (name: String, isProtocol: Bool)?
    for (_, code) in file.codeLines {
      let indentation = code.utf8.prefix { $0 == UInt8(ascii: " ") }.count
      guard indentation < code.utf8.count else { continue }
      if indentation == 0, code.first != "{", code.first != "}" {
        current = code.firstMatch(of: /\b(struct|class|enum|protocol|extension) (\w+)/).map { ("\(module).\($0.2)", $0.1 == "protocol") }
      }
      guard let current else { continue }
      lines[current.name, default: 0] += 1
      if current.isProtocol, indentation == 2, ["func", "var", "init", "subscript"].contains(where: code.hasWord) {
        requirements[current.name, default: 0] += 1
      }
    }
  }
}
