import Foundation
import Testing

/// A release does not check the bounds of pointers, so code that parses bytes from the network must use spans.
@Suite("Memory safety")
struct MemorySafetyTests {
  private static let codecs = "Sources/Protocols/Codecs/"

  /// In the modules with `isMemorySafe`, the compiler finds every pointer. Only these files may tell it to accept one.
  static let helpers = [
    codecs + "HTTP2/NGHTTP2Session.swift": "calls nghttp2",
    codecs + "WebSocket/SHA1.swift": "calls OpenSSL",
    codecs + "WebSocket/Deflater.swift": "calls ISA-L",
    codecs + "WebSocket/ZlibStream.swift": "calls zlib",
  ]

  /// Parsers in other modules. They have no pointer at all.
  static let parsers = [
    "Base/Core/Bytes/Base64", "Base/Core/Bytes/RawSpan+Searching", "Base/Core/Bytes/UTF8Validator",
    "Base/Core/Coding/Coded+Core", "Base/Core/Coding/FieldReader", "Base/Core/Messages/EntryCheck",
    "Base/Core/Messages/FilterCover", "Base/Core/Messages/Topic", "Broker/Replica/Files/ReplicaSnapshot",
    "Cluster/Links/LinkChannel",
    "Cluster/Links/LinkPort+Reading", "Cluster/Raft/LogMetadata", "Cluster/Raft/Membership+Coding",
    "Cluster/Raft/RaftMessage+Coding", "Cluster/Wire/RecordValidator", "Cluster/Wire/ShardRequest+Coding",
    "Cluster/Wire/WireFields", "Features/Presence/Counts/ChannelName", "Features/Presence/Counts/Glob",
    "Node/Node/Status/NodeReport+Coding",
    "Protocols/HTTPServer/HTTP2/HTTP2Session", "Protocols/HTTPServer/HTTP2/HTTP2Stream",
    "Protocols/HTTPServer/ListQuery", "Protocols/HTTPServer/PropertyHeaders", "Protocols/HTTPServer/PublishHeaders",
    "Protocols/HTTPServer/Request+Upgrade", "Protocols/HTTPServer/Route", "Protocols/MQTTServer/MQTTSession+WebSocket",
    "Protocols/Mercure/Authorizer", "Protocols/Mercure/Form", "Protocols/Mercure/TopicPattern",
    "Protocols/Pusher/Socket/PusherSession", "Protocols/Redis/ChannelPrefix", "Protocols/Redis/RedisCommand",
    "Protocols/Redis/RedisDecoder", "Protocols/Redis/RedisSession",
    "Protocols/WebSocketAPI/WebSocketSession+Operations",
  ].map { "Sources/\($0).swift" }

  /// Bytes from the network pass through these folders. Code there may hand a pointer to a table or to C, but may not
  /// make one, cut one or load from one.
  static let exposedFolders = [
    "Base/Core/Cluster", "Base/Core/Coding", "Base/Core/Messages", "Base/ShardAPI", "Broker/Replica", "Broker/Shard",
    "Cluster", "Edge/Access",
    "Edge/EdgeKit", "Edge/Security", "Features", "Node", "Protocols",
  ].map { "Sources/\($0)/" }

  /// The files in these folders that do so anyway, and why no input decides how far they read.
  static let exceptions = [
    "AESGCM.swift": "passes a packet to OpenSSL, after it has checked that the packet is longer than its tag",
    "EventRenderer.swift": "lends a whole buffer of its own",
    "HTTPService.swift": "lends a whole buffer of its own",
    "HTTPSession.swift": "lends a whole buffer of its own",
    "LaneQueue.swift": "sends what this node has encoded",
    "LinkPort+Writing.swift": "sends what this node has encoded",
    "OwnedBytes.swift": "makes an empty name",
    "PublicKeys.swift": "copies a key by the length that OpenSSL gives",
    "Record.swift": "stamps a record whose length is checked",
    "RecordSpan.swift": "lends the parts of a record whose lengths are checked",
    "RecordView.swift": "reads a record whose lengths are checked",
    "TokenKeys.swift": "copies a key by the length that OpenSSL gives",
    "WebPage.swift": "reads a file that is compiled into the program",
  ]

  private static let safeModules = ModuleTable.here.rows.filter(\.isMemorySafe)

  @Test("The compiler checks the memory safety of the codecs and of JSON")
  func modules() {
    let rows = ModuleTable.here.rows.filter { $0.path.hasPrefix(Self.codecs) || $0.name == "JSON" }
    #expect(rows.count >= 6)
    #expect(rows.filter { !$0.isMemorySafe }.map(\.name) == [])
  }

  @Test("In these modules, only the calls into C are marked as unsafe")
  func marks() {
    let marked = Self.safeModules.flatMap(SourceTree.here.swiftFiles).filter { file in
      file.codeLines.contains { $0.code.hasWord("unsafe") || $0.code.hasWord("@safe") || Self.hasPointer($0.code) }
    }
    #expect(marked.map(\.path).sorted() == Self.helpers.keys.sorted())
  }

  @Test("The parsers of other modules have no pointers", arguments: parsers)
  func parser(_ path: String) throws {
    for (number, code) in try #require(SourceTree.here.file(path)).codeLines where Self.hasPointer(code) {
      Issue.record("\(path):\(number) has a pointer. Use a RawSpan, and the functions in CheckedAccess.swift.")
    }
  }

  @Test("Where bytes from the network pass, only the listed files compute with pointers")
  func arithmetic() {
    let found = SourceTree.here.files.filter { file in
      Self.exposedFolders.contains(where: file.path.hasPrefix) && Self.helpers[file.path] == nil
        && file.codeLines.contains { Self.computesWithPointer($0.code) }
    }
    #expect(
      found.map { URL(filePath: $0.path).lastPathComponent }.sorted() == Self.exceptions.keys.sorted(),
      "use a RawSpan, or `slice` for a part of a pointer")
  }

  @Test("The rules tell pointers from spans")
  func rules() {
    for code in ["text.utf8Start[1]", "UnsafeRawBufferPointer(rebasing: a[b])", "a.withUnsafeBytes { $0[4] }"] {
      #expect(Self.hasPointer(code) && Self.computesWithPointer(code), "\(code)")
    }
    #expect(Self.hasPointer("a.withUnsafeBytes { table[$0] }"))
    #expect(!Self.computesWithPointer("a.withUnsafeBytes { table[$0] }"))
    #expect(!Self.computesWithPointer("UnsafeRawBufferPointer(start: nil, count: 0)"))
    #expect(!Self.hasPointer("a.bytes.extracting(b).byte(at: 1)"))
  }

  private static func hasPointer(_ code: String) -> Bool {
    contains(code, ["Unsafe", "unsafe", "Pointer", "utf8Start", "withUTF8", "RecordView(", "unchecked:"])
  }

  private static func computesWithPointer(_ line: String) -> Bool {
    // A pointer to nothing has no bounds to get wrong.
    let empty = "UnsafeRawBufferPointer(start: nil, count: 0)"
    let code = contains(line, [empty]) ? line.replacingOccurrences(of: empty, with: "") : line
    let words = [
      "rebasing:", "oadUnaligned", "unsafeLoad", "load(fromByteOffset", "utf8Start", "unchecked:", "_unsafeStart",
      "_unsafeBytes", "BufferPointer(start:",
    ]
    return contains(code, words) || (contains(code, ["withUnsafe"]) && contains(code, ["$0["]))
  }

  private static func contains(_ code: String, _ words: [String]) -> Bool { words.contains { strstr(code, $0) != nil } }
}
