import Foundation
import Testing

/// Rules for all files of the repository.
@Suite("Files")
struct FileTests {
  @Test("No file contains a path of a developer's machine")
  func noMachinePaths() {
    let paths = ["work", "root", "home"].map { "/" + $0 + "/" }
    for file in SourceTree.here.files {
      for (index, line) in file.lines.enumerated() {
        for path in paths {
          // Accept such a name within a longer path or address, such as a directory "network" or a URL.
          guard let range = line.range(of: path) else { continue }
          let before = range.lowerBound == line.startIndex ? nil : line[line.index(before: range.lowerBound)]
          let isPartOfLonger =
            before.map { $0.isLetter || $0.isNumber || $0 == "." || $0 == "-" || $0 == "_" || $0 == "}" } ?? false
          #expect(isPartOfLonger, "\(file.path):\(index + 1) contains \(path)")
        }
      }
    }
  }

  @Test("Every link in a document refers to an existing file")
  func links() {
    let inline = /\]\(([^)\s#]+)(?:#[^)\s]*)?\)/
    for file in SourceTree.here.files where file.path.hasSuffix(".md") {
      let folder = file.path.split(separator: "/").dropLast()
      for match in file.text.matches(of: inline) {
        let target = String(match.1)
        if target.contains("://") || target.hasPrefix("mailto:") { continue }
        var path = target.hasPrefix("/") ? [] : folder.map(String.init)
        for part in target.split(separator: "/") {
          switch part {
          case ".": continue
          case "..": path = path.dropLast()
          default: path.append(String(part))
          }
        }
        #expect(
          SourceTree.here.exists(path.joined(separator: "/")), "\(file.path) links to \(target), which does not exist")
      }
    }
  }

  @Test("The example feature in the documentation is the one that the tests run")
  func exampleFeature() throws {
    let document = try #require(SourceTree.here.file("docs/internals/adding-a-feature.md"))
    let example = try #require(SourceTree.here.file("Tests/Unit/Broker/Replica/CounterFeature.swift"))
    #expect(document.text.contains("```swift\n\(example.text)```"), "copy \(example.path) into \(document.path)")
  }

  @Test("The example protocol in the documentation is the one that the tests run")
  func exampleProtocol() throws {
    let document = try #require(SourceTree.here.file("docs/internals/adding-a-protocol.md"))
    let example = try #require(SourceTree.here.file("Tests/Unit/Edge/Edge/LineProtocol.swift"))
    #expect(
      document.text.contains("```swift\n\(example.text)```"),
      "copy Tests/Unit/Edge/Edge/LineProtocol.swift into \(document.path)")
  }
}
