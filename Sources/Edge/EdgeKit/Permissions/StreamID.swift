package import Core

/// Names an event stream for its client, which cannot send on the stream and so needs a separate request to keep it
/// alive. That request can reach any node.
///
/// Only the stream's client knows the `secret`. Naming the stream by its token instead would let a new token also renew
/// the stream of anyone who had stolen the old one.
public struct StreamID: Equatable, Sendable, CustomStringConvertible {
  public let node: String
  package let connection: SlotKey
  package let secret: UInt64

  package init(node: String, connection: SlotKey, secret: UInt64) {
    self.node = node
    self.connection = connection
    self.secret = secret
  }

  public init?(_ text: String) {
    let parts = text.split(separator: "-", maxSplits: 3)
    guard parts.count == 4, let secret = UInt64(parts[0]), let index = UInt32(parts[1]),
      let generation = UInt32(parts[2])
    else { return nil }
    self.init(node: String(parts[3]), connection: SlotKey(index: index, generation: generation), secret: secret)
  }

  public var description: String { "\(secret)-\(connection.index)-\(connection.generation)-\(node)" }
}
