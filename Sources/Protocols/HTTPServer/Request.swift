internal import Access
public import Core
public import EdgeKit
public import HTTP
public import JSON
public import ShardAPI

/// One request, from the call of its route until its response.
public final class Request {
  let session: HTTPSession
  public let client: Client
  public let options: ResponseOptions
  /// The body. It is valid only while the route's handler runs, and empty afterwards.
  public internal(set) var body: Bytes
  /// The number of the response.
  let number: UInt32
  private let nameRange: Range<Int>

  init(_ session: HTTPSession, _ route: Route, _ options: ResponseOptions, body: Bytes, _ client: Client) {
    self.session = session
    self.client = client
    self.options = options
    self.body = body
    number = session.reserveResponse(options)
    nameRange = route.name(in: session.head.path, session.headSpan) ?? 0..<0
  }

  public var http: HTTPService { session.http }
  public var edge: EdgeContext { session.edge }

  /// Asks all event loops of all nodes, or of the nodes with these names, within the share of the client's account.
  public func askNodes<Question: ClusterQuestion>(
    _ question: Question, of nodes: Set<String>? = nil,
    then: @escaping (Result<ClusterAnswers<Question.Answer>, Problem>) -> Void
  ) {
    edge.node.ask(question, of: nodes, for: client.account.id, then: then)
  }

  // MARK: The head

  /// The head is valid until the response, or for a route that `isPipelined` until it returns.
  public var head: HTTPRequestHead { session.head }
  public var headSpan: RawSpan {
    @_lifetime(borrow self) get {
      // The request keeps its session alive.
      let session = session
      return unsafe _overrideLifetime(session.headSpan, borrowing: self)
    }
  }

  public func field(_ name: HTTPFieldName) -> String? { session.head.first(name).map { headSpan.text($0) } }

  public var isFromBrowser: Bool { session.isFromBrowser }

  /// The grants in `Tidings-Grant`. The header of an anonymous client is ignored, as on all other routes.
  public var grantsInHeader: [String] {
    guard client.access.identity.isSignedIn, let field = session.head.fields.first(named: "tidings-grant", in: headSpan)
    else { return [] }
    return headSpan.text(field).split { $0 == "," || $0 == " " }.map(String.init)
  }

  /// Whether a link or an image on another site can have caused the request, with the credentials of the browser's user
  /// (cross-site request forgery).
  ///
  /// Browsers send no `Origin` with such requests. Over plain HTTP they send no `Sec-Fetch-Site` either, but still add
  /// a remembered password. Only `Referer` can then show that the page is ours.
  public var mayBeFromOtherSite: Bool {
    guard session.head.first(.origin) == nil else { return false }
    if let site = field(.secFetchSite) { return site == "cross-site" }
    guard isFromBrowser, field(.authorization)?.lowercased().hasPrefix("basic") == true else { return false }
    guard let page = session.head.fields.first(named: "referer", in: headSpan), let host = session.head.authority else {
      return true
    }
    return headSpan.text(page).split(separator: "/", maxSplits: 2).dropFirst().first != headSpan.text(host)[...]
  }

  /// What the `*` of the route stands for.
  public func name() throws(Problem) -> Bytes {
    var name = ByteBuffer()
    guard PercentCoding.decode(nameRange, in: headSpan, into: &name) else {
      throw Problem(.badRequest, "The path has invalid percent-encoding.")
    }
    return name.freeze()
  }

  public func nameAsText() throws(Problem) -> String {
    guard let text = try name().withUnsafeBytes({ String(validating: $0, as: UTF8.self) }) else {
      throw Problem(.badRequest, "The path is not valid percent-encoded UTF-8.")
    }
    return text
  }

  /// Whether the header `If-None-Match` contains this entity tag, by weak comparison.
  public func knows(tag: String) -> Bool {
    guard let field = session.head.first(.ifNoneMatch) else { return false }
    var tags = EntityTags(field)
    while let element = tags.next(in: headSpan) {
      switch element {
      case .any: return true
      case .tag(let range, _): if headSpan.text(range) == tag { return true }
      }
    }
    return false
  }

  public func requireNoParameters() throws(Problem) {
    try parameters { name, _ throws(Problem) in throw Problem(unknownParameter: name) }
  }

  /// Decodes the parameters of the query and passes each one to `take`.
  public func parameters(_ take: (_ name: String, _ value: String) throws(Problem) -> Void) throws(Problem) {
    let span = headSpan
    var pairs = HTTPQuery(session.head.query)
    while let pair = pairs.next(in: span) {
      var name = ByteBuffer()
      var value = ByteBuffer()
      guard PercentCoding.decode(pair.name, in: span, plusIsSpace: true, into: &name),
        pair.value == nil || Self.decodeValue(pair, span, &value),
        let nameText = name.withUnsafeBytes({ String(validating: $0, as: UTF8.self) }),
        let valueText = value.withUnsafeBytes({ String(validating: $0, as: UTF8.self) })
      else { throw Problem(.badRequest, "The query is not valid percent-encoded UTF-8.") }
      if Self.isFilter(pair, span), let value = pair.value,
        valueText.isEmpty || span.byte(at: value.upperBound - 1) == UInt8(ascii: "/")
      {
        throw Self.missingWildcardProblem(nameText, valueText)
      }
      try take(nameText, valueText)
    }
  }

