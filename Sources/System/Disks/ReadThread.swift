public import Core
internal import Glibc
internal import GroupLogs
public import Journal
internal import Synchronization

/// The thread that reads from disk for all shards, so that no reactor waits for the disk.
public final class ReadThread: Sendable {
  private enum Work: Sendable {
    case read(ReadPlan, DirectoryHandle, @Sendable (Result<Bytes, DiskError>) -> Void)
    case removal(ShardID, DataDirectory, @Sendable (Result<Void, DataDirectoryError>) -> Void)
  }

  private let queue: WorkQueue<Work>
  private let thread: Mutex<DiskThread?>

  public init() {
    let queue = WorkQueue<Work>()
    self.queue = queue
    thread = Mutex(DiskThread.start("journal-read") { Self.run(queue) })
  }

  /// Reads the bytes of a plan and calls `completion` on the reading thread. Returns false after `stop`; `completion`
  /// is then not called.
  ///
  /// The error `missing` means that retention removed the file after the plan was made. Make a new plan.
  @discardableResult
  public func read(
    _ plan: ReadPlan, in directory: DirectoryHandle, completion: @escaping @Sendable (Result<Bytes, DiskError>) -> Void
  ) -> Bool {
    queue.add(CollectionOfOne(.read(plan, directory, completion)))
  }

  /// Deletes the journal of a shard and calls `completion` on the reading thread. The journal must not be open.
  @discardableResult
  public func remove(
    _ shard: ShardID, from directory: DataDirectory, completion: @escaping @Sendable (Result<Void, DataDirectoryError>) -> Void
  ) -> Bool {
    queue.add(CollectionOfOne(.removal(shard, directory, completion)))
  }

  /// Completes the submitted work and ends the thread.
  public func stop() {
    queue.finish()
    let ending = thread.withLock { thread in
      defer { thread = nil }
      return thread
    }
    ending?.join()
  }

  private static func run(_ queue: WorkQueue<Work>) {
    var round: [Work] = []
    while queue.dequeueAll(into: &round) == .work {
      for work in round { execute(work) }
    }
  }

  private static func execute(_ work: Work) {
    switch work {
    case .read(let plan, let directory, let completion): completion(directory.read(plan))
    case .removal(let shard, let directory, let completion):
      do throws(DataDirectoryError) {
        try directory.remove(shard)
        completion(.success(()))
      } catch {
        completion(.failure(error))
      }
    }
  }
}

extension DirectoryHandle {
  /// Reads the bytes of a plan. Blocks the calling thread.
  public func read(_ plan: ReadPlan) -> Result<Bytes, DiskError> {
    let name = plan.file.text
    let delayed = delayedWrites.withLock { $0.part(in: plan.position..<plan.position + plan.length, of: plan.file) }
    do throws(DiskError) {
      let file = try open(name, O_RDONLY)
      defer { close(file) }
      var buffer = ByteBuffer(capacity: plan.length)
      let got = try FileIO.read(file, at: plan.position, count: plan.length, into: buffer.reserve(plan.length), name)
      buffer.advance(got)
      delayed?.apply(to: &buffer, readFrom: plan.position)
      return .success(buffer.freeze())
    } catch {
      return .failure(error)
    }
  }
}
