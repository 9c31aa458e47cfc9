public import Core

/// A question of one event loop to all event loops of a node, or the answer of one of them. The content is not decoded
/// here.
public struct QuestionMessage: Coded {
  public enum Content: Coded {
    case question(tag: UInt8, Bytes)
    /// The node has `loops` event loops, each of which answers.
    case answer(loops: UInt16, Bytes)
    /// The node cannot be reached, or one of its event loops cannot answer.
    case failure

    public static let blanks: [Self] = [.question(tag: 0, Bytes()), .answer(loops: 0, Bytes()), .failure]

    public func coded(by c: Coder) -> Self {
      switch self {
      case .question(let tag, let bytes):
        c.kind(0, .question(tag: c.number(tag), c.bytes(bytes, atMost: WireLimits.pageBytes)))
      case .answer(let loops, let bytes):
        c.kind(1, .answer(loops: c.number(loops), c.bytes(bytes, atMost: WireLimits.pageBytes)))
      case .failure: c.kind(2, .failure)
      }
    }
  }

  public static let blanks = [Self(asker: .blank, loop: 0, number: 0, asked: .blank, content: .failure)]

  /// The node and the event loop that ask, and their number for the question.
  public let asker: NodeID
  public let loop: UInt16
  public let number: UInt64
  public let asked: NodeID
  /// The broker that passes on the question and its answers if the two nodes have no link. Two edges never have one.
  public var relay: NodeID?
  public var content: Content

  public init(asker: NodeID, loop: UInt16, number: UInt64, asked: NodeID, relay: NodeID? = nil, content: Content) {
    self.asker = asker
    self.loop = loop
    self.number = number
    self.asked = asked
    self.relay = relay
    self.content = content
  }

  public var isQuestion: Bool { if case .question = content { true } else { false } }
  public var receiver: NodeID { isQuestion ? asked : asker }

  public var contentBytes: Int {
    switch content {
    case .question(_, let bytes), .answer(_, let bytes): bytes.count
    case .failure: 0
    }
  }

  /// The message that takes `content` back to the asker.
  public func reply(_ content: Content) -> Self {
    Self(asker: asker, loop: loop, number: number, asked: asked, relay: relay, content: content)
  }

  public func coded(by c: Coder) -> Self {
    Self(
      asker: c.value(asker), loop: c.number(loop), number: c.number(number), asked: c.value(asked),
      relay: c.optional(relay), content: c.value(content))
  }
}
