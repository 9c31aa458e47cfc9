internal import Access
internal import Core
internal import EdgeKit
internal import HTTPServer
internal import Security
internal import ShardAPI

/// Identifies one connection in the cluster. Lists are in this order.
struct ClientID: Coded, Comparable, CustomStringConvertible {
  static let blanks = [Self(loop: 0, key: SlotKey(index: 0, generation: 0))]
  static let canGrow = false

  /// The random number of its event loop.
  let loop: UInt64
  let key: SlotKey

  var description: String { loop.hexadecimal + (UInt64(key.index) << 32 | UInt64(key.generation)).hexadecimal }

  static func < (a: Self, b: Self) -> Bool {
    (a.loop, a.key.index, a.key.generation) < (b.loop, b.key.index, b.key.generation)
  }

  func coded(by c: Coder) -> Self {
    Self(loop: c.number(loop), key: SlotKey(index: c.number(key.index), generation: c.number(key.generation)))
  }
}

extension ClientID {
  init?(_ text: String) {
    guard text.utf8.count == 32, text.utf8.allSatisfy(\.isHexadecimalDigit),
      let loop = UInt64(text.prefix(16), radix: 16), let key = UInt64(text.suffix(16), radix: 16)
    else { return nil }
    self.init(loop: loop, key: SlotKey(index: UInt32(key >> 32), generation: UInt32(truncatingIfNeeded: key)))
  }
}

/// Selects the clients that a request is about. A client must match every criterion that is set.
struct ClientSelection: Coded {
  static let blanks = [Self()]

  var id: ClientID?
  /// Must occur in the user, the client identifier or the address.
  var search = Bytes()
  var user, clientID, transport: Bytes?
  /// Must be the user or the client identifier.
  var name: Bytes?
  var isBehind: Bool?
  /// One of the subscriptions must match it.
  var topic: Topic?
  /// Set if the caller has the permission `server` but not `admin`: its `manage` filters. It can select only the users
  /// of these topics.
  var managed: [Bytes]?

  func contains(_ client: Client) -> Bool {
    guard client.connectedAt != nil else { return false }
    if let user, client.access.identity.user?.utf8.elementsEqual(user.array) != true { return false }
    if let clientID, client.name != clientID { return false }
    if let name, client.name != name, Bytes(client.access.identity.user ?? "") != name { return false }
    if let transport, Bytes(client.session.profile.transport.name) != transport { return false }
    if let isBehind, (client.context.administration.lag(of: client) != (0, 0, false)) != isBehind { return false }
    if let topic, !client.context.administration.isSubscribed(client, to: topic) { return false }
    if let managed, client.isServer || !client.uses(topicsOf: managed) { return false }
    return search.isEmpty || isFound(in: client.name) || isFound(in: Bytes(client.access.identity.user ?? ""))
      || isFound(in: Bytes(client.address.text ?? ""))
  }

  private func isFound(in text: Bytes) -> Bool { text.withUnsafeBytes { search.occurs(in: $0) } }

  func coded(by c: Coder) -> Self {
    func text(_ text: Bytes?) -> Bytes? {
      c.optional(text, blank: Bytes()) { c.bytes($0, atMost: QuestionLimits.questionBytes) }
    }
    return Self(
      id: c.optional(id), search: c.bytes(search, atMost: ListQuery.maximumSearchLength), user: text(user),
      clientID: text(clientID), transport: text(transport), name: text(name),
      isBehind: c.optional(isBehind, blank: false, c.flag), topic: c.optional(topic),
      managed: c.optional(managed, blank: []) {
        c.list($0, atMost: QuestionLimits.questionBytes, blank: Bytes()) {
          c.bytes($0, atMost: QuestionLimits.questionBytes)
        }
      })
  }
}

extension ClientCommands {
  var name: Bytes { session.status(of: self).name }

  /// Whether the client subscribes within these filters, or may publish there. All clients are within `#`.
  fileprivate func uses(topicsOf filters: [Bytes]) -> Bool {
    if filters.contains(Bytes("#")) { return true }
    let used =
      context.administration.filters(of: self, atMost: RequestLimits.filters).filters.map(\.bytes)
      + access.permissions.filters(for: .publish)
    return filters.contains { filter in
      used.contains { FilterCover.covers(filter.bytes, $0.bytes) }
    }
  }
}

struct ClientIDs: Coded {
  /// One more than a page, which shows that another one follows.
  static let maximumCount = OwnedPage.maximumItems + 1
  static let blanks = [Self(ids: [])]

  var ids: [ClientID]

  func coded(by c: Coder) -> Self { Self(ids: c.list(ids, atMost: Self.maximumCount)) }
}

/// Asks for the first selected clients of each event loop.
struct FindClients: ClusterQuestion {
  typealias Answer = ClientIDs

  static let tag: UInt8 = 1
  static let blanks = [Self(selection: .blank, after: nil, limit: 0)]

  let selection: ClientSelection
  let after: ClientID?
  let limit: Int

  func coded(by c: Coder) -> Self {
    Self(
      selection: c.value(selection), after: c.optional(after), limit: c.number(limit, atMost: ClientIDs.maximumCount))
  }
}

/// Asks each event loop to describe those of the listed clients that it serves.
struct DescribeClients: ClusterQuestion {
  /// The JSON objects of the clients that the event loop still has, in the order of the question.
  struct Answer: Coded {
    static let blanks = [Self(loop: 0, objects: [])]

    let loop: UInt64
    var objects: [Bytes]

    func coded(by c: Coder) -> Self {
      Self(
        loop: c.number(loop),
        objects: c.list(objects, atMost: ClientIDs.maximumCount, blank: Bytes()) {
          c.bytes($0, atMost: QuestionLimits.answerBytes)
        })
    }
  }

  static let tag: UInt8 = 2
  static let blanks = [Self(clients: .blank, filters: 0)]

  let clients: ClientIDs
  /// How many filters of each client are wanted.
  let filters: Int

  func coded(by c: Coder) -> Self {
    Self(clients: c.value(clients), filters: c.number(filters, atMost: ShownLimits.filtersInDetail))
  }
}

/// Asks each event loop to disconnect the selected clients, and to say how many there were.
struct DisconnectClients: ClusterQuestion {
  struct Answer: Coded {
    static let blanks = [Self(count: 0)]

    var count: UInt32

    func coded(by c: Coder) -> Self { Self(count: c.number(count)) }
  }

  static let tag: UInt8 = 3
  static let blanks = [Self(selection: .blank)]

  let selection: ClientSelection

  func coded(by c: Coder) -> Self { Self(selection: c.value(selection)) }
}
