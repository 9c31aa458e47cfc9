import Core
import Disks
import Hosting
import Testing

@testable import Linux

@Suite struct StepCounterTests {
  @Test("A thread that reads files within one long step does not look stuck")
  func progress() throws {
    let file = try LinuxFiles().directory(at: "/dev").open("zero", .read)
    let step = StepCounter.counting({ .ended }, of: LinuxMachine().makeThread(named: "long-step"), named: "long-step")
    defer { _ = step() }
    var byte: UInt8 = 0
    for _ in 0..<3 { _ = try file.read(at: 0, count: 1, into: &byte) }
    #expect(StepCounter.runningThreads.first { $0.name == "long-step" }?.steps == 3)
  }
}
