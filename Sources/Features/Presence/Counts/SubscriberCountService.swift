public import Core
public import EdgeKit
internal import Security
public import ShardAPI

/// Gets the counts for published messages. Those of different shards come in any order.
public protocol CountReceiver: AnyObject {
  func counted(_ number: UInt32, _ result: Result<Int, ShardError>, _ client: Client)
}

/// How many distinct names have subscribers in the whole cluster.
public struct SubscriptionTotals {
  public var channels = 0
  public var shardChannels = 0
  public var patterns = 0
}

/// Counts the subscriptions of one event loop to channels and patterns, and asks for the counts of the whole cluster.
///
/// No result comes before the call that asks for it has returned, and none comes for a client that has gone.
public final class SubscriberCountService {
  /// With an error, the leaders could not be reached. The changes still apply, and are reported later.
  public typealias Confirmation = (ShardError?) -> Void

  private struct Asker {
    let client: SlotKey
    let number: UInt32
    let receiver: any CountReceiver
    /// The index of its question in the request.
    let question: Int
  }

  private final class ShardState {
    let id: ShardID
    var isScheduled = false
    /// The questions of this turn. A publisher often repeats its topic, which then needs no further question.
    var questions = ByteBuffer()
    var questionCount = 0
    var awaitsCommit = false
    var lastQuestion = (topic: 0..<0, withPatterns: false)
    var askers: [Asker] = []
    var unanswered = Queue<(number: UInt32, questions: CountQuestions, askers: [Asker])>()

    init(_ id: ShardID) { self.id = id }

    /// Moves the questions of this turn to `unanswered`.
    func finishRequest(_ number: UInt32) -> CountQuestions {
      let request = CountQuestions(
        packed: Bytes(copying: questions.bytes), awaitsCommit: exchange(&awaitsCommit, with: false))
      let waiting = exchange(&askers, with: [])
      // The next turn probably has as many.
      askers.reserveCapacity(min(waiting.count, PresenceLimits.messageEntries))
      unanswered.append((number, request, waiting))
      questions.removeAll()
      questionCount = 0
      return request
    }
  }

  private unowned(unsafe) let edge: EdgeContext
  private let reporter: HoldingReporter
  private let listings: Listings
  private var shards: [ShardState]
  private var scheduled: [ShardState] = []
  /// Results that needed no request.
  private var results: [() -> Void] = []
  /// A pattern counts towards the quota of its first subscriber.
  private var patterns: [Bytes: (owner: Owner, count: Int)] = [:]
  private var patternQuota = Quota(count: PresenceLimits.patterns, bytes: PresenceLimits.patternCost)

  init(_ registry: Registry, _ reporter: HoldingReporter, _ listings: Listings) {
    edge = registry.edge
    self.reporter = reporter
    self.listings = listings
    shards = edge.shardMap.all.map(ShardState.init)
    registry.shardSplit.append(split)
    registry.requests.append(Registry.Batch(isDue: { [self] in !scheduled.isEmpty || !results.isEmpty }, flush: flush))
  }

  private func state(of shard: ShardID) -> ShardState { shards[shard.index] }

  // MARK: Subscriptions

  /// Counts one more subscription. The service keeps nothing for the client, so its protocol must
  /// `remove` each one.
  public func add(_ subscription: CountedSubscription, _ client: Client) throws(Problem) {
    try client.requireAccess(to: [subscription.filter])
    if case .pattern(let glob, _) = subscription {
      if patterns[glob.text] == nil {
        guard patternQuota.allows(glob.amount, for: client.account.connectionOwner) else {
          throw Problem(
            .tooManyRequests,
            "This node has no room for the pattern. Use fewer patterns, or less text between two stars.")
        }
        patternQuota.add(glob.amount, for: client.account.connectionOwner)
      }
      patterns[glob.text, default: (client.account.connectionOwner, 0)].count += 1
    }
    var holding = subscription.holding
    holding.owner = client.account.connectionOwner
    reporter.change(holding, by: 1)
  }

  public func remove(_ subscription: CountedSubscription) {
    if case .pattern(let glob, _) = subscription, let (owner, count) = patterns[glob.text] {
      patterns[glob.text] = count > 1 ? (owner, count - 1) : nil
      if count == 1 { patternQuota.remove(glob.amount, for: owner) }
    }
    reporter.change(subscription.holding, by: -1)
  }

