internal import Core
internal import Presence
internal import EdgeKit
internal import ShardAPI

/// The commands with which clients set up and check their connections, and PUBSUB.
extension RedisSession {
  /// Returns false if the command needs another step.
  func run(_ command: RedisCommand, _ request: RedisRequest, _ client: Client) throws(RedisError) -> Bool {
    switch command {
    case .publish, .spublish: return publish(request, sharded: command == .spublish, client)
    case .subscribe, .psubscribe, .ssubscribe, .unsubscribe, .punsubscribe, .sunsubscribe:
      return changeSubscriptions(command, request, client)
    case .pubsub: return try pubsub(request, client)
    case .reset: return reset(client)
    case .hello: try hello(request, client)
    case .auth: try auth(request, client)
    case .grant: try grant(request, client)
    case .client: try runClientCommand(request, client)
    case .ping: try ping(request, client)
    case .echo: reply(client) { $0.append(string: request[1]) }
    case .info: info(request, client)
    case .cluster: throw RedisError("This instance has cluster support disabled")
    case .config:
      guard request.keyword(1) == "get" else { throw .unknownSubcommand(request) }
      guard request.count > 2 else { throw .argumentCount(of: "config|get") }
      reply(client) { $0.appendMap(of: 0, version) }
    case .select:
      // Channels do not belong to a database.
      guard Int(redisNumber: request[1]) != nil else { throw RedisError("value is not an integer or out of range") }
      reply(client) { $0.append("+OK\r\n") }
    case .quit:
      reply(client) { $0.append("+OK\r\n") }
      client.noteDisconnect(.clientLeft)
      client.closeWhenSent()
    }
    return true
  }

  func runUnknownCommand(_ request: RedisRequest, _ client: Client) throws(RedisError) -> Bool {
    switch request.keyword(0) {
    case "post", "host:":
      // A web page can make a browser send a request to this address. The lines of its body must not run as commands.
      redis.edge.counters.protocolErrors += 1
      client.recordRefusal(.invalid, "The client has sent an HTTP request to the address for Redis.")
      client.close()
    case "get" where request.count == 2 && request.text(1) == "__Booksleeve_TieBreak":
      // StackExchange.Redis reads this key to choose among masters.
      if version == .two, !subscriptions.isEmpty { throw .notWhileSubscribed("get") }
      reply(client) { $0.appendNull(version) }
    default: throw .unknownCommand(request)
    }
    return true
  }

  private func ping(_ request: RedisRequest, _ client: Client) throws(RedisError) {
    guard request.count <= 2 else { throw .argumentCount(of: "ping") }
    let isPush = version == .two && !subscriptions.isEmpty
    reply(client) { output in
      if isPush { output.append("*2\r\n$4\r\npong\r\n") }
      if request.count == 2 {
        output.append(string: request[1])
      } else if isPush {
        output.append(string: "")
      } else {
        output.append("+PONG\r\n")
      }
    }
  }

  private func reset(_ client: Client) -> Bool {
    guard subscriptions.isEmpty else {
      unsubscribeSilently()
      return false
    }
    version = .two
    name = nil
    replyMode = .on
    redis.edge.signIns.signOut(client)
    signIn = RedisSignIn()
    client.write { $0.append("+RESET\r\n") }
    return true
  }

  /// INFO. Every node reports itself as a standalone master that has loaded its data. The command never fails, because
  /// libraries send it when they connect.
  private func info(_ request: RedisRequest, _ client: Client) {
    let wanted = Set((1..<min(request.count, RedisLimits.namesPerStep)).map { request.keyword($0) })
    let wantsAll = wanted.isEmpty || !wanted.isDisjoint(with: ["all", "default", "everything"])
    let server =
      "redis_version:\(RedisService.version) redis_mode:standalone server_name:tidings tidings_version:\(redis.edge.settings.version)"
    let encode = { [version] (totals: SubscriptionTotals?, output: inout ByteBuffer) in
      let stats = totals.map {
        "pubsub_channels:\($0.channels) pubsub_patterns:\($0.patterns) pubsubshard_channels:\($0.shardChannels)"
      }
      let sections: [(title: String, fields: String)] = [
        ("Server", server), ("Persistence", "loading:0"), ("Stats", stats ?? ""),
        ("Replication", "role:master connected_slaves:0"),
        ("Cluster", "cluster_enabled:0"),
      ]
      let texts = sections.filter { wantsAll || wanted.contains($0.title.lowercased()) }.map { title, fields in
        "# \(title)\r\n" + fields.split(separator: " ").map { "\($0)\r\n" }.joined()
      }
      output.append(verbatim: texts.joined(separator: "\r\n"), version)
    }
    guard wantsAll || wanted.contains("stats") else { return reply(client) { encode(nil, &$0) } }
    let then = answer(client, encode)
    redis.counts.countTotals(client) { then(.success($0)) }
  }

  // MARK: CLIENT

