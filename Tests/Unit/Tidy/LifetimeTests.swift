import Foundation
import Testing

/// Limits the places where neither the compiler nor the runtime notices that memory has been freed.
@Suite("Lifetimes")
struct LifetimeTests {
  /// The files that may use `unowned(unsafe)`, and why they read the reference for every message. Each refers to the
  /// edge or one of its services, which live as long as their event loop.
  static let uncheckedReferences = [
    "AccessService.swift": "signs in each publish over HTTP",
    "Client.swift": "every command and every write of a client",
    "HTTPService.swift": "each publish of its protocol",
    "HTTPSession.swift": "each publish of its protocol",
    "MQTTPlugin.swift": "each publish of its protocol",
    "MQTTSession.swift": "each publish of its protocol",
    "MemoryBudgets.swift": "counts what each read and write leaves behind",
    "PushService.swift": "delivers each stored message",
    "ReadingService.swift": "delivers to each client outside of a shared stream",
    "RedisPlugin.swift": "each publish of its protocol",
    "SubscriberCountService.swift": "counts the receivers of each of Redis' publishes",
    "UnstoredService.swift": "delivers each unstored message",
    "WebSocketPlugin.swift": "each publish of its protocol",
    "WebSocketSession.swift": "each publish of its protocol",
  ]

  private static let sources = SourceTree.here.files.filter { $0.path.hasPrefix("Sources/") }

  private static func namesOfFiles(with word: String) -> [String] {
    sources.filter { $0.codeLines.contains { $0.code.hasWord(word) } }
      .map { URL(filePath: $0.path).lastPathComponent }.sorted()
  }

  @Test("Only the path of each message has unchecked references")
  func references() {
    #expect(Self.namesOfFiles(with: "unowned(unsafe)") == Self.uncheckedReferences.keys.sorted())
  }

  @Test("Only the owners of memory tell the compiler how long a span lives, and none says for ever")
  func spans() {
    let owners = [
      "ByteBuffer.swift", "Bytes.swift", "CheckedAccess.swift", "HTTPSession.swift", "RecordSpan.swift",
      "Request.swift",
    ]
    #expect(Self.namesOfFiles(with: "_overrideLifetime") == owners)
    #expect(Self.namesOfFiles(with: "immortal") == [])
  }

  @Test("No closure returns or assigns the pointer that it is lent")
  func pointers() {
    for file in Self.sources {
      for (number, code) in file.codeLines where Self.leaksPointer(code) {
        Issue.record("\(file.path):\(number) lets a pointer leave its closure. Use it inside, or pass a span.")
      }
    }
    for body in ["$0", "$0.baseAddress!", "kept = $0", "RecordView(trusting: $0.baseAddress!)"] {
      #expect(Self.leaksPointer("bytes.withUnsafeBytes { \(body) }"))
    }
    #expect(!Self.leaksPointer("bytes.withUnsafeBytes { RecordView(trusting: $0.baseAddress!).offset }"))
  }

  private static func leaksPointer(_ code: String) -> Bool {
    guard strstr(code, "withU") != nil else { return false }
    let lender = #"with(Unsafe\w*(Bytes|Pointer|View)|UTF8\w*)"#
    let pointer = #"\$0(\.baseAddress(!|\.unsafelyUnwrapped)?)?|(Unsafe\w+|RecordView|RecordSequence)\([^()]*\)"#
    return code.range(of: #"\#(lender)[ (]\{ ([\w.]+ = )?(\#(pointer)) \}"#, options: .regularExpression) != nil
  }
}
