import Foundation
import Testing

/// Rules for the dependencies between modules.
@Suite("Modules")
struct ModuleTests {
  /// The toolchain modules that shell modules may import. Pure modules may import only `Synchronization`, whose locks
  /// change no result.
  static let toolchainModules: Set<String> = ["Foundation", "FoundationEssentials", "Glibc", "Synchronization"]

  @Test("Every folder of Sources with Swift code has a row in the table of modules, except the client libraries")
  func tableIsComplete() {
    let rows = ModuleTable.here.rows
    #expect(rows.contains { $0.name == "Core" && $0.isPure })
    #expect(rows.contains { $0.name == "tidings" })
    // The client libraries are packages of their own.
    for file in SourceTree.here.files
    where file.path.hasPrefix("Sources/") && file.path.hasSuffix(".swift") && !file.path.hasPrefix("Sources/Clients/") {
      #expect(rows.contains { file.path.hasPrefix($0.path + "/") }, "\(file.path) belongs to no row in Package.swift")
    }
    for row in rows { #expect(!SourceTree.here.swiftFiles(of: row).isEmpty, "\(row.path) has no Swift files") }
  }

  @Test("A module only imports modules above it in the table")
  func importsOnlyModulesAbove() {
    var seen: Set<String> = []
    let names = Set(ModuleTable.here.rows.map(\.name))
    for row in ModuleTable.here.rows {
      for imported in row.imports where names.contains(imported) {
        #expect(seen.contains(imported), "\(row.name) imports \(imported), which is below it in the table")
      }
      seen.insert(row.name)
    }
  }

  @Test("The layers that carry protocols and features import none of them, and these see only the kits")
  func plugins() {
    let rows = ModuleTable.here.rows
    let plugins = rows.filter { row in ["Features", "Protocols"].contains { row.path.hasPrefix("Sources/\($0)/") } }
    let carriers = rows.filter { row in
      ["Base", "Broker", "Cluster", "Edge"].contains { row.path.hasPrefix("Sources/\($0)/") }
    }
    for row in carriers {
      #expect(Set(row.imports).isDisjoint(with: plugins.map(\.name)), "\(row.name) imports a protocol or a feature")
    }
    let inner =
      carriers.filter { row in ["Broker", "Cluster"].contains { row.path.hasPrefix("Sources/\($0)/") } }.map(\.name) + [
        "Edge"
      ]
    for row in plugins {
      #expect(
        Set(row.imports).subtracting(["FeatureKit"]).isDisjoint(with: inner),
        "\(row.name) imports the inside of the edge, the broker or the cluster")
      #expect(row.isPlugin || !row.imports.contains("EdgeKit"), "\(row.name) must be of the kind plugin")
    }
  }

  @Test("A folder of Sources imports only folders before it, so they form no circle")
  func foldersWithoutCircles() throws {
    let folders = ["Base", "Cluster", "Broker", "Edge", "Features", "Protocols", "Node", "System", "Programs"]
    let rows = ModuleTable.here.rows.filter { $0.path.hasPrefix("Sources/") }
    func rank(_ row: ModuleTable.Row) throws -> Int {
      let index = folders.firstIndex { row.path.hasPrefix("Sources/\($0)/") }
      return try #require(index, "\(row.path) is in none of the folders")
    }
    for row in rows {
      for imported in rows where row.imports.contains(imported.name) {
        #expect(try rank(imported) <= rank(row), "\(row.path) imports \(imported.path)")
      }
    }
  }

  @Test("Each protocol and each feature has tests that TIDINGS_MODULE can run alone")
  func pluginsHaveTests() {
    let tests = SourceTree.here.files.map(\.path).filter { $0.hasPrefix("Tests/Unit/") }
    for row in ModuleTable.here.rows where row.isPlugin {
      let hasTests = tests.contains { $0.contains("/\(row.name)/") }
      #expect(hasTests, "Tests/Unit has no folder \(row.name)")
    }
  }

