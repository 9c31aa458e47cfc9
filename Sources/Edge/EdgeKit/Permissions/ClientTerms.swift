public import Core

/// The session parameters that a client negotiated when it connected, such as MQTT's keep-alive and will.
public struct ClientTerms: Coded {
  /// The message that is published when the client is lost.
  public struct Will: Coded {
    public static let blanks = [Self(topic: Bytes(), payload: Bytes(), qos: 0, isRetained: false, delay: 0)]

    public let topic: Bytes
    public let payload: Bytes
    public let qos: UInt8
    public let isRetained: Bool
    /// In seconds.
    public let delay: UInt32

    public init(topic: Bytes, payload: Bytes, qos: UInt8, isRetained: Bool, delay: UInt32) {
      self.topic = topic
      self.payload = payload
      self.qos = qos
      self.isRetained = isRetained
      self.delay = delay
    }

    public func coded(by c: Coder) -> Self {
      Self(
        topic: c.shown(topic), payload: c.shown(payload), qos: c.number(qos), isRetained: c.flag(isRetained),
        delay: c.number(delay))
    }
  }

  /// How much administrators see of a text that a client has chosen.
  public static let shownBytes = 256
  public static let blanks = [Self(version: "", keepAlive: 0, sessionExpiry: 0, will: nil)]

  /// The version of the protocol.
  public let version: String
  /// In seconds. With 0, the client may stay silent for ever.
  public let keepAlive: UInt16
  /// How many seconds the session outlives the connection.
  public let sessionExpiry: UInt32
  public var will: Will?

  public init(version: String, keepAlive: UInt16, sessionExpiry: UInt32, will: Will?) {
    self.version = version
    self.keepAlive = keepAlive
    self.sessionExpiry = sessionExpiry
    self.will = will
  }

  public func coded(by c: Coder) -> Self {
    Self(
      version: c.shown(version), keepAlive: c.number(keepAlive), sessionExpiry: c.number(sessionExpiry),
      will: c.optional(will))
  }
}

extension Coder {
  /// Codes as much of a text as administrators see.
  public func shown(_ text: Bytes) -> Bytes {
    bytes(text.slice(0..<min(text.count, ClientTerms.shownBytes)), atMost: ClientTerms.shownBytes)
  }
  public func shown(_ text: String) -> String {
    self.text(String(text, cutAt: ClientTerms.shownBytes), atMost: ClientTerms.shownBytes)
  }
}
