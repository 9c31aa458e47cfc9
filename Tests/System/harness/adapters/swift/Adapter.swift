import Foundation
import Tidings

#if canImport(FoundationNetworking)
import FoundationNetworking
#endif

/// Runs the commands of ../README.md with the Swift library.
@main @MainActor
enum Adapter {
  struct Command: Decodable {
    let id: Int!
    let op: String!
    let messages: [Command]?
    let ifMatch, edit: String?
    let ttl, interval: Double?
    let size, index, maxBytes: Int?
    let stored, expectsJson: Bool?
    let name, client, tokenUrl, grantUrl, topic, text, hex, type, key, since, cursor, consumer, before, responseTopic,
      correlation, user, position, loadUrl, upTo, member, secret, group, filter, url: String?
    let properties: [String: [String]]?
    let urls, filters, added, subscribe, manage: [String]?
    let data: [String: String]?
    let publish: Permission?
    let json: [String: [Int?]]?
    let retryFor, loadTimeout, expiresIn, ackWait, retryDelay, timeLimit: Double?
    let count, last, concurrency, attempts: Int?
    let retain, close, retained, newest, deletions, continues, enter, server: Bool?
  }

  /// `publish` is a list in a token, and a boolean in a grant.
  struct Permission: Decodable {
    let filters: [String]?
    let isGranted: Bool?

    init(from decoder: any Decoder) {
      filters = try? [String](from: decoder)
      isGranted = try? Bool(from: decoder)
    }
  }

  struct JobError: Error { let answer: String }

  /// The retries of a client, or the filters that a subscription has lost.
  final class Notes: @unchecked Sendable {
    private let lock = NSLock()
    private var texts: [String] = []

    var all: [String] { lock.withLock { texts } }
    func add(_ text: String) { lock.withLock { texts.append(text) } }
  }

  static var clients: [String: TidingsClient] = [:]
  static var subscriptions: [String: TidingsSubscription] = [:]
  static var rooms: [String: Presence] = [:]
  static var workers: [String: Task<Void, any Error>] = [:]
  static var tasks: [Task<Void, Never>] = []
  static var handles: [String: [PublishHandle]] = [:]
  static var states: [String: (state: TidingsState, expectsJson: Bool)] = [:]
  /// Built from the updates of each state.
  static var copies: [String: Result<[String: Message], TidingsError>] = [:]
  static var connectionStates: [String: [String]] = [:]
  static var notes: [String: Notes] = [:]
  static var newestItems: [String: Item] = [:]

  static func main() async throws {
    while let line = await readInput() {
      let command = try JSONDecoder().decode(Command.self, from: Data(line.utf8))
      tasks.append(Task { try! await answer(command) })
    }
  }

  nonisolated static func readInput() async -> String? {
    await withCheckedContinuation { continuation in
      DispatchQueue.global().async { continuation.resume(returning: readLine()) }
    }
  }

  static func answer(_ command: Command) async throws {
    var reply: [String: Any] = ["id": command.id!]
    do {
      reply["value"] = try await run(command)
    } catch is CancellationError {
      reply["error"] = ["kind": "Cancelled", "message": ""]
    } catch let error as TidingsError {
      reply["error"] = describe(error)
    }
    FileHandle.standardOutput.write(try JSONSerialization.data(withJSONObject: reply) + Data("\n".utf8))
  }

