import Foundation
import Testing

/// The sweeps of the simulator cover a new file or system call only if it goes through the simulated disk.
@Suite("Access to the disk")
struct DiskTests {
  @Test("The simulator can make every operation of the file system fail")
  func everyOperationCanFail() throws {
    let interface = try #require(SourceTree.here.file("Sources/Broker/Disks/FileSystem.swift"))
    let simulated = try #require(SourceTree.here.file("Tests/Simulation/Simulator/Machines/SimulatedDisk.swift"))
    let required = interface.lines.filter {
      $0.hasPrefix("  func ") && $0.contains("throws(DiskError)") && !$0.contains("{")
    }
    #expect(required.count > 10)
    for line in required {
      let bodies = simulated.text.components(separatedBy: "\n" + line).dropFirst().map {
        $0.components(separatedBy: "\n  func ")[0]
      }
      #expect(!bodies.isEmpty && bodies.allSatisfy { $0.contains("disk.attempt(") }, "\(line) cannot fail")
    }
  }

  @Test("A node opens directories only in Disks, so all else that it stores is a part of its checked state")
  func onlyDisksOpensDirectories() {
    let allowed = ["Sources/Broker/Disks/", "Sources/System/Linux/"]
    for file in SourceTree.here.files
    where file.path.hasPrefix("Sources/") && !allowed.contains(where: file.path.hasPrefix) {
      #expect(!file.text.contains(".directory(at:"), "\(file.path) opens a directory")
    }
  }
}
