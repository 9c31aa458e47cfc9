internal import Core

/// One HTTP request on a connection of its own, as `curl` makes it.
final class SimulatedRequest: SimulatedClient {
  struct Response {
    let status: Int
    let body: Bytes
    /// The headers of a durable stream.
    let nextOffset: String?
    let isUpToDate: Bool
  }

  let description: String
  let stalledUntil = Instant.zero
  fileprivate var socket: SimulatedSocket?
  private var call = HTTPCall()
  private let done: (Response?) throws(CheckError) -> Void

  fileprivate init(_ description: String, done: @escaping (Response?) throws(CheckError) -> Void) {
    self.description = description
    self.done = done
  }

  func receive(_ bytes: Bytes, _ cluster: SimulatedCluster) throws(CheckError) {
    guard let (status, body) = try call.receive(bytes) else { return }
    try finish(
      Response(
        status: status, body: body, nextOffset: call.header("stream-next-offset"),
        isUpToDate: call.header("stream-up-to-date") != nil))
  }

  func connectionEnded(_ cluster: SimulatedCluster) throws(CheckError) { try finish(nil) }

  private func finish(_ response: Response?) throws(CheckError) {
    guard let socket = socket.take() else { return }
    socket.close()
    try done(response)
  }
}

extension SimulatedCluster {
  /// Sends a request to a node. `done` gets nil if no response has come within 30 s.
  func request(
    _ method: String, _ target: String, headers: [String] = [], body: String = "", to machine: SimulatedMachine,
    done: @escaping (SimulatedRequest.Response?) throws(CheckError) -> Void = { _ in }
  ) {
    let request = SimulatedRequest("\(method) \(target.prefix(100)) at \(machine.name)", done: done)
    let socket = connect(request, to: machine)
    request.socket = socket
    send(HTTPExchange.request(method, target, headers, body: body), through: socket)
    after(.seconds(30)) { try request.connectionEnded(self) }
  }

  /// Sends a request to running nodes until one answers with this status, and returns the body.
  @discardableResult
  func require(_ status: Int, _ method: String, _ target: String, headers: [String] = [], body: String = "") throws
    -> Bytes
  {
    let end = now + .seconds(90)
    while true {
      var result: SimulatedRequest.Response??
      if let node = randomEdge {
        request(method, target, headers: headers, body: body, to: node) { result = $0 }
      } else {
        result = .some(nil)
      }
      try wait(until: "a request ends") { result != nil }
      if case let response?? = result, response.status == status { return response.body }
      guard now < end else {
        throw CheckError(
          "\(method) \(target.prefix(100)) is answered with \(result!.map { "\($0.status) \($0.body.text)" } ?? "nothing")"
        )
      }
      try wait(.milliseconds(500))
    }
  }
}