  /// An empty name removes the name.
  static func clientName(_ text: RawSpan) throws(RedisError) -> Bytes? {
    guard text.allSatisfy({ $0 > 0x20 && $0 < 0x7f }) else {
      throw RedisError("Client names cannot contain spaces, newlines or special characters.")
    }
    guard text.byteCount <= RedisLimits.nameLength else {
      throw RedisError("Client names can have at most \(RedisLimits.nameLength) bytes.")
    }
    return text.isEmpty ? nil : Bytes(copying: text)
  }

  private func runClientCommand(_ request: RedisRequest, _ client: Client) throws(RedisError) {
    let subcommand = request.keyword(1)
    switch (subcommand, request.count - 2) {
    case ("id", 0): reply(client) { $0.append(integer: id) }
    case ("getname", 0): reply(client) { if let name { $0.append(string: name.text) } else { $0.appendNull(version) } }
    case ("setname", 1):
      name = try Self.clientName(request[2])
      reply(client) { $0.append("+OK\r\n") }
    case ("setinfo", 2), ("no-evict", 1), ("no-touch", 1): reply(client) { $0.append("+OK\r\n") }
    case ("info", 0), ("list", 0):
      // A client sees only itself.
      let counts =
        "sub=\(subscriptions.channels.count) psub=\(subscriptions.patterns.count) ssub=\(subscriptions.shardChannels.count)"
      reply(client) {
        $0.append(verbatim: "id=\(id) name=\(name?.text ?? "") db=0 \(counts) resp=\(version.rawValue)\n", version)
      }
    case ("reply", 1):
      switch request.keyword(2) {
      case "on":
        replyMode = .on
        client.write { $0.append("+OK\r\n") }
      case "off": replyMode = .off
      case "skip": if replyMode == .on { replyMode = .skip }
      default: throw .syntax
      }
    case ("id", _), ("getname", _), ("setname", _), ("setinfo", _), ("no-evict", _), ("no-touch", _), ("info", _),
      ("reply", _):
      throw .argumentCount(of: "client|\(subcommand)")
    case ("list", _): throw .syntax
    default: throw .unknownSubcommand(request)
    }
  }

  // MARK: PUBSUB

  private func pubsub(_ request: RedisRequest, _ client: Client) throws(RedisError) -> Bool {
    let subcommand = request.keyword(1)
    let isSharded = subcommand.hasPrefix("shard")
    switch subcommand {
    case "numsub", "shardnumsub": return try countSubscribers(request, sharded: isSharded, client)
    case "numpat":
      guard request.count == 2 else { throw .argumentCount(of: "pubsub|numpat") }
      redis.counts.countPatterns(client, then: answer(client) { count, output in output.append(integer: count) })
    case "channels", "shardchannels":
      guard request.count <= 3 else {
        throw RedisError("unknown subcommand or wrong number of arguments for '\(request.text(1))'. Try PUBSUB HELP.")
      }
      let glob = request.count == 3 ? try redis.prefix.glob(request[2]) : try redis.prefix.glob(Bytes("*").bytes)
      let then = answer(client) { [prefix = redis.prefix] (names: [Bytes], output) in
        output.appendHead("*", names.count)
        for name in names { output.append(string: prefix.channel(of: name.bytes)) }
      }
      redis.counts.listChannels(sharded: isSharded, matching: glob, client, then: then)
    default: throw .unknownSubcommand(request)
    }
    return true
  }

  /// Pauses the input, and returns the closure that replies and continues.
  private func answer<Value>(_ client: Client, _ encode: @escaping (Value, inout ByteBuffer) -> Void) -> (
    Result<Value, Problem>
  ) -> Void {
    pause = .answer
    return { [self] result in
      guard !hasEnded else { return }
      switch result {
      case .success(let value): reply(client) { encode(value, &$0) }
      case .failure(let problem): reply(client) { $0.append(error: RedisError(problem)) }
      }
      resume(client)
    }
  }

  /// Asks for some of the channels in each step. The reply is written in the last one, because messages must not come
  /// in the middle of it.
  private func countSubscribers(_ request: RedisRequest, sharded: Bool, _ client: Client) throws(RedisError) -> Bool {
    if exchange(&namesDone, with: 1) == 0 { subscriberCounts = .success([]) }
    var counts = try exchange(&subscriberCounts, with: .success([])).get()
    let first = 2 + counts.count
    guard first < request.count else {
      reply(client) { output in
        output.appendHead("*", 2 * counts.count)
        for (index, count) in counts.enumerated() {
          output.append(string: request[2 + index])
          output.append(integer: count)
        }
      }
      return true
    }
    // A channel that is too long for a topic has no subscribers.
    let topics = (first..<min(request.count, first + RedisLimits.namesPerStep)).map {
      redis.prefix.topic(of: request[$0], sharded: sharded)
    }
    pause = .answer
    redis.counts.count(topics.compactMap(\.self), withPatterns: false, client) { [self] result in
      guard !hasEnded else { return }
      subscriberCounts = result.mapError { RedisError($0) }.map { found in
        var found = found[...]
        counts += topics.map { $0 == nil ? 0 : found.popFirst() ?? 0 }
        return exchange(&counts, with: [])
      }
      resume(client)
    }
    return false
  }
}
