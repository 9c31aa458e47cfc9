import Access
import Core
import FeatureKit
import Security
import ShardAPI
import Testing

@testable import ManagedAccess

/// A list in a shard, whose commands and answers are encoded as in a log and on a link.
private struct Stored<Element: ListedRow> {
  var table = ListTable<Element>()
  private var offset = Offset.zero

  @discardableResult mutating func apply(_ change: Element.Change, at seconds: Int64 = 0) throws -> ListAnswer<Element>
  {
    offset = offset.next
    return try table.apply(
      Element.Change(decoding: change.encoded()), at: offset, time: WallTime(milliseconds: seconds * 1000)
    ).get()
  }

  func answer(_ copy: inout ListCopy<Element>) throws -> ListCopy<Element>.Effect {
    let answer: ListAnswer<Element> =
      switch try ListOperation<Element>(decoding: copy.nextRequest.encoded()) {
      case .page(let after, let search, let limit): table.page(after: after, search: search, limit: limit)
      case .follow(let version): table.changes(after: version)
      case .change: .outdated
      }
    return copy.apply(try ListAnswer(decoding: answer.encoded()))
  }

  mutating func restart() throws {
    let (count, item) = exchange(&table, with: ListTable()).snapshot()
    for index in 0..<count {
      let isAccepted = table.restore(try ListTable<Element>.Item(decoding: item(index).encoded()))
      try #require(isAccepted)
    }
  }
}

private func names<Element>(_ rows: SortedRows<Element>?) -> [String] {
  rows?.rows(after: Bytes()).map(\.name.text) ?? ["no list"]
}
private func secret(_ number: UInt64) -> Bytes { Bytes(DeviceSecret.generate { number }) }

private func create(_ names: [String], secret number: UInt64 = 1, permissions: String = "") -> DeviceChange {
  let stored = DeviceSecret(of: secret(number))
  return .create(names.map { (name: Bytes($0), secret: stored) }, permissions: Bytes(permissions))
}

private func revoke(_ user: String, before seconds: Int64? = nil) -> RevocationChange {
  let time = seconds.map { WallTime(milliseconds: $0 * 1000) }
  return .add(
    StoredRevocation(
      name: StoredRevocation.name(.user, user), issuedBefore: time, reason: Bytes(), author: Bytes(), time: .blank))
}

@Suite("Revocations and devices")
struct ManagedAccessTests {
  @Test("A node gets the list exactly, although it changes during the load and the leader restarts")
  func copying() throws {
    var stored = Stored<Device>()
    var copy = ListCopy<Device>()
    var random = SeededGenerator(seed: 1)
    var expected = Set((0..<2100).map { "d\($0)" })
    for start in stride(from: 0, to: 2100, by: 700) { try stored.apply(create((start..<start + 700).map { "d\($0)" })) }
    for round in 0..<12 {
      _ = try stored.answer(&copy)
      #expect((copy.rows == nil) == (round < 2))
      for _ in 0..<40 {
        let name = "d\(random.below(2500))"
        try stored.apply(expected.contains(name) ? .remove(Bytes(name)) : create([name]))
        expected.formSymmetricDifference([name])
      }
      if round == 5 { try stored.restart() }
      guard round == 3 || round == 11 else { continue }
      _ = try stored.answer(&copy)
      #expect(names(copy.rows) == expected.sorted())
    }
    try stored.apply(create(["new"]))
    let ofNew = try stored.answer(&copy)
    try stored.restart()
    let ofRestart = try stored.answer(&copy)
    try stored.apply(.setPermissions(Bytes("new"), to: Bytes("status")))
    let ofChange = try stored.answer(&copy)
    #expect([ofNew, ofRestart, ofChange] == [.changed, .none, .restricted])
  }

  @Test("Removals from rooms are forgotten when their grants have expired, and other revocations are not")
  func obsoleteRemovals() throws {
    var stored = Stored<StoredRevocation>()
    try stored.apply(revoke("bob", before: 1))
    let perDay = 200
    for number in 0..<10 * perDay {
      let seconds = Int64(number * 86_400 / perDay)
      let name = StoredRevocation.name(ofTopic: Bytes("rooms/\(number)"), user: "a#n")
      let row = StoredRevocation(
        name: name, issuedBefore: WallTime(milliseconds: seconds * 1000), reason: Bytes(), author: Bytes(), time: .blank
      )
      try stored.apply(.add(row), at: seconds)
    }
    let rows = Array(stored.table.rows.rows(after: Bytes()))
    let recent = (8 * perDay..<10 * perDay).map { Bytes("rooms/\($0)") }
    #expect(rows.count < 3 * perDay && Set(rows.compactMap(\.topic)).isSuperset(of: recent))
    #expect(Set(rows.map(\.subject)) == ["a#n", "bob"])
  }

