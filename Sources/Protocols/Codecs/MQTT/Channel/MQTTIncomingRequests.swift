import Core

/// The SUBSCRIBE and UNSUBSCRIBE packets that wait for a response. Responses are sent in the order of the requests.
struct MQTTIncomingRequests {
  struct Request {
    let kind: MQTTTicket.Kind
    let packetIdentifier: UInt16
    /// One reason code for each filter in the packet. Nil if the caller decides.
    var codes: [MQTTReasonCode?] = []
    var isAnswered = false
    var reason: Bytes?

    init(_ kind: MQTTTicket.Kind, _ packetIdentifier: UInt16) {
      self.kind = kind
      self.packetIdentifier = packetIdentifier
    }

    /// Whether all reason codes are known.
    var isDecided: Bool { !codes.contains { $0 == nil } }

    /// Inserts the caller's reason codes.
    mutating func fill(_ reasonCodes: [MQTTReasonCode]) {
      var next = 0
      for index in codes.indices where codes[index] == nil {
        precondition(next < reasonCodes.count, "there must be one reason code for each filter")
        codes[index] = reasonCodes[next]
        next += 1
      }
      precondition(next == reasonCodes.count, "there must be one reason code for each filter")
      isAnswered = true
    }
  }

  private var waiting: [Request] = []
  private var firstNumber: UInt32 = 0

  var count: Int { waiting.count }

  func isInUse(_ packetIdentifier: UInt16) -> Bool {
    !waiting.isEmpty && waiting.contains { $0.packetIdentifier == packetIdentifier }
  }

  mutating func begin(_ request: Request) -> MQTTTicket {
    waiting.append(request)
    return MQTTTicket(kind: request.kind, number: firstNumber &+ UInt32(waiting.count - 1), size: 0)
  }

  mutating func answer(_ ticket: MQTTTicket, _ kind: MQTTTicket.Kind, _ codes: [MQTTReasonCode], _ reason: Bytes?) {
    let index = Int(ticket.number &- firstNumber)
    precondition(
      ticket.kind == kind && index < waiting.count && !waiting[index].isAnswered, "each request has exactly one result")
    waiting[index].fill(codes)
    waiting[index].reason = reason
  }

  /// Removes and returns the oldest request if it has a result.
  mutating func nextAnswered() -> Request? {
    guard waiting.first?.isAnswered == true else { return nil }
    firstNumber &+= 1
    return waiting.removeFirst()
  }
}
