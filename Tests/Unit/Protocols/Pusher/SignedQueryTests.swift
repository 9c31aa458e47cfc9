import Core
import EdgeKit
import Testing

@testable import Pusher

@Suite("The signed parameters of Pusher's HTTP API") struct SignedQueryTests {
  private func query(_ text: String) throws -> SignedQuery {
    let bytes = Bytes(text)
    return try SignedQuery(0..<bytes.count, in: bytes.bytes)
  }

  @Test("The signature covers the other parameters, sorted, with names in lower case and without escapes")
  func signedText() throws {
    let text = try query("info=a%2Cb&auth_signature=0&Auth_Key=k").signedText(method: "GET", path: "/apps/1/channels")
    #expect(text == "GET\n/apps/1/channels\nauth_key=k&info=a,b")
  }

  @Test("A parameter cannot be given twice")
  func repeated() { #expect(throws: Problem.self) { try query("a=1&A=2") } }

  @Test("A timestamp must be near the node's time", arguments: ["", "x", "399", "1601", "-9223372036854775808"])
  func timestamps(wrong: String) throws {
    let time = WallTime(milliseconds: 1_000_000)
    try query("auth_timestamp=1000").checkTime(at: time)
    #expect(throws: Problem.self) { try query("auth_timestamp=\(wrong)").checkTime(at: time) }
  }

  @Test("A body needs its digest")
  func body() throws {
    let signed = try query("body_md5=900150983cd24fb0d6963f7d28e17f72")
    try signed.check(body: Bytes("abc"))
    #expect(throws: Problem.self) { try signed.check(body: Bytes()) }
    #expect(throws: Problem.self) { try query("a=1").check(body: Bytes("abc")) }
  }
}
