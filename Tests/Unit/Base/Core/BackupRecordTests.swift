import Core
import Testing

@Suite struct BackupRecordTests {
  private func time(_ seconds: Int) -> WallTime { WallTime(milliseconds: 1_000_000 + Int64(seconds) * 1000) }

  private func record(_ old: BackupRecord?, _ place: String = "a", reaches: Int?, at now: Int) -> BackupRecord {
    BackupRecord.after(.init(place: place, reaches: reaches.map { time($0) }), to: old, at: time(now))
  }

  @Test("A backup that reports every 5 s is always current, and changes the record once a minute")
  func steady() {
    var records = [record(nil, reaches: 0, at: 1)]
    for now in stride(from: 6, through: 601, by: 5) {
      #expect(records[records.count - 1].isCurrent(at: time(now)))
      records.append(record(records.last, reaches: now - 1, at: now))
    }
    #expect(Set(records).count == 11)
  }

  @Test("Without reports, a backup is behind within two minutes, and one report makes it current again")
  func silence() {
    let last = record(nil, reaches: 0, at: 0)
    #expect(!last.isCurrent(at: time(120)) && last.time == time(0))
    #expect(record(last, reaches: nil, at: 130) == last)
    #expect(record(last, reaches: 50, at: 130).isCurrent(at: time(130)))
  }

  @Test("A backup is not current before its first base")
  func firstBase() {
    let first = record(nil, reaches: nil, at: 0)
    #expect(!first.isCurrent(at: time(0)) && record(first, reaches: nil, at: 500).time == time(0))
    #expect(record(first, reaches: 1, at: 2).isCurrent(at: time(2)))
  }

  @Test("After the clock was set back, only a new report makes the backup current")
  func clock() {
    let ahead = record(nil, reaches: 3600, at: 3600)
    #expect(!ahead.isCurrent(at: time(0)) && record(ahead, reaches: 0, at: 1).isCurrent(at: time(1)))
  }

  @Test("Another place takes over only while it is current and the recorded place is not")
  func twoPlaces() {
    let first = record(nil, reaches: 0, at: 0)
    #expect(record(first, "b", reaches: 90, at: 90) == first)
    #expect(record(first, "b", reaches: nil, at: 300) == first && record(first, "b", reaches: 150, at: 300) == first)
    #expect(record(first, "b", reaches: 300, at: 300).place == "b")
  }

  @Test("An error shows only while the backup is behind, and a wrong place hides no good one")
  func errors() {
    func failing(_ old: BackupRecord?, _ place: String, at now: Int) -> BackupRecord {
      BackupRecord.after(.init(place: place, reaches: nil, error: "denied"), to: old, at: time(now))
    }
    let wrong = failing(nil, "wrong", at: 0)
    #expect(wrong.error == "denied" && !wrong.isCurrent(at: time(0)))
    let awaited = record(wrong, reaches: nil, at: 1)
    #expect(awaited.place == "a" && awaited.error == nil && failing(awaited, "wrong", at: 2) == awaited)
    let good = record(awaited, reaches: 3, at: 3)
    #expect(failing(good, "a", at: 4) == good && failing(good, "wrong", at: 500) == good)
    let broken = failing(good, "a", at: 500)
    #expect(broken.error == "denied" && failing(broken, "wrong", at: 501) == broken)
    #expect(record(broken, reaches: 502, at: 502).error == nil)
  }

  @Test("A refusal outlasts the record and changes of the settings, but no restore")
  func refusal() throws {
    var settings = ClusterSettings()
    settings.record(hasMetLivingOwner: true)
    settings.record(backup: nil)
    #expect(try ClusterSettings(decoding: ClusterSettings().withBackup(of: settings).bytes).hasMetLivingOwner)
    settings.noteRestore(at: time(1), replacingParent: true)
    #expect(!settings.hasMetLivingOwner)
  }

  @Test("A copy has no backup, and a successor has one that is not current", arguments: [false, true])
  func restore(isSuccessor: Bool) {
    var settings = ClusterSettings()
    settings.record(backup: record(nil, reaches: 0, at: 0))
    settings.noteRestore(at: time(1), replacingParent: isSuccessor)
    #expect(settings.backup == (isSuccessor ? BackupRecord(place: "a", .awaited(since: time(1))) : nil))
  }

  @Test("A new record makes the settings newer, but leaves the version that operators compare")
  func versions() throws {
    let old = ClusterSettings()
    var new = old
    new.record(backup: BackupRecord.after(.init(place: "a", reaches: time(0), hasNewHole: true), to: nil, at: time(1)))
    #expect(new.isNewer(than: old) && new.version == old.version && new.withBackup(of: old) == old)
    #expect(try ClusterSettings(decoding: new.bytes) == new && new.backup?.lastHole == time(1))
    var ended = new
    ended.record(backup: nil)
    #expect(try ClusterSettings(decoding: ended.bytes).isNewer(than: new))
  }
}
