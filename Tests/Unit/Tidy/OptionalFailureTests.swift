import Testing

/// An optional that means "failed" reads backwards, and a caller can drop it. The compiler insists on a `try`.
@Suite("There is one way to fail")
struct OptionalFailureTests {
  /// These describe a state to an operator. The call itself has succeeded.
  static let descriptions: [(file: String, name: String)] = [
    ("ApplicationClient.swift", "problem"), ("CertificateSummary.swift", "problem"),
    ("DataDirectory.swift", "checkState"),
    ("NodePlan.swift", "clockProblem"),
  ]

  @Test("Functions throw and callbacks get a Result, instead of an optional problem or text")
  func sources() {
    for file in SourceTree.here.files where file.path.hasPrefix("Sources/") && !file.path.hasPrefix("Sources/Clients/")
    {
      let allowed = Self.descriptions.filter { file.path.hasSuffix("/" + $0.file) }.map(\.name)
      #expect(Self.optionalFailures(in: file, except: allowed) == [], "\(file.path) must use typed throws or Result")
    }
  }

  @Test("Results and callbacks are found, but not data")
  func finding() {
    let text = """
      func a() -> Problem? {
      func b(then: (Problem?) -> Void)
      var c: Problem? { get }
      func d() -> (Int, Problem?) {
      func validate(_ x: Int)
        -> String?
      var urlProblem: String? {
      typealias Answer = (_ refusal: String?) -> Void
      var problem: Problem?
      func name() -> String? {
      """
    #expect(Self.optionalFailures(in: SourceFile(path: "A.swift", text: text), except: []) == [1, 2, 3, 4, 6, 7, 8])
  }

  /// Most optional texts are data, so they are judged by the name of their declaration.
  private static func optionalFailures(in file: SourceFile, except allowed: [String]) -> [Int] {
    let shapes = ["-> Problem?", ": Problem? {", "(Problem?)", " Problem?) -> Void", ", Problem?)", "String?) -> Void"]
    let lines = file.codeLines
    return lines.indices.filter { index in
      let code = lines[index].code
      guard code.utf8.contains(UInt8(ascii: "?")) else { return false }
      if shapes.contains(where: { code.contains($0) }) { return true }
      guard code.contains("-> String?") || code.contains(": String? {"),
        let name = lines[...index].reversed().lazy.compactMap({ declaredName(in: $0.code) }).first,
        !allowed.contains(name)
      else { return false }
      return ["problem", "refusal", "error", "check", "valid"].contains { name.lowercased().contains($0) }
    }.map { lines[$0].number }
  }

  private static func declaredName(in code: String) -> String? {
    let words = code.split { !$0.isLetter }
    return words.drop { !["func", "var", "let"].contains($0) }.dropFirst().first.map(String.init)
  }
}
