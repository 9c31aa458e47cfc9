internal import Access
internal import Feeds

extension Owner {
  /// The owner of what a client of a node with access control creates.
  init(identity: Identity) {
    let text = identity.user.map { "user:" + Owner.escaped($0) } ?? identity.tokenDigest.map { "token:" + $0 } ?? "anonymous"
    guard let owner = Owner(text) ?? Owner("long-name:" + Identity.digest(of: Array(text.utf8))) else {
      preconditionFailure("a digest is short and printable")
    }
    self = owner
  }

  /// Percent-encodes all bytes that are not printable ASCII.
  private static func escaped(_ name: String) -> String {
    name.utf8.map { byte in
      if byte > 0x20, byte < 0x7f, byte != UInt8(ascii: "%") { return String(Unicode.Scalar(byte)) }
      return (byte < 16 ? "%0" : "%") + String(byte, radix: 16, uppercase: true)
    }.joined()
  }
}

extension Connection {
  /// The owner of what the client creates now.
  var owner: Owner { edge.access.isEnforced ? access.owner : .implicit }
}
