import Foundation

/// Keeps the grants of single topics until they are about to expire or a node refuses them. Topics that are needed
/// together share one call of the application's function. A grant is empty if the application has none for the topic.
actor GrantCache {
  /// With this many grants, the client forgets them all, and asks again for those that it needs.
  static let maximumGrants = 100_000
  /// In one call of the function. Web frameworks accept bodies of about 100 kB.
  static let maximumTopics = 500
  /// How long a call waits for the topics of other tasks, such as the rows of a list that appear together.
  static let collectingTime = Duration.milliseconds(10)

  /// The bytes of a topic, because different topics can be equal as strings.
  private typealias Key = Data
  private typealias Results = AsyncThrowingStream<[Key: String], any Error>

  private struct Call {
    var topics: Set<String> = []
    var waiters: [Results.Continuation] = []
    var hasStarted = false
  }

  private let function: TidingsClient.Grants
  private var known: [Key: (grant: String, renewAt: Date)] = [:]
  private var calls: [Int: Call] = [:]
  private var callOfTopic: [Key: Int] = [:]
  private var newestCall = 0

  init(_ function: @escaping TidingsClient.Grants) {
    self.function = function
  }

  /// Returns the grant of each topic. Requests that wait for the same call can each be cancelled alone.
  func get(_ topics: [String]) async throws -> [String] {
    var found: [Key: String] = [:]
    var needed: Set<Int> = []
    for topic in topics {
      let key = Key(topic.utf8)
      if let entry = known[key], Date() < entry.renewAt {
        found[key] = entry.grant
      } else {
        needed.insert(callOfTopic[key] ?? enqueue(topic))
      }
    }
    let answers = needed.map { number in Results { calls[number]?.waiters.append($0) } }
    for answer in answers {
      for try await grants in answer { found.merge(grants) { $1 } }
    }
    try Task.checkCancellation()
    return topics.map { found[Key($0.utf8)] ?? "" }
  }

  /// Makes the next `get` call the function, except for the grants that another request has replaced already.
  func discard(_ refused: [String], of topics: [String]) {
    for (grant, topic) in zip(refused, topics) where known[Key(topic.utf8)]?.grant == grant {
      known[Key(topic.utf8)] = nil
    }
  }

  private func enqueue(_ topic: String) -> Int {
    // The function's dictionary cannot have two topics that are equal as strings.
    let hasRoom = calls[newestCall].map {
      !$0.hasStarted && $0.topics.count < GrantCache.maximumTopics && !$0.topics.contains(topic)
    }
    if hasRoom != true {
      newestCall += 1
      Task { [newestCall] in await run(newestCall) }
    }
    calls[newestCall, default: Call()].topics.insert(topic)
    callOfTopic[Key(topic.utf8)] = newestCall
    return newestCall
  }

  private func run(_ number: Int) async {
    do {
      try await Task.sleep(for: GrantCache.collectingTime)
      calls[number]?.hasStarted = true
      guard let topics = calls[number]?.topics else { return }
      let answer = try await Callbacks.call("grants") { [function] in try await function(topics.sorted()) }
      if known.count >= GrantCache.maximumGrants { known = [:] }
      var grants: [Key: String] = [:]
      for topic in topics {
        let grant = answer[topic]?.trimmingCharacters(in: .whitespacesAndNewlines) ?? ""
        grants[Key(topic.utf8)] = grant
        known[Key(topic.utf8)] = (grant, Claims(of: grant).renewalTime)
      }
      finish(number, .success(grants))
    } catch {
      finish(number, .failure(error))
    }
  }

  private func finish(_ number: Int, _ result: Result<[Key: String], any Error>) {
    guard let call = calls.removeValue(forKey: number) else { return }
    for topic in call.topics { callOfTopic[Key(topic.utf8)] = nil }
    for waiter in call.waiters {
      waiter.yield(with: result)
      waiter.finish()
    }
  }
}
