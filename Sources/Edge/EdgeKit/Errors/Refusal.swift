internal import Access
public import Core
public import ShardAPI

/// Why something was refused, in all protocols.
public enum RefusalReason: UInt8, CaseIterable, Sendable {
  case tls, credentials, forbidden, invalid, tooLarge, limit, conflict, storage, unavailable

  /// What lists, metrics and the log call it.
  public var name: String { self == .tooLarge ? "too-large" : "\(self)" }

  public init(_ problem: Problem) {
    self =
      switch problem.kind {
      case .unauthorized: .credentials
      case .forbidden: problem.cause == .quotaExceeded ? .limit : .forbidden
      case .badRequest, .notFound, .methodNotAllowed, .notAcceptable, .requestTimeout, .gone, .unsupportedMediaType:
        .invalid
      case .conflict, .preconditionFailed, .failedDependency: .conflict
      case .contentTooLarge: .tooLarge
      case .tooManyRequests: .limit
      case .insufficientStorage, .internalError: .storage
      case .unavailable: .unavailable
      }
  }
}

/// Identifies a client for an administrator. Unknown fields are empty.
public struct ClientDescription: Hashable, Sendable {
  /// Longer names are cut off.
  public static let nameBytes = 128

  public fileprivate(set) var name: String
  public let user: String
  public fileprivate(set) var address: RemoteAddress
  public let transport: String

  public init(name: Bytes = Bytes(), user: String? = nil, address: RemoteAddress, transport: String = "") {
    self.name = String(name, cutAt: Self.nameBytes)
    self.user = String(user ?? "", cutAt: Self.nameBytes)
    self.address = address
    self.transport = transport
  }

  /// `name` and `user` are for a client that does not have them yet.
  public init(_ client: Client, name: Bytes? = nil, user: String? = nil) {
    self.init(
      name: name ?? client.session.status(of: client).name, user: user ?? client.access.identity.user,
      address: client.address, transport: client.session.profile.transport.name)
  }
}

extension ClientDescription: Coded {
  public static let blanks = [ClientDescription(address: .unknown)]

  public func coded(by c: Coder) -> ClientDescription {
    ClientDescription(
      name: Bytes(c.text(name, atMost: Self.nameBytes)), user: c.text(user, atMost: Self.nameBytes),
      address: c.value(address), transport: c.text(transport, atMost: Self.nameBytes))
  }
}

/// What a client was refused, and the true reason. The client itself may have been told less.
public struct Refusal: Hashable, Sendable {
  /// Longer texts are cut off. A part of the detail can come from the client.
  public static let topicBytes = 256
  public static let detailBytes = 512

  public let reason: RefusalReason
  public let detail: String
  /// The topic or filter; empty if there is none.
  public let topic: String
  public fileprivate(set) var client: ClientDescription

  public init(_ reason: RefusalReason, _ detail: String, topic: Bytes = Bytes(), client: ClientDescription) {
    self.reason = reason
    self.client = client
    self.detail = String(Self.hidingCredentials(in: detail), cutAt: Self.detailBytes)
    self.topic = String(topic, cutAt: Self.topicBytes)
  }

  /// A detail can quote a token or a device's secret that a client has sent in the wrong place, for example as a
  /// command.
  private static func hidingCredentials(in detail: String) -> String {
    let quote = UInt8(ascii: "'")
    guard detail.utf8.contains(quote) else { return detail }
    return detail.utf8.split(separator: quote, omittingEmptySubsequences: false).map { part in
      Credentials.resembles(part) ? "…" : String(decoding: part, as: UTF8.self)
    }.joined(separator: "'")
  }

  /// The detail for the node's log, which more people read than the list of refusals. Invalid input can be anything,
  /// also a password, so it is not quoted.
  public var detailForLog: String { reason == .invalid ? Self.hidingQuotes(in: detail) : detail }

  /// Removes everything between the first and the last quotation mark, because the quoted input can contain such marks
  /// too.
  fileprivate static func hidingQuotes(in detail: String) -> String {
    let text = Array(detail.utf8)
    let quote = UInt8(ascii: "'")
    guard let first = text.indices.first(where: { text[$0] == quote && ($0 == 0 || text[$0 - 1] == UInt8(ascii: " ")) })
    else {
      return detail
    }
    let last = text[(first + 1)...].lastIndex(of: quote) ?? text.endIndex
    return String(decoding: text[...first] + "…".utf8 + text[last...], as: UTF8.self)
  }

