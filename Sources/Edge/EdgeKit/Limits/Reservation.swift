/// Memory that is charged to a client for as long as this object exists. Store the object beside the data that it
/// accounts for.
///
/// The edge counts input and output itself. A reservation is for data that a protocol derives from them, such as a
/// compiled pattern.
public final class Reservation {
  /// This much is never counted. The limit of connections bounds it.
  @inlinable public static var freeBytes: Int { 4 << 10 }

  /// The sum for one client. A reservation can outlive its client.
  package final class Total {
    package fileprivate(set) var bytes = 0

    package init() {}
  }

  public let bytes: Int
  private let total: Total

  package init(_ bytes: Int, in total: Total) {
    self.bytes = bytes
    self.total = total
    total.bytes += bytes
  }

  deinit { total.bytes -= bytes }
}

extension ClientCommands {
  /// Replaces a reservation. A small one allocates nothing.
  @inline(__always) public func reserve(_ bytes: Int, in reservation: inout Reservation?) {
    guard reservation?.bytes != bytes else { return }
    reservation = nil
    if bytes > Reservation.freeBytes { reservation = makeReservation(of: bytes) }
  }

  /// Like `runInTurn`, for work that keeps this many bytes in memory while it waits.
  public func runInTurn(holding bytes: Int, _ work: @escaping () -> Void) {
    var memory: Reservation?
    reserve(bytes, in: &memory)
    runInTurn { [memory] in withExtendedLifetime(memory) { work() } }
  }
}
