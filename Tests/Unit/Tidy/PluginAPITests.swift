import Foundation
import Testing

@Suite("The API of plug-ins")
struct PluginAPITests {
  /// The files that may call `actAsNode`, and what for.
  static let actingAsNode = [
    "APIPlugin.swift": "finds and hides a message that is to be removed",
    "ClientEvents.swift": "publishes connects and disconnects",
    "DurableStreamsPlugin.swift":
      "deletes and renews streams whatever the user's limits, and looks them up for writers",
    "FailureService.swift": "copies the messages that webhooks and groups give up",
    "HTTPService.swift": "renews, closes or interrupts the topic of a body that is being published",
    "MQTTPlugin.swift": "publishes wills, keeps the owner of a session, and finds messages to send again",
    "RedisPlugin.swift": "has its own option for the size of a message",
    "Relay.swift": "publishes the rows of a database, on the topics that the operator has named",
    "RosterService.swift": "counts what a subscriber causes as an announcement; the subscriber publishes it",
    "RosterPublisher.swift": "announces members, also when their clients have gone, and marks what it has dropped",
    "WebhookService.swift": "reads the topics that an administrator has chosen",
  ]

  @Test("Only the listed plug-ins act as the node")
  func authority() {
    let callers = SourceTree.here.files.filter { file in
      file.path.hasPrefix("Sources/") && !file.path.hasPrefix("Sources/Edge/")
        && file.codeLines.contains { $0.code.hasWord("actAsNode") }
    }
    #expect(callers.map { URL(filePath: $0.path).lastPathComponent }.sorted() == Self.actingAsNode.keys.sorted())
  }

  /// The files that send requests to features without a client, so that `requiredAccess` does not apply, and what protects
  /// these requests instead.
  static let askingAsService = [
    "ConsumerService.swift": "stores the cursor of a subscription that the edge has checked",
    "GroupService.swift": "speaks for all members of a group, each of which was checked when it joined",
    "HoldingReporter.swift": "reports the rows of all clients, each of which was checked when it entered",
    "Inspector.swift": "measures for the metrics, and for routes that need 'admin'",
    "Listings.swift": "its callers leave out the rows that their client may not see",
    "MQTTSessionService.swift": "names only sessions of the client's own user, also after the client has gone",
    "ManagedAccessPlugin.swift": "copies the lists for the node",
    "RosterPublisher.swift": "confirms announcements of the node",
    "SightingReporter.swift": "reports what the node has seen",
    "SubscriberCountService.swift": "joins the questions of many clients, each of which it has checked",
    "WebhookService.swift": "saves the progress of webhooks",
  ]

  @Test("Only the listed services ask features without a client")
  func services() {
    let callers = SourceTree.here.files.filter { file in
      file.path.hasPrefix("Sources/") && !file.path.hasPrefix("Sources/Edge/")
        && file.codeLines.contains { $0.code.contains("edge.ask(") || $0.code.contains("context.ask(") }
    }
    #expect(callers.map { URL(filePath: $0.path).lastPathComponent }.sorted() == Self.askingAsService.keys.sorted())
  }

  @Test("No plug-in builds a read request, or drives a reader")
  func oneDoor() {
    let folders = ["Sources/Protocols/", "Sources/Features/", "Sources/Edge/EdgeKit/"]
    let files = SourceTree.here.files.filter { folders.contains(where: $0.path.hasPrefix) }
    #expect(!files.isEmpty)
    for file in files {
      let lines = file.codeLines.filter { line in
        ["ReadRequest", "ReadStart", "LogReader(", "firstRead"].contains(where: line.code.hasWord)
      }
      #expect(lines.map(\.number) == [], "\(file.path) must subscribe, ask findStart, or read a PageQuery")
    }
  }

  @Test("No public declaration of EdgeKit has an unsafe type")
  func noPointers() {
    let files = SourceTree.here.files.filter { $0.path.hasPrefix("Sources/Edge/EdgeKit/") }
    #expect(!files.isEmpty)
    for file in files { #expect(Self.unsafeLines(in: file) == [], "\(file.path) must offer spans instead") }
  }

  @Test("Unsafe types are found in requirements and long signatures, but not in bodies")
  func finding() {
    let text = """
      public protocol A {
        func a(_ x: UnsafeRawPointer)
      }
      public func b(
        _ x: UnsafeRawPointer
      ) {
        let y: UnsafeRawPointer
      }
      public let c: Int
      package let d: UnsafeRawPointer
      public func e()
        -> UnsafeRawPointer
      """
    #expect(Self.unsafeLines(in: SourceFile(path: "A.swift", text: text)) == [2, 5, 12])
  }

  private static func unsafeLines(in file: SourceFile) -> [Int] {
    var found: [Int] = []
    var membersArePublic = false
    var isInPublicSignature = false
    for (number, code) in file.codeLines {
      if code.hasPrefix("public protocol") { membersArePublic = true }
      if code.hasPrefix("}") { membersArePublic = false }
      if ["func", "init", "var", "let", "subscript", "typealias", "case"].contains(where: code.hasWord) {
        isInPublicSignature = membersArePublic || ["public", "open", "case"].contains(where: code.hasWord)
      }
      let words = code.prefix { $0 != "{" }.split { !$0.isLetter }
      if isInPublicSignature, words.contains(where: { $0.hasPrefix("Unsafe") }) { found.append(number) }
      if code.contains(where: { $0 == "{" || $0 == "}" }) { isInPublicSignature = false }
    }
    return found
  }
}