  @Test("A device signs in with its secret, and with its previous one until the grace period is over")
  func signingIn() throws {
    var devices = Stored<Device>()
    var revocations = Stored<StoredRevocation>()
    func outcomes(at seconds: Int64) -> [Bool] {
      var control = AccessControl(AccessPolicy(AccessFile()))
      control.policy.stored.devices = devices.table.rows
      control.policy.stored.revocations = revocations.table.rows
      return (1...3).map { (number: UInt64) in
        let finding = control.examine(
          .password(user: "d", password: secret(number)), at: WallTime(milliseconds: seconds * 1000))
        guard case .identity(let identity) = finding else { return false }
        return control.policy.permissions(of: identity).allows(.publish, "devices/d")
      }
    }
    // The router can send each change twice.
    for _ in 0..<2 { try devices.apply(create(["d"], permissions: "publish devices/{user}")) }
    try devices.apply(create(["e", "d"], secret: 2))
    #expect(outcomes(at: 0) == [true, false, false] && names(devices.table.rows) == ["d"])
    for _ in 0..<2 {
      try devices.apply(.rotate(Bytes("d"), to: DeviceSecret(of: secret(2)), grace: .seconds(5)), at: 10)
    }
    try devices.restart()
    #expect([outcomes(at: 14), outcomes(at: 15)] == [[true, true, false], [false, true, false]])
    try revocations.apply(revoke("d", before: 9))
    #expect(outcomes(at: 14) == [false, true, false])
    try devices.apply(.rotate(Bytes("d"), to: DeviceSecret(of: secret(3)), grace: .zero), at: 12)
    #expect(outcomes(at: 12) == [false, false, true])
    for change in [revoke("d"), revoke("d", before: 9)] { try revocations.apply(change) }
    #expect(outcomes(at: 12) == [false, false, false])
  }

  @Test("The latest sighting stays, in whatever order they arrive, and a wrong clock does not block later ones")
  func sightings() throws {
    var stored = Stored<Sighting>()
    func reason(after reason: String, seen: Int64, arriving: Int64) throws -> String? {
      let time = WallTime(milliseconds: seen * 1000)
      try stored.apply(
        .record([Sighting(name: Bytes("d"), time: time, connection: .blank, reason: reason)]), at: arriving)
      return stored.table.rows[Bytes("d")]?.reason
    }
    #expect(try reason(after: "left", seen: 101, arriving: 102) == "left")
    #expect(try reason(after: "older", seen: 100, arriving: 103) == "left")
    #expect(try reason(after: "", seen: 101, arriving: 103) == "left")
    #expect(try reason(after: "", seen: 102, arriving: 103) == "")
    #expect(try reason(after: "ahead", seen: 9000, arriving: 104) == "ahead")
    #expect(try reason(after: "correct", seen: 105, arriving: 105) == "correct")
    #expect(try reason(after: "behind", seen: 1, arriving: 116) == "behind")
  }

  @Test("The will of a device counts only while its secret and its permission do")
  func wills() throws {
    var devices = Stored<Device>()
    var control = AccessControl(AccessPolicy(AccessFile()))
    try devices.apply(create(["d"], permissions: "publish gone"))
    control.policy.stored.devices = devices.table.rows
    guard case .identity(let identity) = control.examine(.password(user: "d", password: secret(1)), at: .blank) else {
      throw CodingError.invalid("the device is refused")
    }
    let sender = try? AbsentSender(decoding: AbsentSender(identity, password: nil, topic: "gone").encoded())
    let changes: [DeviceChange] = [
      .setPermissions(Bytes("d"), to: Bytes()), .setPermissions(Bytes("d"), to: Bytes("publish #")),
      .rotate(Bytes("d"), to: DeviceSecret(of: secret(2)), grace: .zero),
    ]
    let allowed = try changes.map { change in
      try devices.apply(change)
      control.policy.stored.devices = devices.table.rows
      return Bytes("gone").withUnsafeBytes { sender?.mayPublish(to: $0, by: control, at: .blank) }
    }
    #expect(allowed == [false, true, false])
  }
}