  @Test("The code of the edge, the broker and the cluster names no protocol and no feature")
  func pluginNames() {
    let names = [
      "HTTP", "MQTT", "WebSocket", "SSE", "NDJSON", "LongPoll", "Redis", "Consumer", "Presence", "SharedSubscription",
      "SharedGroup", "Webhook", "DurableStream", "SubscriberCount", "Pusher", "Mercure",
    ]
    // Within an identifier, or at its beginning.
    let spellings = names.flatMap { name in
      let lower = name == name.uppercased() ? name.lowercased() : name.prefix(1).lowercased() + name.dropFirst()
      return [name] + [" ", ".", "(", "["].map { $0 + lower }
    }
    for file in SourceTree.here.files
    where ["Edge", "Broker", "Cluster"].contains(where: { file.path.hasPrefix("Sources/\($0)/") }) {
      // Comments and literals may name them.
      let code = file.codeLines.map(\.code).joined(separator: " ")
      for name in spellings where strstr(code, name) != nil {
        Issue.record("\(file.path) names '\(name)'; move that code into its plug-in")
      }
    }
  }

  @Test("Pure modules only import pure modules")
  func pureImportsOnlyPure() {
    let shells = Set(ModuleTable.here.rows.filter { !$0.isPure }.map(\.name))
    for row in ModuleTable.here.rows where row.isPure {
      #expect(
        shells.isDisjoint(with: row.imports), "\(row.name) is pure, but imports \(shells.intersection(row.imports))")
    }
  }

  @Test("Modules only import what their row lists, and pure modules nothing that reaches the system")
  func imports() {
    let statement =
      /^\s*(?:@\w+\s+)*(?:(?:public|package|internal|private|fileprivate)\s+)?import\s+(?:(?:struct|class|enum|func|let|var|typealias|protocol)\s+)?(\w+)/
    for row in ModuleTable.here.rows {
      let allowed = Set(row.imports).union(row.isPure ? ["Synchronization"] : ModuleTests.toolchainModules)
      for file in SourceTree.here.swiftFiles(of: row) {
        for (number, code) in file.codeLines where code.hasWord("import") {
          guard let match = code.firstMatch(of: statement) else { continue }
          #expect(
            allowed.contains(String(match.1)),
            "\(file.path):\(number) imports \(match.1), which the row of \(row.name) does not list")
        }
      }
    }
  }

  @Test("Pure modules use no random source, clock, task or output")
  func purity() {
    let forbidden = [
      ".random(": "use a SeededGenerator from the caller", ".shuffled(": "use a SeededGenerator from the caller",
      ".shuffle(": "use a SeededGenerator from the caller", ".randomElement(": "use a SeededGenerator from the caller",
      "SystemRandomNumberGenerator": "use a SeededGenerator from the caller", "now()": "the caller passes in the time",
      "Date": "the caller passes in the time", "ContinuousClock": "the caller passes in the time",
      "SuspendingClock": "the caller passes in the time", "Task": "pure code uses no threads",
      "Thread": "pure code uses no threads", "async": "pure code does not wait", "await": "pure code does not wait",
      "print(": "return output as values",
      "debugPrint(": "return output as values", "dump(": "return output as values",
    ]
    let words = forbidden.keys.sorted()
    for row in ModuleTable.here.rows where row.isPure {
      for file in SourceTree.here.swiftFiles(of: row) {
        for (number, code) in file.codeLines {
          for word in words where code.hasWord(word) {
            Issue.record("\(file.path):\(number) uses '\(word)' in a pure module; \(forbidden[word]!)")
          }
        }
      }
    }
  }

  @Test("No two types have the same name, unless they are nested")
  func uniqueTypeNames() {
    let kinds: Set<Substring> = ["struct", "class", "enum", "actor", "protocol", "typealias"]
    var paths: [Substring: [String]] = [:]
    for row in ModuleTable.here.rows where row.path.hasPrefix("Sources/") {
      for file in SourceTree.here.swiftFiles(of: row) {
        for (_, code) in file.codeLines where !code.hasPrefix(" ") {
          let words = code.split { !$0.isLetter && !$0.isNumber }
          if let name = words.drop(while: { !kinds.contains($0) }).dropFirst().first {
            paths[name, default: []].append(file.path)
          }
        }
      }
    }
    #expect(paths.count > 500)
    #expect(paths.filter { $0.value.count > 1 } == [:])
  }

  @Test("No type has the name of its module")
  func typeNames() {
    for row in ModuleTable.here.rows {
      for file in SourceTree.here.swiftFiles(of: row) {
        for (number, code) in file.codeLines
        where ["struct", "class", "enum", "actor", "protocol", "typealias"].contains(where: {
          code.hasWord("\($0) \(row.name)")
        }) {
          Issue.record(
            "\(file.path):\(number) declares a type with its module's name, which hides the module's other types")
        }
      }
    }
  }
}