  static func run(_ command: Command) async throws -> Any? {
    let name = command.name ?? ""
    switch command.op! {
    case "features":
      return [
        "catch-up", "message-cursors", "newest", "cancel", "presence", "connection-check", "signing", "members",
        "consumers", "workers", "load", "moderation",
      ]
    case "reset":
      for task in tasks { task.cancel() }
      for worker in workers.values { worker.cancel() }
      for client in clients.values { client.close() }
      (states, copies, handles) = ([:], [:], [:])
      (tasks, clients, subscriptions, rooms, workers) = ([], [:], [:], [:], [:])
    case "connect":
      var token: (@Sendable () async throws -> String?)?
      if let url = command.tokenUrl {
        token = { String(decoding: try await URLSession.shared.data(from: URL(string: url)!).0, as: UTF8.self) }
      }
      var grants: TidingsClient.Grants?
      if let url = command.grantUrl {
        grants = { topics in
          var request = URLRequest(url: URL(string: url)!)
          request.httpMethod = "POST"
          request.httpBody = try JSONEncoder().encode(topics)
          let (data, response) = try await URLSession.shared.data(for: request)
          guard (response as? HTTPURLResponse)?.statusCode == 200 else { throw URLError(.badServerResponse) }
          return try JSONDecoder().decode([String: String].self, from: data)
        }
      }
      let retries = Notes()
      notes[name] = retries
      clients[name] = try TidingsClient(
        command.urls!, retryFor: .seconds(command.retryFor!), token: token, grants: grants,
        onRetry: { error, _ in retries.add(error.description) })
    case "reported": return notes[name]!.all
    case "publish": return describe(try await publish(command, clients[command.client!]!))
    case "enqueue":
      let client = clients[command.client!]!
      handles[name] = []
      for message in command.messages! {
        handles[name]!.append(enqueue(message, client))
        if let interval = command.interval { try await Task.sleep(for: .seconds(interval)) }
      }
    case "outcomes":
      var outcomes: [[String: Any]] = []
      for handle in handles[name]! {
        do {
          outcomes.append(["value": describe(try await handle.value)])
        } catch let error as TidingsError {
          outcomes.append(["error": describe(error)])
        } catch is CancellationError {
          outcomes.append(["error": ["kind": "Cancelled", "message": ""]])
        }
      }
      return outcomes
    case "cancel": handles[name]![command.index!].cancel()
    case "close": clients[command.client!]!.close()
    case "subscribe":
      let fallback: Start = command.retained == true ? .retained : command.since == "earliest" ? .earliest : .latest
      let start = command.cursor.map(Start.cursor) ?? command.last.map(Start.last) ?? fallback
      let lost = Notes()
      notes[name] = lost
      var onRefused: (@Sendable (String, TidingsError) -> Void)?
      if command.continues == true { onRefused = { filter, _ in lost.add(filter) } }
      subscriptions[name] = try await clients[command.client!]!.subscribe(
        command.filters!, from: start, added: command.added ?? [], consumer: command.consumer,
        newest: command.newest == true, deletions: command.deletions == true, onRefused: onRefused)
      connectionStates[name] = []
      Task { [changes = subscriptions[name]!.connectionStates] in
        for await state in changes { connectionStates[name]!.append(state == .catchingUp ? "catching-up" : "\(state)") }
      }
    case "connectionStates": return connectionStates[name]!
    case "add":
      let start = command.last.map(Start.last) ?? (command.retained == true ? .retained : .latest)
      return try await subscriptions[name]!.add(command.filter!, from: start)
    case "remove": await subscriptions[name]!.remove(command.filter!)
    case "get":
      let value = try await clients[command.client!]!.get(command.topic!)
      return ["version": value.version, "value": try value.message.map { try describe(.message($0)) }] as [String: Any?]
    case "set": return describe(try await set(command, clients[command.client!]!))
    case "clear": return describe(try await clients[command.client!]!.clear(command.topic!, ifMatch: command.ifMatch))
    case "update":
      var calls = 0
      let receipt = try await clients[command.client!]!.update(command.topic!) { current in
        calls += 1
        if command.edit == "throw" { throw TidingsError(.conflict, "from the function") }
        guard command.edit == "add" else { return command.edit == "clear" ? .clear : .keep }
        let count = try current?.decode([String: [Int]].self)["n"]?.first ?? 0
        return .set(json: ["n": [count + 1]], options: options(command))
      }
      return ["changed": receipt != nil, "calls": calls] as [String: Any]
    case "readValues":
      let maxBytes = command.maxBytes ?? TidingsState.defaultMaxBytes
      return try await clients[command.client!]!.values(command.filter!, maxBytes: maxBytes).mapValues(\.text)
    case "state":
      let state = try await clients[command.client!]!.state(
        command.filter!, maxBytes: command.maxBytes ?? TidingsState.defaultMaxBytes)
      states[name] = (state, command.expectsJson == true)
      copies[name] = .success([:])
      Task { try! await copy(state, to: name) }
    case "values":
      let (state, expectsJson) = states[name]!
      let (isComplete, copy) = (state.isComplete, try copies[name]!.get())
      return [
        "complete": isComplete, "values": state.values.mapValues { describe(value: $0, asJson: expectsJson) },
        "copy": copy.mapValues { describe(value: $0, asJson: expectsJson) },
      ] as [String: Any]
    case "queryMembers":
      let list = try await clients[command.client!]!.members(command.topic!)
      return ["count": list.count, "members": try list.members.map(describe)] as [String: Any]
    case "take":
      var items: [[String: Any?]] = []
      for try await item in subscriptions[name]!.prefix(command.count!) {
        items.append(try describe(item))
        newestItems[name] = item
      }
      return items
    case "follow":
      let url = URL(string: command.loadUrl!)!
      let changes = clients[command.client!]!.follow(command.filters!, loadTimeout: .seconds(command.loadTimeout!)) {
        String(decoding: try await URLSession.shared.data(from: url).0, as: UTF8.self)
      }
      var texts: [String] = []
      for try await message in changes.prefix(command.count!) { texts.append(message.text) }
      return texts
    case "checkConnection": clients[command.client!]!.checkConnection()
    case "history":
      let messages = try await clients[command.client!]!.history(
        command.topic!, before: command.before, upTo: command.upTo, limit: command.count!)
      return try messages.map { try describe(.message($0)).merging(["position": $0.position]) { first, _ in first } }
    case "removeMessage":
      return try await clients[command.client!]!.removeMessage(command.topic!, position: command.position!)
    case "removeFromRoom":
      try await clients[command.client!]!.removeFromRoom(user: command.user!, topic: command.topic!)
    case "disconnect": return try await clients[command.client!]!.disconnect(user: command.user!).connections
    case "acknowledge": try await subscriptions[name]!.acknowledge(newestItems[name]!)
    case "cursor": return await subscriptions[name]!.cursor
    case "unsubscribe":
      states[name]?.state.close()
      subscriptions[name] = nil
      rooms[name] = nil
    case "presence":
      let client = clients[command.client!]!
      rooms[name] =
        command.enter == true
        ? try await client.enter(command.topic!, as: command.member, data: command.data)
        : try await client.watch(command.topic!)
    case "members": return try rooms[name]!.members.map(describe)
    case "signToken":
      return try TokenSigner(secret: command.secret!).token(
        for: command.user!, subscribe: command.subscribe ?? [], publish: command.publish?.filters ?? [],
        manage: command.manage ?? [], isServer: command.server == true, expiresIn: .seconds(command.expiresIn ?? 600))
    case "signGrant":
      return try TokenSigner(secret: command.secret!).grant(
        for: command.user!, topic: command.topic!, canPublish: command.publish?.isGranted == true,
        expiresIn: .seconds(command.expiresIn ?? 3600))
    case "work": workers[name] = work(command, clients[command.client!]!)
    case "stopWork", "awaitWork":
      if command.op == "stopWork" { workers[name]!.cancel() }
      try await workers[name]!.value
    case "cancelTake":
      // Waits for an item, and gives up after `count` microseconds.
      let reader = Task { [subscription = subscriptions[name]!] in try await subscription.next() }
      try await Task.sleep(for: .microseconds(command.count!))
      reader.cancel()
      if case .failure(let error) = await reader.result { return error is CancellationError }
    default: fatalError("unknown command \(command.op!)")
    }
    return nil
  }

