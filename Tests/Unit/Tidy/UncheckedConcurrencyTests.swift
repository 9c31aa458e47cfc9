import Testing

/// Limits the places where concurrency checks of the compiler are disabled.
@Suite("Unchecked concurrency")
struct UncheckedConcurrencyTests {
  /// The files that may use `@unchecked Sendable` or `nonisolated(unsafe)`, and why this is safe there.
  static let allowedFiles: [String: String] = [
    "Sources/Base/Core/Bytes/ByteBuffer.swift": "the memory has one owner, the value itself, which cannot be copied",
    "Sources/Base/Core/Bytes/Bytes.swift": "nothing writes to the memory once it is shared",
    "Sources/Clients/Swift/Sources/Tidings/Sessions.swift":
      "a lock protects all variables; Mutex would need newer systems of Apple",
    "Sources/Clients/Swift/Sources/Tidings/Locked.swift":
      "a lock protects all variables; Mutex would need newer systems of Apple",
    "Sources/Base/Core/Bytes/CompactBytes.swift": "nothing writes to the memory once it is shared",
    "Sources/Base/ShardAPI/ShardRequest.swift": "a batch is passed on, never shared",
    "Sources/Cluster/Links/LinkPort+Moving.swift": "a link is passed on, never shared",
    "Sources/Broker/Broker/BrokerMessage.swift": "a new replica is passed on, never shared",
    "Sources/Broker/Replica/Splitting/Birth.swift": "the state is a value, and nothing changes this copy of it",
    "Sources/Broker/Replica/Computation.swift":
      "the event loop reads the result only after the other thread has returned it",
    "Sources/Protocols/Codecs/HTTP2/NGHTTP2Session.swift":
      "nghttp2's table of functions is complete before it is shared, and never changes",
    "Sources/System/Linux/EPoller.swift":
      "only the poller's own thread uses the events, and the descriptors never change",
    "Sources/System/Linux/FutexThread.swift":
      "the address of the futex never changes, and its word is only changed atomically",
    "Sources/Broker/Disks/DirectoryLock.swift": "nothing uses the file after the initializer; it only stays open",
    "Sources/System/TLS/TLSRecords.swift":
      "OpenSSL's table of functions is complete before it is shared, and never changes",
    "Sources/System/TLS/TLSCertificate.swift":
      "OpenSSL counts references atomically, and nothing changes the certificate or the key",
    "Sources/System/TLS/TLSServerContext.swift":
      "nothing changes after the initializer, and OpenSSL's contexts can be used by all threads",
    "Sources/System/TLS/TLSLinkContext.swift":
      "nothing changes after the initializer, and OpenSSL's contexts can be used by all threads",
    "Sources/System/TLS/ClientAuthorities.swift":
      "nothing changes after the initializer, and OpenSSL counts references atomically",
    "Sources/Edge/Access/TokenKeys.swift": "OpenSSL counts references atomically, and nothing changes the key",
  ]

  @Test("Only the listed files use unchecked Sendable or unsafe isolation, each with a reason")
  func onlyListedFiles() {
    var used: Set<String> = []
    for file in SourceTree.here.files where file.path.hasPrefix("Sources/") && file.path.hasSuffix(".swift") {
      for (number, code) in file.codeLines
      where code.hasWord("@unchecked Sendable") || code.hasWord("nonisolated(unsafe)") {
        used.insert(file.path)
        #expect(
          UncheckedConcurrencyTests.allowedFiles[file.path] != nil,
          "\(file.path):\(number) disables a concurrency check, but is not in `allowedFiles`")
      }
    }
    for path in UncheckedConcurrencyTests.allowedFiles.keys.sorted() where !used.contains(path) {
      Issue.record("\(path) is in `allowedFiles`, but no longer disables a concurrency check")
    }
  }
}
