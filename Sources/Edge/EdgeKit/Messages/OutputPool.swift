package import Core

/// The output queues of an event loop. A client borrows a queue only while it has something to send, so an idle client
/// needs no buffer and a busy client allocates none.
package struct OutputPool: ~Copyable {
  /// Memory for the next client that receives a page of old messages. New memory of this size would come from the
  /// kernel each time.
  package var largeBuffer = ByteBuffer()
  /// The empty queue that all clients without a queue share. It is never modified.
  let empty = UnsafeMutablePointer<OutputQueue>.create()
  private var spare: [UnsafeMutablePointer<OutputQueue>] = []
  /// The lowest number of spare queues since the last `freeUnused`.
  private var unused = 0
  private var borrowersOfTurn: [ClientState] = []

  deinit {
    empty.destroy()
    for queue in spare { queue.destroy() }
  }

  mutating func lend(to client: ClientState) -> UnsafeMutablePointer<OutputQueue> {
    let queue = spare.popLast() ?? .create()
    unused = min(unused, spare.count)
    client.borrowedOutput = queue
    borrowersOfTurn.append(client)
    return queue
  }

  /// Takes the client's queue back if everything in it has been sent.
  package mutating func takeBack(from client: ClientState) {
    guard let queue = client.borrowedOutput, queue.pointee.isEmpty else { return }
    client.borrowedOutput = nil
    queue.pointee.sent = 0
    queue.pointee.encodedCount = 0
    queue.pointee.own.removeAll()
    if case let capacity = queue.pointee.own.capacity, capacity > OutputQueue.keptCapacity {
      if capacity > largeBuffer.capacity, capacity <= OutputQueue.largestSpare {
        swap(&queue.pointee.own, &largeBuffer)
      }
      queue.pointee.own = ByteBuffer()
    }
    spare.append(queue)
  }

  /// Takes back the empty queues that were borrowed in this turn. Some clients borrow a queue and write nothing.
  package mutating func finishTurn() { while let client = borrowersOfTurn.popLast() { takeBack(from: client) } }

  /// Frees the queues that nobody has needed since the last call.
  package mutating func freeUnused() {
    for _ in 0..<unused { spare.removeLast().destroy() }
    unused = spare.count
  }
}

extension UnsafeMutablePointer<OutputQueue> {
  fileprivate static func create() -> Self {
    let queue = allocate(capacity: 1)
    queue.initialize(to: OutputQueue())
    return queue
  }

  func destroy() { deinitialize(count: 1).deallocate() }
}
