import Testing

/// Tests the parsers on which the other tests of this target depend.
@Suite("Parsers of the tidy tests")
struct ParserTests {
  @Test("Comments and the contents of literals are not treated as code")
  func lexing() {
    let file = SourceFile(
      path: "A.swift",
      text: [
        "let a = \"await // b\" // await", "/* one /* two */ await */ let b", "\"\"\"", "await", "\"\"\" + c",
        "\"\\\"await\" + d",
      ].joined(separator: "\n"))
    let codes = file.codeLines.map { $0.code.trimmingPrefix(while: \.isWhitespace) }
    #expect(codes == ["let a = \"\" ", "let b", "", "", " + c".trimmingPrefix(while: \.isWhitespace), "\"\" + d"])
    #expect(!file.codeLines.contains { $0.code.hasWord("await") })
  }

  @Test(
    "Only whole words are found",
    arguments: [
      ("await x", "await", true), ("x.awaited", "await", false), ("_await", "await", false), ("(await)", "await", true),
      ("Clock.now", ".now", true),
      ("x.nowhere", ".now", false), ("blueprint(", "print(", false), ("print(\"\")", "print(", true), ("", "a", false),
      ("struct CoreThing", "struct Core", false),
    ])
  func wholeWords(code: String, word: String, expected: Bool) {
    #expect(code.hasWord(word) == expected)
  }

  @Test("A row of the module table can span several lines")
  func moduleTableRows() {
    let table = ModuleTable(
      "Module(path: \"Sources/A\", kind: .pure, imports: []),\nModule(\n  path: \"Sources/B\", kind: .shell,\n  imports: [\"A\", \"C\"]),"
    )
    #expect(table.rows.map(\.name) == ["A", "B"])
    #expect(table.rows.map(\.isPure) == [true, false])
    #expect(table.rows.map(\.imports) == [[], ["A", "C"]])
  }
}
