import Foundation

/// Carries all presence rooms of a client on one stream. Rooms need a further stream only if they are entered under
/// another name or with other data, or if there are more than 256.
actor PresenceHub {
  static let maxRoomsPerStream = 256

  struct Identity: Equatable, Sendable {
    let name: String?
    let data: Data?
  }

  /// The hub's side of one ``Presence``.
  final class Seat: Sendable {
    let topic: Topic
    /// Nil if the application only watches.
    let identity: Identity?
    let members = Locked<[Member]>([])
    let isListed = Promise<Void>()
    let changes: AsyncThrowingStream<[Member], any Error>.Continuation

    init(topic: Topic, identity: Identity?, changes: AsyncThrowingStream<[Member], any Error>.Continuation) {
      self.topic = topic
      self.identity = identity
      self.changes = changes
    }

    fileprivate func show(_ list: [Member]) {
      members.withLock { $0 = list }
      changes.yield(list)
      isListed.resolve(.success(()))
    }

    fileprivate func end(_ error: (any Error)?) {
      isListed.resolve(.failure(error ?? TidingsError(.closed, "The client is closed.")))
      changes.finish(throwing: error)
    }
  }

  private struct RoomMembers {
    var seats: [Seat] = []
    /// Nil until the node has listed the members.
    var members: [Topic: Member]?

    var list: [Member]? { members?.values.sorted { $0.id < $1.id } }
  }

  private final class Stream {
    let reader: StreamReader
    var rooms: [Topic: RoomMembers] = [:]
    var version = 0

    init(_ reader: StreamReader) { self.reader = reader }

    var entering: [Seat] { rooms.values.flatMap(\.seats).filter { $0.identity != nil } }

    func hasRoom(for seat: Seat) -> Bool {
      guard rooms[seat.topic] != nil || rooms.count < maxRoomsPerStream else { return false }
      guard let identity = seat.identity else { return true }
      // If the node refuses a new identity, only a new room must fail.
      return entering.first.map { $0.identity == identity } ?? (rooms[seat.topic] == nil)
    }
  }

  private let transport: Transport
  private var streams: [Stream] = []

  init(transport: Transport) { self.transport = transport }

  func add(_ seat: Seat) {
    let fitting = streams.filter { $0.hasRoom(for: seat) }
    let stream = fitting.first { $0.rooms[seat.topic] != nil } ?? fitting.first ?? open()
    stream.rooms[seat.topic, default: RoomMembers()].seats.append(seat)
    if let list = stream.rooms[seat.topic]?.list { seat.show(list) }
    update(stream)
  }

  func remove(_ seat: Seat) {
    for stream in streams where stream.rooms[seat.topic]?.seats.contains(where: { $0 === seat }) == true {
      stream.rooms[seat.topic]?.seats.removeAll { $0 === seat }
      if stream.rooms[seat.topic]?.seats.isEmpty == true { stream.rooms[seat.topic] = nil }
      update(stream)
    }
  }

  private func open() -> Stream {
    let stream = Stream(StreamReader(.members, transport: transport))
    streams.append(stream)
    Task { await read(stream) }
    return stream
  }

  private func update(_ stream: Stream) {
    let (reader, topics, entering) = (stream.reader, Set(stream.rooms.keys), stream.entering)
    guard !topics.isEmpty else {
      streams.removeAll { $0 === stream }
      Task { await reader.close() }
      return
    }
    stream.version += 1
    let membership = StreamReader.Membership(entered: Set(entering.map(\.topic)), identity: entering.first?.identity)
    Task { [version = stream.version] in await reader.follow(members: topics, membership, version: version) }
  }

  private func read(_ stream: Stream) async {
    var failure: (any Error)?
    do {
      while let delivery = try await stream.reader.next() {
        switch delivery {
        case .presence(let notice): apply(notice, to: stream)
        case .lost(let topic, let error): fail(topic, in: stream, error)
        case .item, .live: break
        }
      }
    } catch {
      failure = error
    }
    streams.removeAll { $0 === stream }
    for seat in stream.rooms.values.flatMap(\.seats) { seat.end(failure) }
  }

  private func fail(_ topic: Topic, in stream: Stream, _ error: TidingsError) {
    guard let room = stream.rooms.removeValue(forKey: topic) else { return }
    for seat in room.seats { seat.end(error) }
    update(stream)
  }

  private func apply(_ data: Data, to stream: Stream) {
    guard let notice = try? JSONSerialization.jsonObject(with: data) as? [String: Any],
      let topic = (notice["topic"] as? String).map(Topic.init), var room = stream.rooms[topic]
    else { return }
    if let detail = notice["detail"] as? String {
      let kinds: [String?: TidingsError.Kind] = ["forbidden": .forbidden, "presence-full": .limit]
      return fail(topic, in: stream, TidingsError(kinds[notice["code"] as? String] ?? .unavailable, detail))
    }
    // A change can still arrive for an earlier stay in the room.
    guard room.members != nil || notice["members"] != nil else { return }
    var members = notice["members"] != nil && notice["partial"] as? Bool != true ? [:] : room.members ?? [:]
    for member in Member.list(notice["left"]) { members[Topic(member.id)] = nil }
    for member in Member.list(notice["members"]) + Member.list(notice["joined"]) { members[Topic(member.id)] = member }
    // Each reconnect brings all lists again.
    guard members != room.members else { return }
    room.members = members
    stream.rooms[topic] = room
    if let list = room.list { for seat in room.seats { seat.show(list) } }
  }
}
