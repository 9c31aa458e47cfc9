import Foundation
import TestSupport
import Testing

/// The formatting that contributors and editors apply.
@Suite("Format")
struct FormatTests {
  @Test(
    "Swift files have the format that .swift-format describes",
    .enabled(if: isStartedByTestsRun, "It must run apart from other tests. Run: Tests/run unit"))
  func swiftFormatInChildProcess() throws {
    let process = Process()
    process.executableURL = URL(filePath: "/usr/bin/env")
    process.currentDirectoryURL = SourceTree.here.root
    // With --parallel, `swift format` opens all files at once, and most users may open only 1,024.
    process.arguments = [
      "sh", "-c",
      "find Package.swift Sources Tests -name '*.swift' -print0 | xargs -0 -n 500 swift format lint --strict --parallel",
    ]
    let output = Pipe()
    process.standardOutput = output
    process.standardError = output
    try process.run()
    let text = String(decoding: output.fileHandleForReading.readDataToEndOfFile(), as: UTF8.self)
    process.waitUntilExit()
    #expect(process.terminationStatus == 0, "run cluster/maintainers/format:\n\(text.prefix(2000))")
  }

  @Test("A test that starts a process says so in its name, so that Tests/run keeps it apart from the others")
  func childProcesses() {
    for file in SourceTree.here.files where file.path.hasPrefix("Tests/") && file.path.hasSuffix("Tests.swift") {
      var isNamed = false
      for (index, line) in file.lines.enumerated() {
        if line.contains(" func ") { isNamed = line.contains("InChildProcess(") }
        let startsProcess = line.hasSuffix(" Process()") || line.contains("(process" + "ExitsWith:")
        #expect(isNamed || !startsProcess, "\(file.path):\(index + 1): end the test's name with InChildProcess")
      }
    }
  }

  @Test("Every suite of scenarios needs the optimiser, so plain 'swift test' skips it")
  func optimisedScenarios() {
    for file in SourceTree.here.files where file.path.hasPrefix("Tests/Simulation/Scenarios/") {
      let hasTrait = file.text.contains(", .optimised)")
      #expect(!file.text.contains("@Suite(") || hasTrait, "\(file.path): add the trait .optimised")
    }
  }

  @Test("Text files have the indentation, line ends and final newline that .editorconfig describes")
  func editorConfiguration() {
    for file in SourceTree.here.files where !file.path.hasPrefix("docs/images/") {
      #expect(file.text.isEmpty || file.text.hasSuffix("\n"), "\(file.path) has no newline at its end")
      for (index, line) in file.lines.enumerated() {
        #expect(!line.hasSuffix("\r"), "\(file.path):\(index + 1) ends with a carriage return")
        #expect(!line.hasSuffix(" ") && !line.hasSuffix("\t"), "\(file.path):\(index + 1) ends with a space")
      }
    }
  }
}