  /// Calls `then` once, when the counts of every node include all changes of these subscriptions so far.
  public func confirm(_ subscriptions: [CountedSubscription], _ client: Client, then: @escaping Confirmation) {
    func shards(in map: ShardMap) -> [ShardID] {
      var found: Set<ShardID> = []
      for subscription in subscriptions {
        guard case .channel(let topic) = subscription else { return map.all }
        found.insert(map.shard(of: topic.bytes))
      }
      return found.sorted()
    }
    let confirmed: Confirmation = { if !client.isClosed { then($0) } }
    if !reporter.awaitConfirmation(from: shards, then: confirmed) { results.append { confirmed(nil) } }
  }

  // MARK: Counts

  /// Counts the subscriptions to a topic's channel and to the patterns that match it. It checks no permission, so call it
  /// only for an accepted message.
  ///
  /// The questions of a turn are one request for each shard, which leaves together with the messages.
  public func countReceivers(
    ofPublished topic: UnsafeRawBufferPointer, isStored: Bool, number: UInt32, for receiver: any CountReceiver,
    _ client: Client
  ) {
    ask(topic, withPatterns: true, awaitsCommit: isStored, number: number, receiver, client.key)
  }

  /// Returns a count for each topic. It is 0 for a topic that the client may neither publish nor subscribe to.
  public func count(
    _ topics: [Topic], withPatterns: Bool, _ client: Client, then: @escaping (Result<[Int], Problem>) -> Void
  ) {
    let collector = CountCollector(topics, then: then)
    for (index, topic) in topics.enumerated() where client.mayCount(topic) {
      collector.remaining += 1
      topic.bytes.withUnsafeBytes { ask($0, withPatterns: withPatterns, number: UInt32(index), collector, client.key) }
    }
    if collector.remaining == 0 { results.append { if !client.isClosed { collector.finish(client) } } }
  }

  private func ask(
    _ topic: UnsafeRawBufferPointer, withPatterns: Bool, awaitsCommit: Bool = false, number: UInt32,
    _ receiver: any CountReceiver, _ client: SlotKey
  ) {
    let shard = state(of: edge.shardMap.shard(of: topic))
    let last = shard.lastQuestion
    let isRepeated =
      shard.questionCount > 0 && last.withPatterns == withPatterns
      && shard.questions.withUnsafeBytes { topic.isEqual(to: $0.slice(last.topic)) }
    if !isRepeated {
      if shard.questionCount == PresenceLimits.messageEntries || shard.questions.count >= PresenceLimits.messageBytes {
        sendQuestions(to: shard)
      }
      CountQuestions.append(topic, withPatterns: withPatterns, to: &shard.questions)
      shard.lastQuestion = (shard.questions.count - topic.count..<shard.questions.count, withPatterns)
      shard.questionCount += 1
      schedule(shard)
    }
    if awaitsCommit { shard.awaitsCommit = true }
    shard.askers.append(Asker(client: client, number: number, receiver: receiver, question: shard.questionCount - 1))
  }

  // MARK: Listings

  /// Returns the names of the channels that have subscribers, as far as the client may subscribe to them.
  public func listChannels(
    sharded: Bool, matching glob: Glob?, _ client: Client, then: @escaping (Result<[Bytes], Problem>) -> Void
  ) {
    func name(of summary: HoldingSummary) -> Bytes? {
      guard client.allows(.subscribe, summary.topic.bytes) else { return nil }
      return ChannelName.withName(of: summary.topic.bytes.bytes, sharded: sharded) { Bytes(copying: $0) }
    }
    let listing = Listing(kind: sharded ? .shardChannel : .channel, glob: glob)
    listings.list(listing, client, convert: name, limit: Self.limitOfListing, then: then)
  }

  private static func limitOfListing(count: Int, bytes: Int) throws(Problem) {
    guard count > PresenceLimits.listedNames || bytes > PresenceLimits.listedBytes else { return }
    let limit = "\(PresenceLimits.listedNames) names and \(ByteSize.text(PresenceLimits.listedBytes))"
    throw Problem(.contentTooLarge, "A listing can have at most \(limit). Use a pattern that matches fewer channels.")
  }

  /// Returns the number of distinct patterns that have subscribers, as far as the client may subscribe to them.
  public func countPatterns(_ client: Client, then: @escaping (Result<Int, Problem>) -> Void) {
    let visible = { (pattern: HoldingSummary) in client.allows(.subscribe, pattern.row.value) ? true : nil }
    listings.list(Listing(kind: .pattern), client, convert: visible, limit: Self.limitOfListing) {
      then($0.map(\.count))
    }
  }

