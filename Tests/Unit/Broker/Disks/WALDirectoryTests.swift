import Core
import Linux
import Testing

@testable import Disks
@testable import WAL

@Suite("A write-ahead log on the real disk")
struct WALDirectoryTests {
  @Test("Rounds of any size follow each other, also within one block and after a reset")
  func rounds() throws {
    let temporary = TemporaryDirectory()
    defer { extendLifetime(temporary) }
    let directory = WALDirectory(root: try DirectoryHandle(path: temporary.path, in: LinuxFiles()))
    let log = try directory.create(.log(0), length: 1 << 20, start: Bytes("header"))
    for sizes in [[2, 3, 3, 9, 1100, 2], [5, 2]] {
      var expected: [UInt8] = []
      for sectors in sizes {
        let round = (0..<sectors).flatMap { [UInt8](repeating: UInt8(1 + ($0 + sectors) % 251), count: 512) }
        try round.withUnsafeBytes { try log.write($0, at: 8192 + expected.count) }
        expected += round
      }
      try log.sync()
      let found = try directory.open(.log(0)).readAll()
      #expect(found.count == 1 << 20 && found.slice(0..<6).text == "header")
      #expect(found.slice(8192..<8192 + expected.count) == Bytes(expected))
    }
  }
}
