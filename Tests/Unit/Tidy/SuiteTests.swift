import Foundation
import Testing

/// The marks by which Tests/run and `swift test` select tests.
@Suite("Suites")
struct SuiteTests {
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
}
