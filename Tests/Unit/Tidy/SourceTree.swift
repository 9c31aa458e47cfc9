import Foundation

/// All text files of the repository from which the tests were built.
struct SourceTree: CustomStringConvertible {
  static let here = SourceTree()

  let root: URL
  /// All files of the project, sorted by path.
  let files: [SourceFile]

  /// Files created by builds, running nodes and version control. They are not checked.
  static let ignoredNames: Set<String> = [
    ".build", ".git", "tidings-data", "tidings-cluster", "__pycache__", ".swiftpm",
  ]

  private init() {
    // Four levels above Tests/Unit/Tidy/SourceTree.swift.
    root = URL(filePath: #filePath).deletingLastPathComponent().deletingLastPathComponent().deletingLastPathComponent()
      .deletingLastPathComponent()
    var found: [SourceFile] = []
    let walker = FileManager.default.enumerator(at: root, includingPropertiesForKeys: [.isDirectoryKey])!
    while let url = walker.nextObject() as? URL {
      if SourceTree.ignoredNames.contains(url.lastPathComponent) {
        walker.skipDescendants()
        continue
      }
      // Skip files that are not text, such as images.
      guard url.isFileURL, !url.hasDirectoryPath, let text = try? String(contentsOf: url, encoding: .utf8) else {
        continue
      }
      found.append(SourceFile(path: String(url.path.dropFirst(root.path.count).drop { $0 == "/" }), text: text))
    }
    files = found.sorted { $0.path < $1.path }
  }

  // A failed expectation prints this instead of all files.
  var description: String { "the source tree" }

  func file(_ path: String) -> SourceFile? { files.first { $0.path == path } }

  func exists(_ path: String) -> Bool { FileManager.default.fileExists(atPath: root.appending(path: path).path) }

  func swiftFiles(of module: ModuleTable.Row) -> [SourceFile] {
    files.filter { $0.path.hasPrefix(module.path + "/") && $0.path.hasSuffix(".swift") }
  }
}

struct SourceFile: CustomStringConvertible {
  let path: String
  let text: String
  let lines: [Substring]
  /// The lines of a Swift file, numbered from 1, without comments and without the contents of string literals.
  let codeLines: [(number: Int, code: String)]

  init(path: String, text: String) {
    self.path = path
    self.text = text
    lines = text.utf8.split(separator: UInt8(ascii: "\n"), omittingEmptySubsequences: false).map { Substring($0) }
    var lexer = CodeExtractor()
    codeLines = path.hasSuffix(".swift") ? lines.enumerated().map { ($0.offset + 1, lexer.code(of: $0.element)) } : []
  }

  var description: String { path }
}

/// Removes comments and the contents of string literals from Swift code, line by line. Handles only the necessary part
/// of the syntax.
private struct CodeExtractor {
  private var commentDepth = 0
  private var isInLongString = false

  mutating func code(of line: Substring) -> String {
    let bytes = Array(line.utf8)
    var code: [UInt8] = []
    var at = 0
    func has(_ mark: StaticString) -> Bool {
      let count = mark.utf8CodeUnitCount
      return at + count <= bytes.count && (0..<count).allSatisfy { bytes[at + $0] == mark.utf8Start[$0] }
    }
    while at < bytes.count {
      // Each mark begins with one of these bytes.
      if bytes[at] != UInt8(ascii: "\""), bytes[at] != UInt8(ascii: "*"), bytes[at] != UInt8(ascii: "/") {
        if !isInLongString, commentDepth == 0 { code.append(bytes[at]) }
        at += 1
      } else if isInLongString {
        isInLongString = !has("\"\"\"")
        at += isInLongString ? 1 : 3
      } else if commentDepth > 0 {
        let step = has("*/") ? -1 : has("/*") ? 1 : 0
        commentDepth += step
        at += step == 0 ? 1 : 2
      } else if has("//") {
        break
      } else if has("/*") {
        commentDepth += 1
        at += 2
      } else if has("\"\"\"") {
        isInLongString = true
        at += 3
      } else if has("\"") {
        code += [UInt8(ascii: "\""), UInt8(ascii: "\"")]
        at += 1
        while at < bytes.count, bytes[at] != UInt8(ascii: "\"") { at += bytes[at] == UInt8(ascii: "\\") ? 2 : 1 }
        at += 1
      } else {
        code.append(bytes[at])
        at += 1
      }
    }
    return String(decoding: code, as: UTF8.self)
  }
}

extension String {
  /// Returns whether the string contains `word` as a whole word. A regular expression for every line would take ten
  /// times as long.
  func hasWord(_ word: String) -> Bool {
    guard strstr(self, word) != nil else { return false }
    func isPart(_ byte: UInt8) -> Bool {
      byte == UInt8(ascii: "_") || byte >= 0x80 || Character(UnicodeScalar(byte)).isLetter
        || Character(UnicodeScalar(byte)).isNumber
    }
    let needle = Array(word.utf8)
    let hay = Array(utf8)
    guard let first = needle.first, let last = needle.last, hay.count >= needle.count else { return false }
    for at in 0...(hay.count - needle.count) where hay[at] == first && hay[at..<at + needle.count].elementsEqual(needle)
    {
      let before = at > 0 && isPart(first) && isPart(hay[at - 1])
      let after = at + needle.count < hay.count && isPart(last) && isPart(hay[at + needle.count])
      if !before && !after { return true }
    }
    return false
  }
}