  static let jobSession = {
    let configuration = URLSessionConfiguration.ephemeral
    configuration.httpMaximumConnectionsPerHost = 100
    return URLSession(configuration: configuration)
  }()

  static func work(_ command: Command, _ client: TidingsClient) -> Task<Void, any Error> {
    var options = WorkerOptions(start: command.since == "latest" ? .latest : .earliest)
    if let count = command.concurrency { options.concurrency = count }
    if let count = command.attempts { options.attempts = count }
    if let seconds = command.ackWait { options.ackWait = .seconds(seconds) }
    if let seconds = command.retryDelay { options.retryDelay = .seconds(seconds) }
    options.timeLimit = command.timeLimit.map { .seconds($0) }
    return Task { [options, jobSession] in
      try await client.work(group: command.group!, filter: command.filter!, options: options) { job in
        let message = job.message
        var request = URLRequest(url: URL(string: command.url!)!)
        request.httpMethod = "POST"
        request.httpBody = try JSONSerialization.data(withJSONObject: [
          "topic": message.topic, "position": message.position, "attempt": job.attempt, "text": message.text,
        ])
        let (body, response) = try await Task { [request] in try await jobSession.data(for: request) }.value
        switch (response as! HTTPURLResponse).statusCode {
        case 200: if body == Data("hang".utf8) { try await Task.sleep(for: .seconds(3600)) }
        case 422: throw DeadLetter(String(decoding: body, as: UTF8.self))
        default: throw JobError(answer: String(decoding: body, as: UTF8.self))
        }
      }
    }
  }