  /// Equal for all attempts of a client, each of which comes from another port.
  var withoutPort: Refusal {
    var refusal = self
    refusal.client.address = client.address.withoutPort
    return refusal
  }
}

extension Refusal: Coded {
  public static let blanks = [Refusal(.invalid, "", client: .blank)]

  public func coded(by c: Coder) -> Refusal {
    Refusal(
      c.choice(reason), c.text(detail, atMost: Self.detailBytes), topic: Bytes(c.text(topic, atMost: Self.topicBytes)),
      client: c.value(client))
  }
}

extension String {
  /// The whole Unicode scalars within the first `limit` bytes.
  public init(_ text: String, cutAt limit: Int) {
    guard var end = text.utf8.index(text.startIndex, offsetBy: limit, limitedBy: text.endIndex), end < text.endIndex
    else {
      self = text
      return
    }
    while UTF8.isContinuation(text.utf8[end]) { end = text.utf8.index(before: end) }
    self.init(decoding: text.utf8[..<end], as: UTF8.self)
  }

  /// The same for bytes that need not be UTF-8.
  public init(_ bytes: Bytes, cutAt limit: Int) {
    self.init(bytes.withUnsafeBytes { String(decoding: $0.prefix(limit + 3), as: UTF8.self) }, cutAt: limit)
  }
}

extension ClientCommands {
  /// Records a refusal for administrators. The commands of the client record their own. A protocol calls this for what
  /// only it can refuse, such as input that it cannot decode.
  @inline(never) public func recordRefusal(
    _ reason: RefusalReason, _ detail: String, topic: Bytes = Bytes(), name: Bytes? = nil, user: String? = nil
  ) {
    let edge = context
    guard edge.refusals.admits(reason, of: key, at: edge.now) else { return }
    // What a client sends before it has signed in can be its password in the wrong place, and nothing tells a password
    // from other text.
    let mayHavePassword = edge.isAccessEnforced && !access.identity.isSignedIn
    let shown = mayHavePassword && reason == .invalid ? Refusal.hidingQuotes(in: detail) : detail
    var refusal = Refusal(reason, shown, topic: topic, client: ClientDescription(self, name: name, user: user))
    // A trace selects its client by the name.
    edge.observer?.refused(refusal)
    if mayHavePassword, connectedAt == nil, refusal.client.name != refusal.client.user { refusal.client.name = "" }
    edge.refusals.add(refusal, at: edge.wallTime)
  }

  /// Records the problem, unless that has happened already.
  @discardableResult public func recorded(_ problem: Problem, topic: Bytes = Bytes()) -> Problem {
    guard !problem.isRecorded else { return problem }
    recordRefusal(RefusalReason(problem), problem.detail, topic: topic)
    if let limit = problem.limit {
      let name = problem.account ?? account.messageOwner.description
      context.refusals.accounts.add(limit, account: name, client: nameInStatus(beside: name), at: context.now)
    }
    return problem.asRecorded
  }

  /// The name that tells this client from the other clients of its account.
  private func nameInStatus(beside account: String) -> String? {
    let identifier = connectedAt == nil ? Bytes() : session.status(of: self).name
    if !identifier.isEmpty { return String(identifier, cutAt: ClientDescription.nameBytes) }
    guard access.countsAsUser else { return address.networkText }
    return owner.description == account ? nil : owner.description
  }
}

extension EdgeCommands {
  /// Records which owner a limit has refused, for a record that the node has published on behalf of a client.
  public func record(_ error: ShardError, ofRecordOf owner: Owner) {
    if let limit = Problem(error).limit { refusals.accounts.add(limit, account: owner.description, at: now) }
  }

  /// Records the refusal of something that is not a `Client`, or no longer.
  public func record(_ refusal: Refusal) {
    refusals.add(refusal, at: wallTime)
    observer?.refused(refusal)
  }
}
