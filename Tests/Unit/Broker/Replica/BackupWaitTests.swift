import Core
import Journal
import Shard
import Testing

@testable import Replica

@Suite("Erasing waits for the continuous backup")
struct BackupWaitTests {
  private let harness: Harness

  /// A large topic is published and deleted after the moment that the backup reaches.
  init() throws {
    harness = try Harness { ($0.smallestErasure, $0.garbageBytes, $0.eraseAfter) = (1000, 1000, .seconds(200)) }
    harness.publish([Draft("kept")])
    harness.run(seconds: 5)
    report()
    for _ in 0..<30 {
      harness.publish([Draft("deleted", "secret" + String(repeating: ".", count: 1000))])
      harness.settle()
    }
    harness.run(seconds: 50)
    harness.delete("deleted")
  }

  private func report() {
    var settings = harness.replica.store.cluster
    settings.record(backup: BackupRecord(place: "backups", .reaches(harness.wall)))
    harness.replica.learn(settings)
    harness.settings.cluster = settings
  }

  private var secrets: Int {
    var count = 0
    for case (.segment, let file) in harness.disk.files { count += file.content.ranges(of: Array("secret".utf8)).count }
    return count
  }

  @Test("The messages stay until the backup has them, also across a restart", arguments: [false, true])
  func waits(restarts: Bool) throws {
    harness.run(seconds: 40)
    if restarts {
      harness.close()
      try harness.reopen()
    }
    harness.run(seconds: 40)
    #expect(secrets == 30)
    report()
    harness.run(seconds: 40)
    #expect(secrets == 0)
  }

  @Test("If the backup does not return, erasing begins at the promised time after the deletion")
  func deadline() {
    harness.run(seconds: 140)
    #expect(secrets == 30)
    harness.run(seconds: 65)
    #expect(secrets == 0)
  }

  @Test("Nothing waits on a disk that has little room")
  func littleRoom() {
    harness.replica.role.space.disk = DiskSpace(freeBytes: 5000)
    harness.run(seconds: 60)
    #expect(secrets == 0)
  }

  @Test("Nothing waits for a backup that an operator has ended")
  func ended() {
    var settings = harness.replica.store.cluster
    settings.record(backup: nil)
    harness.replica.learn(settings)
    harness.run(seconds: 60)
    #expect(secrets == 0)
  }
}