  static func options(_ command: Command) -> PublishOptions {
    PublishOptions(
      type: command.type, key: command.key, timeToLive: command.ttl.map { .seconds($0) },
      retain: command.retain ?? false, ifMatch: command.ifMatch, close: command.close ?? false,
      isStored: command.stored ?? true, properties: command.properties ?? [:], responseTopic: command.responseTopic,
      correlationData: command.correlation.map(bytes))
  }

  static func text(_ command: Command) -> String? {
    command.text ?? command.size.map { String(repeating: "x", count: $0) }
  }

  static func publish(_ command: Command, _ client: TidingsClient) async throws -> PublishReceipt {
    let (topic, options) = (command.topic!, options(command))
    if let text = text(command) { return try await client.publish(topic, text: text, options: options) }
    guard let hex = command.hex else { return try await client.publish(topic, json: command.json, options: options) }
    return try await client.publish(topic, data: bytes(hex), options: options)
  }

  static func enqueue(_ command: Command, _ client: TidingsClient) -> PublishHandle {
    let (topic, options) = (command.topic!, options(command))
    if let text = text(command) { return client.enqueue(topic, text: text, options: options) }
    guard let hex = command.hex else { return client.enqueue(topic, json: command.json, options: options) }
    return client.enqueue(topic, data: bytes(hex), options: options)
  }

  static func set(_ command: Command, _ client: TidingsClient) async throws -> PublishReceipt {
    let (topic, options) = (command.topic!, options(command))
    if let text = text(command) { return try await client.set(topic, text: text, options: options) }
    guard let hex = command.hex else { return try await client.set(topic, json: command.json, options: options) }
    return try await client.set(topic, data: bytes(hex), options: options)
  }

  static func copy(_ state: TidingsState, to name: String) async throws {
    var values: [String: Message] = [:]
    do {
      for try await update in state {
        values.merge(update.changed) { $1 }
        for topic in update.removed { values[topic] = nil }
        copies[name] = .success(values)
      }
    } catch let error as TidingsError {
      copies[name] = .failure(error)
    }
  }

  static func describe(value: Message, asJson: Bool) -> Any {
    do {
      return asJson ? try value.decode([String: Int].self) : value.text
    } catch {
      return describe(error as! TidingsError)["kind"]!!
    }
  }

  static func describe(_ member: Member) throws -> [String: Any?] {
    ["id": member.id, "data": try member.decode([String: String].self)]
  }

  static func describe(_ receipt: PublishReceipt) -> [String: Any] {
    ["duplicate": receipt.isDuplicate, "dropped": receipt.isDropped, "position": receipt.position]
  }

  static func describe(_ error: TidingsError) -> [String: String?] {
    let kind = error.kind.rawValue.prefix(1).uppercased() + error.kind.rawValue.dropFirst() + "Error"
    return ["kind": kind, "message": error.description, "outcome": error.outcome.rawValue, "key": error.key]
  }

  static func bytes(_ hex: String) -> Data {
    let digits = Array(hex)
    return Data(stride(from: 0, to: digits.count, by: 2).map { UInt8(String(digits[$0...$0 + 1]), radix: 16)! })
  }

  static func describe(_ item: Item) throws -> [String: Any?] {
    switch item {
    case .gap(let gap): return ["gap": gap.reason, "topics": gap.topics, "cursor": gap.cursor]
    case .message(let message):
      var fields: [String: Any?] = [
        "topic": message.topic, "type": message.type, "sender": message.sender, "cursor": message.cursor,
      ]
      if !message.properties.isEmpty {
        fields["properties"] = message.properties
        fields["responseTopic"] = message.responseTopic
        fields["correlation"] = message.correlationData?.map { String(format: "%02x", $0) }.joined()
      }
      switch message.contentType {
      case "application/json": fields["json"] = try message.decode([String: [Int?]].self)
      case "application/octet-stream": fields["hex"] = message.data.map { String(format: "%02x", $0) }.joined()
      default: fields["text"] = message.text
      }
      return fields
    }
  }
}
