import Core
import Hosting
import Linux

/// A TCP relay between two nodes, controlled by a test. It can split, change and hold back the data.
final class Relay {
  private let listener: TCPListener
  private let target: SocketAddress
  private var pairs: [(from: FileDescriptor, to: FileDescriptor)] = []
  /// The maximum size of a forwarded piece.
  var pieceBytes = 4096
  var isHeld = false
  /// The number of bytes forwarded from the client to the target.
  private(set) var forwardedBytes = 0
  /// The position of the byte to change in that direction.
  var changedByte: Int?

  init(to target: SocketAddress) throws {
    listener = try TCPListener.listen(newLoopback(), loops: 1)[0]
    self.target = target
  }

  deinit {
    cut()
    listener.close()
  }

  var address: SocketAddress { listener.boundAddress }

  func cut() {
    for pair in pairs {
      pair.from.close()
      pair.to.close()
    }
    pairs.removeAll()
  }

  /// Forwards one piece in each direction. Returns whether anything happened.
  func turn() -> Bool {
    var happened = false
    while case .connection(let from, _) = listener.accept() {
      switch TCPConnector.connect(to: target) {
      case .pending(let to), .connected(let to): pairs.append((from, to))
      case .failed: from.close()
      }
      happened = true
    }
    guard !isHeld else { return happened }
    for pair in pairs {
      if forward(pair.from, pair.to, isAway: true) { happened = true }
      if forward(pair.to, pair.from, isAway: false) { happened = true }
    }
    return happened
  }

  private func forward(_ from: FileDescriptor, _ to: FileDescriptor, isAway: Bool) -> Bool {
    var bytes = [UInt8](repeating: 0, count: pieceBytes)
    guard case .bytes(let count) = from.receive(into: &bytes, count: pieceBytes) else { return false }
    if isAway {
      if let changedByte, (forwardedBytes..<forwardedBytes + count).contains(changedByte) {
        bytes[changedByte - forwardedBytes] ^= 0x10
      }
      forwardedBytes += count
    }
    var sent = 0
    while sent < count {
      let result = bytes.withUnsafeBytes { to.send($0.baseAddress! + sent, count: count - sent) }
      guard case .bytes(let more) = result else {
        if case .wouldBlock = result { continue }
        return true
      }
      sent += more
    }
    return true
  }
}
