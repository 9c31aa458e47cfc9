import CLinux
import Core
import Glibc

extension ServerProcess {
  /// The arguments and the result of a thread that starts the node.
  fileprivate final class SpawnRequest {
    let words: [String]
    let isPinned: Bool
    var processID: pid_t = 0
    var failure: Int32 = 0

    init(_ words: [String], isPinned: Bool) {
      self.words = words
      self.isPinned = isPinned
    }
  }

  /// Starts the program `tidings` that lies beside this one. The first of `words` is the program's name.
  ///
  /// A process inherits the processor affinity of the thread that starts it. A separate thread can be pinned to the
  /// first processor without pinning the generator.
  static func spawn(_ words: [String], isPinned: Bool) throws(BenchError) -> pid_t {
    let order = SpawnRequest(words, isPinned: isPinned)
    var thread = pthread_t()
    let failure = pthread_create(
      &thread, nil,
      { context in
        guard let context else { return nil }
        Unmanaged<SpawnRequest>.fromOpaque(context).takeUnretainedValue().run()
        return nil
      }, Unmanaged.passUnretained(order).toOpaque())
    guard failure == 0 else { throw BenchError("cannot start a thread: \(String(cString: strerror(failure)))") }
    pthread_join(thread, nil)
    guard order.failure == 0 else {
      throw BenchError(
        "cannot start the program 'tidings' beside tidings-lab: \(String(cString: strerror(order.failure)))")
    }
    return order.processID
  }
}

extension ServerProcess.SpawnRequest {
  fileprivate func run() {
    if isPinned {
      failure = -min(0, tidings_pin_thread(0))
      guard failure == 0 else { return }
    }
    var attributes = posix_spawnattr_t()
    posix_spawnattr_init(&attributes)
    defer { posix_spawnattr_destroy(&attributes) }
    // The generator blocks signals. The node must not inherit that.
    var none = sigset_t()
    sigemptyset(&none)
    posix_spawnattr_setsigmask(&attributes, &none)
    posix_spawnattr_setflags(&attributes, Int16(POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETPGROUP))
    // The node gets its own process group, so that Ctrl-C at the terminal does not stop it before the generator has
    // finished.
    posix_spawnattr_setpgroup(&attributes, 0)
    var pointers: [UnsafeMutablePointer<CChar>?] = words.map { strdup($0) } + [nil]
    defer { for pointer in pointers { free(pointer) } }
    var path = [UInt8](repeating: 0, count: Int(PATH_MAX))
    let length = max(0, readlink("/proc/self/exe", &path, path.count))
    let folder = path[..<(path[..<length].lastIndex(of: UInt8(ascii: "/")) ?? 0)]
    failure = posix_spawn(
      &processID, String(decoding: folder, as: UTF8.self) + "/tidings", nil, &attributes, &pointers, environ)
  }
}
