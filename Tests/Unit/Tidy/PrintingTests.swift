import Testing

@Suite("Printing")
struct PrintingTests {
  @Test("Commands print only through Console, which escapes control characters")
  func onlyThroughConsole() {
    let otherWays = [
      "Swift.print", "debugPrint", "puts", "fputs", "fwrite", "putchar", "perror", "stdout", "stderr", "STDOUT_FILENO",
      "STDERR_FILENO",
    ]
    // A type may have a method `print` of its own, as long as the file declares it.
    let globalPrint = /(?:^|[^.\w])print\(/
    let standardDescriptor = /write\([12],|write\(.*to: [12]\)/
    for file in SourceTree.here.files where file.path.hasPrefix("Sources/Programs/") {
      if file.path == "Sources/Programs/Terminal/Console.swift" { continue }
      let declaresPrint = file.text.contains("func print(")
      for (number, code) in file.codeLines {
        let prints =
          otherWays.contains { code.hasWord($0) } || (code.hasWord("write") && code.contains(standardDescriptor))
          || (!declaresPrint && code.hasWord("print") && code.contains(globalPrint))
        #expect(!prints, "\(file.path):\(number) prints without Console")
      }
    }
  }
}