  /// It takes each leader one step. There is no result if a shard does not answer, or if the client may not subscribe
  /// to every channel.
  public func countTotals(_ client: Client, then: @escaping (SubscriptionTotals?) -> Void) {
    guard client.allows(.subscribe, Bytes("#")) else { return results.append { if !client.isClosed { then(nil) } } }
    client.gather(from: \.all) { _ in
      .presence(.totals)
    } then: { (result: Result<[PresenceAnswer], Problem>) in
      guard case .success(let answers) = result else { return then(nil) }
      var totals = SubscriptionTotals()
      for answer in answers {
        guard case .counts(let counts) = answer, counts.count == 3 else { return then(nil) }
        totals.channels += counts[0]
        totals.shardChannels += counts[1]
        // Every shard has all of them.
        totals.patterns = counts[2]
      }
      then(totals)
    }
  }

  // MARK: Requests and replies

  private func schedule(_ shard: ShardState) {
    guard !shard.isScheduled else { return }
    shard.isScheduled = true
    scheduled.append(shard)
  }

  private func flush() {
    if !results.isEmpty { for result in exchange(&results, with: []) { result() } }
    while let shard = scheduled.popLast() {
      shard.isScheduled = false
      if shard.questionCount > 0 { sendQuestions(to: shard) }
    }
  }

  private func sendQuestions(to shard: ShardState) {
    let ticket = edge.makePresenceTicket()
    let questions = shard.finishRequest(ticket.number)
    edge.ask(shard.id, ticket, .presence(.question(.count(questions)), .afterUnstored), paidBy: .node)
  }

  /// Asks the parent's open questions again, each at the shard of its topic. Nothing waits for the old requests then.
  private func split(_ parent: ShardID, _ child: ShardID) {
    shards.append(ShardState(child))
    let shard = state(of: parent)
    _ = shard.finishRequest(edge.requestNumbers.next())
    var open = exchange(&shard.unanswered, with: Queue())
    while !open.isEmpty {
      let (_, request, askers) = open.removeFirst()
      var questions: [(topic: Bytes, withPatterns: Bool)] = []
      var position = 0
      while let next = request.read(at: &position, { (Bytes(copying: $0), $1) }) { questions.append(next) }
      for asker in askers {
        let (topic, withPatterns) = questions[asker.question]
        topic.withUnsafeBytes {
          ask(
            $0, withPatterns: withPatterns, awaitsCommit: request.awaitsCommit, number: asker.number, asker.receiver,
            asker.client)
        }
      }
    }
  }

  /// Returns false if it is not the answer to questions.
  func receive(_ answer: FeatureAnswer<PresenceAnswer>) -> Bool {
    let shard = state(of: answer.shard)
    guard let index = shard.unanswered.index(ofRequest: answer.ticket.number, { $0.number }) else { return false }
    deliver(answer.result, to: shard.unanswered.remove(at: index).askers)
    return true
  }

  private func deliver(_ result: Result<PresenceAnswer, ShardError>, to askers: [Asker]) {
    var counts = [Int]()
    var failure = ShardError.unknownOutcome
    if case .success(.counts(let found)) = result {
      counts = found
    } else if case .failure(let error) = result {
      failure = error
    }
    var index = 0
    while index < askers.count {
      let key = askers[index].client
      let client = edge.client(key)
      // The questions of one client usually follow each other.
      while index < askers.count, askers[index].client == key {
        let asker = askers[index]
        index += 1
        guard let client, !client.isClosed else { continue }
        asker.receiver.counted(
          asker.number, asker.question < counts.count ? .success(counts[asker.question]) : .failure(failure),
          client)
      }
    }
  }
}

/// Collects the counts of several topics for one client.
private final class CountCollector: CountReceiver {
  private let topics: [Topic]
  private let then: (Result<[Int], Problem>) -> Void
  private var counts: [Int]
  private var failure: ShardError?
  var remaining = 0

  init(_ topics: [Topic], then: @escaping (Result<[Int], Problem>) -> Void) {
    self.topics = topics
    self.then = then
    counts = topics.map { _ in 0 }
  }

  func counted(_ number: UInt32, _ result: Result<Int, ShardError>, _ client: Client) {
    switch result {
    case .success(let count): counts[Int(number)] = count
    case .failure(let error): failure = error
    }
    remaining -= 1
    if remaining == 0 { finish(client) }
  }

  func finish(_ client: Client) {
    if let failure { return then(.failure(Problem(counting: failure))) }
    // The rules may have changed meanwhile.
    then(.success(zip(topics, counts).map { client.mayCount($0) ? $1 : 0 }))
  }
}

extension Glob {
  fileprivate var amount: Quota.Amount { Quota.Amount(count: 1, bytes: cost > PresenceLimits.cheapPattern ? cost : 0) }
}

extension ClientCommands {
  /// A publisher learns the count of a topic with each message, so that permission is enough.
  public func mayCount(_ topic: Topic) -> Bool { allows(.subscribe, topic.bytes) || allows(.publish, topic.bytes) }
}
