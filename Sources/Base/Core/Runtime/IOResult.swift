/// The result of a read or write. A call that would block and the end of a connection are results, not errors.
public enum IOResult: Hashable, Sendable {
  case bytes(Int)
  case wouldBlock
  /// The peer has closed or reset the connection.
  case closed
  case failed(Int32)
}
