internal import Core
internal import EdgeKit

/// Counts the memory that the kernel holds for the sockets of clients. A container is charged for it, and a client that
/// reads nothing makes it far larger than what the process holds.
///
/// Measuring a socket is a system call, and the kernel does not report changes. So a socket is measured when the edge
/// has written more than `Reservation.freeBytes` since the last measurement, or leaves input unread. It is then
/// measured repeatedly until it is empty.
final class SocketMemory: EdgeService {
  private static let interval = TimeSpan.milliseconds(250)
  /// How many sockets are measured again in one step.
  static let measuredPerStep = 2048

  unowned let edge: EdgeLoop
  /// It has the same keys as `order`.
  private var held: [SlotKey: Int] = [:]
  private var order = Queue<(key: SlotKey, measuredAt: Instant)>()

  init(_ edge: EdgeLoop) { self.edge = edge }

  var ofNode: Int { host.changeClientCount(.socketBytes, by: 0) }

  func bytes(of connection: Connection) -> Int { held[connection.key] ?? 0 }

  func measure(_ connection: Connection) {
    let buffered = connection.isClosed ? 0 : sockets.bufferedBytes(of: connection.socket)
    let bytes = buffered > Reservation.freeBytes ? buffered : 0
    let before = held.isEmpty ? nil : held[connection.key]
    guard bytes != (before ?? 0) else { return }
    if before == nil { order.append((connection.key, now)) }
    held[connection.key] = bytes
    _ = host.changeClientCount(.socketBytes, by: bytes - (before ?? 0))
    if connection.countsForAddress { edge.addressShares.set(.sockets, of: connection, to: bytes) }
  }

  /// Call this at the end of each turn.
  func measureWritten() {
    while let key = sockets.written.popLast() { if let connection = connections[key] { measure(connection) } }
  }

  /// Measures the sockets again that were not empty. Returns whether all that are due are done.
  @discardableResult func measureAgain(evenIfRecent: Bool = false) -> Bool {
    for _ in 0..<min(order.count, Self.measuredPerStep) {
      guard let first = order.first, evenIfRecent || now - first.measuredAt >= Self.interval else { return true }
      order.removeFirst()
      if let connection = connections[first.key] { measure(connection) }
      if held[first.key] == 0 { held[first.key] = nil } else { order.append((first.key, now)) }
    }
    return order.first.map { now - $0.measuredAt < Self.interval } ?? true
  }
}

/// Keeps the socket of a connection that has ended, until its client has received the last bytes.
///
/// The kernel would keep them for minutes after `close`. Nothing would count them, and not even the limit of connections
/// would bound them.
final class LingeringProtocol: ClientProtocol {
  private static let checkInterval = TimeSpan.seconds(1)

  let profile: ClientProfile
  private var progress: ConnectionExtras.Progress?

  init(_ transport: Transport) { profile = ClientProfile(transport, traits: .discardsInput) }

  func receive(_ input: inout MutableRawSpan, from client: Client) -> Int { input.byteCount }
  func isInputPaused(_ client: Client) -> Bool { false }

  func handle(_ event: ClientEvent, _ client: Client) {
    switch event {
    case .started: client.setTimer(after: Self.checkInterval)
    case .timer: check(client.connection)
    case .drain: client.close()
    default: break
    }
  }

  private func check(_ connection: Connection) {
    let edge = connection.edge
    guard edge.sockets.holdsOutput(connection.socket) else { return connection.close() }
    let unacknowledged = edge.sockets.unacknowledgedBytes(of: connection.socket)
    if unacknowledged != progress?.unacknowledgedBytes { progress = (edge.runningTime, unacknowledged) }
    if let progress, edge.runningTime - progress.at >= edge.settings.writeTimeout {
      return edge.close(connection, discardsOutput: true)
    }
    connection.setTimer(after: Self.checkInterval)
  }
}
