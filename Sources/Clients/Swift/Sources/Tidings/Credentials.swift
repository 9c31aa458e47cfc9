import Foundation

/// A token or a grant. Its text is empty if the application has none.
final class Credential: Sendable {
  let text: String
  let claims: Claims
  private let expiresAt: Date
  private let renewAt: Locked<Date>

  init(_ source: String?) {
    text = source?.trimmingCharacters(in: .whitespacesAndNewlines) ?? ""
    claims = Claims(of: text)
    expiresAt = claims.expiryTime
    renewAt = Locked(claims.renewalTime)
  }

  /// Whether a new request may still use this credential.
  var isFresh: Bool { renewAt.withLock { Date() < $0 } }

  /// Whether a node would refuse this credential for its age.
  var isExpired: Bool { expiresAt <= Date() }

  /// Makes the next request ask the application again.
  func discard() { renewAt.withLock { $0 = .distantPast } }
}

/// What one request signs in with.
struct Proof: Sendable {
  let token: Credential
  var grants: [Credential] = []

  /// Makes the next request ask the application again.
  func discard() { for each in grants + [token] { each.discard() } }
}

/// Keeps the results of the application's functions `token` and `grants` until they are about to expire or a node
/// refuses them. Requests that need the same token or grant share one call.
actor Credentials {
  /// With this many grants, the client forgets them all, and asks again for those that it needs.
  static let maximumGrants = 100_000
  /// In one call of the function. Web frameworks accept bodies of about 100 kB.
  static let maximumTopics = 500
  /// How long a call waits for the topics of other tasks, such as the rows of a list that appear together.
  static let collectingTime = Duration.milliseconds(10)
  /// The topics of a failed call are spread over this many calls the next time. So a topic that makes the function
  /// throw or hang is soon alone.
  static let callsAfterFailure = 8

  /// Topics whose grants arrive, or fail, together. A topic that needs no grant is missing from the result.
  struct Group: Sendable {
    var topics: [Topic]
    let grants: Promise<[Topic: Credential]>
  }

  private final class Call {
    var topics: Set<String> = []
    let grants = Promise<[Topic: Credential]>()

    /// The function's dictionary cannot have two topics that are equal as strings.
    func hasRoom(for topic: Topic) -> Bool { topics.count < maximumTopics && !topics.contains(topic.text) }
  }

  private let fetchToken: (@Sendable () async throws -> String?)?
  private let fetchGrants: TidingsClient.Grants?
  private var tokenCall: Promise<Credential>?
  private var known: [Topic: Credential] = [:]
  private var callOfTopic: [Topic: Call] = [:]
  private var collecting: Call?
  /// The topics whose last call failed.
  private var suspects: Set<Topic> = []

  init(token: (@Sendable () async throws -> String?)?, grants: TidingsClient.Grants?) {
    fetchToken = token
    fetchGrants = grants
  }

  /// Whether there is a function to ask again after a refusal.
  nonisolated var canRenew: Bool { fetchToken != nil || fetchGrants != nil }

  /// Returns the token, and the grants for the filters that it does not allow to read.
  func get(_ filters: [Topic]) async throws -> Proof {
    let (token, groups) = try await ask(filters, toPublish: false)
    var proof = Proof(token: token)
    for group in groups {
      let grants = try await group.grants.value
      proof.grants += group.topics.compactMap { grants[$0] }
    }
    return proof
  }

  /// Returns the token without waiting for the grants, so that a caller can go on with the filters of one group while
  /// another group hangs.
  func ask(_ filters: [Topic], toPublish: Bool) async throws -> (token: Credential, groups: [Group]) {
    let token = try await token()
    var (complete, missing) = ([Topic](), [Topic]())
    var found: [Topic: Credential] = [:]
    for topic in filters {
      if fetchGrants == nil || !token.claims.needsGrant(topic, toPublish: toPublish) {
        complete.append(topic)
      } else if let grant = known[topic], grant.isFresh {
        complete.append(topic)
        found[topic] = grant
      } else {
        missing.append(topic)
      }
    }
    startCalls(for: missing.filter { callOfTopic[$0] == nil })
    var groups: [ObjectIdentifier: Group] = [:]
    for topic in missing {
      guard let call = callOfTopic[topic] else { preconditionFailure("Each missing grant has a call.") }
      groups[ObjectIdentifier(call), default: Group(topics: [], grants: call.grants)].topics.append(topic)
    }
    return (token, (complete.isEmpty ? [] : [Group(topics: complete, grants: Promise(found))]) + groups.values)
  }

  func token() async throws -> Credential {
    if let tokenCall {
      switch tokenCall.result {
      case nil: return try await tokenCall.value
      case .success(let token) where token.isFresh: return token
      default: break
      }
    }
    let call = Promise<Credential>()
    tokenCall = call
    Task { [fetchToken] in
      do {
        call.resolve(.success(Credential(try await Callbacks.signIn("token") { try await fetchToken?() })))
      } catch {
        call.resolve(.failure(error))
      }
    }
    return try await call.value
  }

  private func startCalls(for topics: [Topic]) {
    var spread = [Call?](repeating: nil, count: Self.callsAfterFailure)
    for (index, topic) in topics.filter(suspects.contains).shuffled().enumerated() {
      spread[index % spread.count] = add(topic, to: spread[index % spread.count])
    }
    for topic in topics where !suspects.contains(topic) { collecting = add(topic, to: collecting) }
  }

  /// Returns the call that has the topic. It is a new one if `preferred` has no room.
  private func add(_ topic: Topic, to preferred: Call?) -> Call {
    let call = preferred.flatMap { $0.hasRoom(for: topic) ? $0 : nil } ?? Call()
    if call !== preferred { Task { await run(call) } }
    call.topics.insert(topic.text)
    callOfTopic[topic] = call
    return call
  }

  private func run(_ call: Call) async {
    defer { for topic in call.topics { callOfTopic[Topic(topic)] = nil } }
    do {
      try await Task.sleep(for: Self.collectingTime)
      if collecting === call { collecting = nil }
      let topics = call.topics.sorted()
      let answer = try await Callbacks.signIn("grants") { [fetchGrants] in try await fetchGrants?(topics) }
      let grants = Dictionary(uniqueKeysWithValues: topics.map { (Topic($0), Credential(answer?[$0])) })
      if known.count >= Self.maximumGrants { known = [:] }
      known.merge(grants) { $1 }
      suspects.subtract(grants.keys)
      call.grants.resolve(.success(grants))
    } catch {
      if suspects.count >= Self.maximumGrants { suspects = [] }
      suspects.formUnion(call.topics.map(Topic.init))
      call.grants.resolve(.failure(error))
    }
  }
}
