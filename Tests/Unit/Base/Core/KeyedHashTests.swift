import Core
import Testing

@Suite("KeyedHash")
struct KeyedHashTests {
  @Test("Names whose stable hashes would share a slot are spread evenly")
  func collisions() {
    let names = (0..<UInt64(100_000)).filter { name in withUnsafeBytes(of: name) { StableHash.of($0) } % 256 == 0 }
    let slots = Set(names.map { name in withUnsafeBytes(of: name) { KeyedHash.of($0) } % 256 })
    #expect(names.count > 300 && slots.count > 128)
  }

  @Test("A name cannot cancel its scope")
  func scopes() {
    let hashes = (0..<UInt32(1000)).map { scope in withUnsafeBytes(of: UInt64(scope)) { KeyedHash.of($0, scope: scope) }
    }
    #expect(Set(hashes).count == hashes.count)
  }
}