  /// In a filter, an unencoded `+` is the wildcard, not a space: `topic=a/+/b` works as written.
  private static func decodeValue(_ pair: HTTPQuery.Pair, _ span: RawSpan, _ buffer: inout ByteBuffer) -> Bool {
    guard let value = pair.value else { return true }
    return PercentCoding.decode(value, in: span, plusIsSpace: !isTopic(pair, span), into: &buffer)
  }

  private static func isTopic(_ pair: HTTPQuery.Pair, _ span: RawSpan) -> Bool {
    isFilter(pair, span) || pair.isNamed("enter", in: span) || pair.isNamed("presence", in: span)
  }

  private static func isFilter(_ pair: HTTPQuery.Pair, _ span: RawSpan) -> Bool {
    pair.isNamed("topic", in: span) || pair.isNamed("topics", in: span) || pair.isNamed("added", in: span)
  }

  /// Clients cut off a URL at an unencoded `#`, so `topic=orders/#` arrives as `topic=orders/`, which matches almost
  /// nothing.
  private static func missingWildcardProblem(_ name: String, _ value: String) -> Problem {
    Problem(
      .badRequest,
      "\(name)=\(value.prefix(64)) may have lost a '#', because clients cut off URLs there. Write the wildcard as %23: \(name)=\(value.prefix(64))%23."
        + (value.isEmpty ? "" : " If the last level is intentionally empty, write its slash as %2F."))
  }

  // MARK: Waiting

  /// `then` gets the result of each message with one of these numbers, and its index. It returns whether more will
  /// follow.
  public func awaitPublishes(
    from first: UInt32, count: Int, then: @escaping (Int, ShardID, PublishResult.Outcome) -> Bool
  ) {
    session.awaitedPublishes.append(AwaitedPublishes(first: first, count: count, then: then))
  }

  /// Returns a closure that passes a value to `then`, and responds with any problem.
  public func onSuccess<Value>(_ then: @escaping (Value) throws(Problem) -> Void) -> (Result<Value, Problem>) -> Void {
    { [self] result in
      do throws(Problem) { try then(try result.get()) } catch { respond(error) }
    }
  }

  // MARK: Responding

  /// False when the request has its response, or its connection has ended.
  public var isWaiting: Bool { session.responses.index(of: number) != nil }

  /// Sends what `render` appends, and then `body`, as soon as all earlier responses have been sent. Only the first
  /// response counts.
  public func respond(followedBy body: SharedBody? = nil, raw render: (inout ByteBuffer) -> Void) {
    guard session.responses.index(of: number) != nil else { return }
    if client.session !== session {
      client.speak(session)
      client.setTimer(after: http.settings.idleTimeout)
    }
    session.sendResponse(client, number, body: body) { _, buffer in render(&buffer) }
  }

  /// `fields` adds more headers.
  public func respond(
    _ status: HTTPStatus, type: StaticString = "application/json", _ body: Bytes = Bytes(),
    caching: Caching = .never, fields: (inout ByteBuffer) -> Void = { _ in }
  ) {
    respond(raw: { append(status, type, body, options, caching, into: &$0, fields: fields) })
  }

  /// The same for a body that other clients get too.
  public func respond(
    _ status: HTTPStatus, type: StaticString = "application/json", sharing body: SharedBody, caching: Caching,
    fields: (inout ByteBuffer) -> Void
  ) {
    guard body.bytes.count >= SharedBody.minimumBytes, !options.isHead, !status.hasNoBody else {
      return respond(status, type: type, body.bytes, caching: caching, fields: fields)
    }
    var head = options
    head.isHead = true
    respond(followedBy: body, raw: { append(status, type, body.bytes, head, caching, into: &$0, fields: fields) })
  }

  private func append(
    _ status: HTTPStatus, _ type: StaticString, _ body: Bytes, _ options: ResponseOptions, _ caching: Caching,
    into buffer: inout ByteBuffer, fields: (inout ByteBuffer) -> Void
  ) {
    body.withUnsafeBytes { bytes in
      http.appendResponse(status, type, bytes, options, into: &buffer) { buffer in
        caching.append(into: &buffer)
        fields(&buffer)
      }
    }
  }

  /// Sends a JSON object that no cache may store.
  public func respond(json members: (inout JSONBuilder) -> Void) {
    respond(.ok, .object(members))
  }

  public func respond(_ problem: Problem, fields: (inout ByteBuffer) -> Void = { _ in }) {
    if session.responses.index(of: number) != nil { session.record(problem, client) }
    respond(raw: { session.append(problem, options, into: &$0, fields: fields) })
  }
}

/// The messages of one request, which have consecutive numbers.
struct AwaitedPublishes {
  let first: UInt32
  let count: Int
  let then: (Int, ShardID, PublishResult.Outcome) -> Bool
}

/// A protocol that serves a client while its request waits for the response, or for the rest of it. Responding returns
/// the client to HTTP.
public protocol RequestProtocol: ClientProtocol {
  var request: Request { get }
}

extension RequestProtocol {
  public func isInputPaused(_ client: Client) -> Bool { true }
  public func receive(_ input: inout MutableRawSpan, from client: Client) -> Int { 0 }

  public func handleWhileWaiting(_ event: ClientEvent, _ client: Client) {
    switch event {
    case .disconnected: client.close()
    case .ended: request.session.connectionEnded(client)
    default: client.handleByDefault(event)
    }
  }
}
