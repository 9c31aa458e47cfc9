public import Core
public import EdgeKit
internal import Security
public import ShardAPI

public struct SubscriberCountPlugin: Plugin {
  public init() {}

  public func install(in registry: Registry) {
    let service = registry.add(SubscriberCountService(registry))
    registry.receive[SubscriberCountService.ticketOwner] = service.receive
    registry.shardSplit.append(service.split)
    registry.requests.append(Registry.Batch(isDue: { service.isDue }, flush: service.flush))
  }
}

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

/// Reports the subscriptions of one event loop to the leaders of the shards, and asks them for the counts of the whole
/// cluster.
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
      askers.reserveCapacity(min(waiting.count, CountLimits.messageNames))
      unanswered.append((number, request, waiting))
      questions.removeAll()
      questionCount = 0
      return request
    }
  }

  fileprivate static let ticketOwner = Ticket.Owner.feature(.subscriberCounts)

  private unowned(unsafe) let edge: EdgeContext
  private let reporters: Reporters<CountedSubscription>
  private var shards: [ShardState]
  private var scheduled: [ShardState] = []
  /// Results that needed no request.
  private var results: [() -> Void] = []
  /// A pattern counts towards the quota of its first subscriber.
  private var patterns: [Bytes: (owner: Owner, count: Int)] = [:]
  private var patternQuota = Quota(count: CountLimits.patterns, bytes: CountLimits.patternCost)
  /// A listing is cheap to ask for, and can take much memory here and much time at the leaders. So each user has one in
  /// progress, and the others wait.
  private var waitingListings: [Owner: [NameCollector]] = [:]
  /// The listings in progress, by the number of their request.
  private var listings: [UInt32: NameCollector] = [:]

  init(_ registry: Registry) {
    edge = registry.edge
    shards = edge.shardMap.all.map(ShardState.init)
    reporters = Reporters(in: registry, operation: CountOperation.report)
  }

  private func state(of shard: ShardID) -> ShardState { shards[shard.index] }

  /// A pattern can match the channels of every shard.
  private func shards(of subscription: CountedSubscription) -> [ShardID] {
    if case .channel(let topic) = subscription { [edge.shard(of: topic.bytes)] } else { shards.map(\.id) }
  }

  // MARK: Subscriptions

  /// Counts one more subscription, or returns why not. The service keeps nothing for the client, so its protocol must
  /// `remove` each one.
  public func add(_ subscription: CountedSubscription, _ client: Client) -> Problem? {
    if let problem = client.refusal(of: [subscription.filter]) { return problem }
    if case .pattern(let glob, _) = subscription {
      if patterns[glob.text] == nil {
        guard patternQuota.allows(glob.amount, for: client.owner) else {
          return Problem(
            .tooManyRequests,
            "This node has no room for the pattern. Use fewer patterns, or less text between two stars.")
        }
        patternQuota.add(glob.amount, for: client.owner)
      }
      patterns[glob.text, default: (client.owner, 0)].count += 1
    }
    change(subscription, by: 1)
    return nil
  }

  public func remove(_ subscription: CountedSubscription) {
    if case .pattern(let glob, _) = subscription, let (owner, count) = patterns[glob.text] {
      patterns[glob.text] = count > 1 ? (owner, count - 1) : nil
      if count == 1 { patternQuota.remove(glob.amount, for: owner) }
    }
    change(subscription, by: -1)
  }

  private func change(_ subscription: CountedSubscription, by difference: Int) {
    for shard in shards(of: subscription) { reporters[shard].change(subscription, by: difference) }
  }

  /// Calls `then` once, when the counts of every node include all changes of these subscriptions so far.
  public func confirm(_ subscriptions: [CountedSubscription], _ client: Client, then: @escaping Confirmation) {
    var remaining = 1
    var failure = ShardError?.none
    var seen = Set<ShardID>()
    let confirmed: Confirmation = { error in
      remaining -= 1
      failure = failure ?? error
      if remaining == 0, !client.isClosed { then(failure) }
    }
    for subscription in subscriptions where seen.count < edge.shardMap.count {
      for shard in shards(of: subscription)
      where seen.insert(shard).inserted && reporters.awaitConfirmation(from: shard, then: confirmed) { remaining += 1 }
    }
    if remaining > 1 { remaining -= 1 } else { results.append { confirmed(nil) } }
  }

  // MARK: Counts

  /// Counts the subscriptions to a topic's channel and to the patterns that match it. It checks no grant, so call it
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
      && shard.questions.withUnsafeBytes { topic.isEqual(to: UnsafeRawBufferPointer(rebasing: $0[last.topic])) }
    if !isRepeated {
      if shard.questionCount == CountLimits.messageNames || shard.questions.count >= CountLimits.messageBytes {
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
    let listing = CountListing(subject: sharded ? .shardChannels : .channels, glob: glob)
    enqueue(NameCollector(listing, client, then: then))
  }

  /// Returns the number of distinct patterns that have subscribers, as far as the client may subscribe to them.
  public func countPatterns(_ client: Client, then: @escaping (Result<Int, Problem>) -> Void) {
    enqueue(NameCollector(CountListing(subject: .patterns), client) { then($0.map(\.count)) })
  }

  /// It takes each leader one step. There is no result if a shard does not answer, or if the client may not subscribe
  /// to every channel.
  public func countTotals(_ client: Client, then: @escaping (SubscriptionTotals?) -> Void) {
    guard client.allows(.subscribe, Bytes("#")) else { return results.append { if !client.isClosed { then(nil) } } }
    edge.gather(from: \.all) { (shard, reply: @escaping (Result<CountAnswer, ShardError>) -> Void) in
      client.ask(shard, .feature(FeatureRequest(CountOperation.totals, .repeated)), then: reply)
    } then: { results in
      var totals = SubscriptionTotals()
      for (_, result) in results {
        guard case .success(.counts(let counts)) = result, counts.count == 3 else { return then(nil) }
        totals.channels += Int(counts[0])
        totals.shardChannels += Int(counts[1])
        // Every shard has all of them.
        totals.patterns = Int(counts[2])
      }
      then(totals)
    }
  }

  private func enqueue(_ listing: NameCollector) {
    guard var waiting = waitingListings.removeValue(forKey: listing.owner) else {
      waitingListings[listing.owner] = []
      return askForPage(of: listing)
    }
    // Clients that have gone must not make the list grow.
    if waiting.count == waiting.capacity { waiting.removeAll { $0.client.isClosed } }
    waiting.append(listing)
    waitingListings[listing.owner] = waiting
  }

  private func askForPage(of listing: NameCollector) {
    let number = edge.requestNumbers.next()
    let request = FeatureRequest(CountOperation.list(listing.next.page), .repeated)
    listings[number] = listing
    edge.ask(ShardID(listing.next.shard), Ticket(Self.ticketOwner, number), .feature(request), paidBy: .node)
  }

  private func handle(_ result: Result<CountAnswer, ShardError>, for listing: NameCollector) {
    if result.refusal == .split {
      listing.restartShard()
      return askForPage(of: listing)
    }
    guard case .success(.page(let found, let next)) = result else {
      let error = if case .failure(let error) = result { error } else { ShardError.unknownOutcome }
      // The others would each wait for the same error.
      for each in [listing] + (waitingListings.removeValue(forKey: listing.owner) ?? []) { each.fail(error) }
      return
    }
    if listing.add(found, next: next) { return askForPage(of: listing) }
    guard var waiting = waitingListings.removeValue(forKey: listing.owner), !waiting.isEmpty else { return }
    let first = waiting.removeFirst()
    waitingListings[listing.owner] = waiting
    askForPage(of: first)
  }

  // MARK: Requests and replies

  fileprivate var isDue: Bool { !scheduled.isEmpty || !results.isEmpty }

  private func schedule(_ shard: ShardState) {
    guard !shard.isScheduled else { return }
    shard.isScheduled = true
    scheduled.append(shard)
  }

  fileprivate func flush() {
    if !results.isEmpty { for result in exchange(&results, with: []) { result() } }
    while let shard = scheduled.popLast() {
      shard.isScheduled = false
      if shard.questionCount > 0 { sendQuestions(to: shard) }
    }
  }

  private func sendQuestions(to shard: ShardState) {
    let number = edge.requestNumbers.next()
    let questions = shard.finishRequest(number)
    edge.ask(
      shard.id, Ticket(Self.ticketOwner, number),
      .feature(FeatureRequest(CountOperation.count(questions), .afterUnstored)), paidBy: .node)
  }

  /// Asks the parent's open questions again, each at the shard of its topic. Nothing waits for the old requests then.
  fileprivate func split(_ parent: ShardID, _ child: ShardID) {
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

  fileprivate func receive(_ message: ShardReply) -> Bool {
    guard let answer = FeatureAnswer<CountAnswer>(message) else { return false }
    guard reporters.receive(answer) == nil else { return true }
    let shard = state(of: answer.shard)
    if let index = shard.unanswered.index(ofRequest: answer.ticket.number, { $0.number }) {
      deliver(answer.result, to: shard.unanswered.remove(at: index).askers)
    } else if let listing = listings.removeValue(forKey: answer.ticket.number) {
      handle(answer.result, for: listing)
    }
    return true
  }

  private func deliver(_ result: Result<CountAnswer, ShardError>, to askers: [Asker]) {
    var counts = [UInt32]()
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
          asker.number, asker.question < counts.count ? .success(Int(counts[asker.question])) : .failure(failure),
          client)
      }
    }
  }
}

extension Glob {
  fileprivate var amount: Quota.Amount { Quota.Amount(count: 1, bytes: cost > CountLimits.cheapPattern ? cost : 0) }
}

extension ClientCommands {
  /// A publisher learns the count of a topic with each message, so that grant is enough.
  public func mayCount(_ topic: Topic) -> Bool { allows(.subscribe, topic.bytes) || allows(.publish, topic.bytes) }
}
