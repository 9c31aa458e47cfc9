import Core
import Testing

@testable import Access

@Suite("The gate for passwords")
struct PasswordGateTests {
  private var gate = PasswordGate()
  private var now = Instant.zero + .seconds(1000)
  /// The attempts that have had their turn.
  private var turns: [UInt64: PasswordGate.Turn] = [:]
  private var grantedCount: Int { turns.values.count { $0.isGranted } }

  private func address(_ number: Int) -> ClientSource {
    ClientSource(high: 0, low: 0xffff_0a00_0000 + UInt64(number), text: "")
  }

  private func attempt(_ user: String, _ password: String, _ source: ClientSource) -> PasswordAttempt {
    PasswordAttempt(user: user, password: Bytes(password), from: source, key: Bytes("key"))
  }

  private mutating func note(_ begun: [PasswordGate.Turn]) { for turn in begun { turns[turn.number] = turn } }

  @discardableResult private mutating func add(_ user: String, _ password: String, from source: ClientSource) -> UInt64
  {
    let (number, begun) = gate.add(attempt(user, password, source), on: 0, at: now)
    note(begun)
    return number
  }

  private mutating func signIn(_ user: String, from source: ClientSource) throws {
    let number = add(user, "right", from: source)
    let turn = try #require(turns[number])
    let begun = gate.succeeded(attempt(user, "right", source), in: turn, at: now)
    note(begun)
  }

  private mutating func wait(seconds: Int) {
    for _ in 0..<seconds {
      now = now + .seconds(1)
      let begun = gate.advance(at: now)
      note(begun)
    }
  }

  @Test(
    "Wrong passwords are limited for a name at an address, for a name, for an address, and for the node",
    arguments: [(1, 1, 5 + 10), (1, 200, 20 + 20), (200, 1, 30 + 40), (200, 200, 40 + 80)])
  mutating func rates(names: Int, addresses: Int, inTenSeconds: Int) {
    for number in 0..<200 { add("user\(number % names)", "\(number)", from: address(number % addresses)) }
    wait(seconds: 10)
    #expect(grantedCount == inTenSeconds)
  }

  @Test("The addresses of an IPv6 /48 count as one network")
  mutating func prefixes() {
    for number in UInt64(0)..<100 {
      add("user\(number)", "x", from: ClientSource(high: 0x2001_0db8_0001_0000 + number, low: number, text: ""))
    }
    #expect(grantedCount == 30)
  }

  @Test("Right passwords use up nothing, however many users share an address")
  mutating func rightPasswords() throws {
    for number in 0..<200 { try signIn("user\(number)", from: address(0)) }
  }

  @Test(
    "A user that has signed in from an address does not wait for those who guess other names there, or its name elsewhere"
  )
  mutating func familiar() throws {
    try signIn("ann", from: address(0))
    for number in 1...100 {
      add("user\(number)", "x", from: address(0))
      add("ann", "\(number)", from: address(number))
    }
    try signIn("ann", from: address(0))
  }

  @Test("A guesser at the user's own address cannot try passwords quickly either")
  mutating func sameAddress() throws {
    try signIn("ann", from: address(0))
    for number in 0..<20 { add("ann", "\(number)", from: address(0)) }
    let right = add("ann", "right", from: address(0))
    #expect(turns[right] == nil)
    wait(seconds: 16)
    #expect(turns[right]?.isGranted == true)
  }

  @Test("Devices that repeat an outdated password do not delay those with the right one")
  mutating func outdated() throws {
    try signIn("fleet", from: address(0))
    for _ in 0..<100 { add("fleet", "outdated", from: address(0)) }
    try signIn("fleet", from: address(0))
  }

  @Test("A password that is no longer right loses its shortcut")
  mutating func changed() throws {
    try signIn("ann", from: address(0))
    gate.failed(attempt("ann", "right", address(0)))
    for _ in 0..<100 { add("ann", "right", from: address(0)) }
    #expect(grantedCount == 1 + 5)
  }

  @Test("When the line is full, the guessers lose places, and an address without wrong passwords is next")
  mutating func fullLine() {
    for number in 0..<PasswordGate.maximumWaiting + 30 { add("ann", "\(number)", from: address(number % 10)) }
    #expect(turns.values.count { !$0.isGranted } == 10)
    let right = add("ann", "right", from: address(99))
    wait(seconds: 1)
    #expect(turns[right]?.isGranted == true)
  }
}
