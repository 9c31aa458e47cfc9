internal import Core
internal import Presence
internal import EdgeKit
internal import HTTPServer
internal import JSON

/// `GET /v1/subscribers`: the subscriptions in the whole cluster to the channel of a topic, and to the patterns that
/// match it.
struct SubscriberQuery {
  let counts: SubscriberCountService

  func run(_ request: Request) throws(Problem) {
    var topics: [String] = []
    try request.parameters { name, value throws(Problem) in
      if name == "topic" { topics.append(value) }
      guard ["topic", "access_token", "_"].contains(name) else {
        throw Problem(.badRequest, "Unknown parameter '\(name.prefix(64))'.")
      }
    }
    guard topics.count == 1 else { throw Problem(.badRequest, "Add topic=TOPIC exactly once.") }
    let topic: Topic
    do throws(TopicError) { topic = try Topic(topics[0]) } catch {
      throw Problem(.badRequest, "topic: \(error.description).")
    }
    guard request.client.mayCount(topic) else {
      throw request.client.accessProblem("You may neither publish nor subscribe to '\(topic)'.", topic: topic.bytes)
    }
    counts.count([topic], withPatterns: true, request.client) { result in
      switch result {
      case .failure(let problem): request.respond(problem)
      case .success(let counts):
        request.respond(json: { json in
          json.member("topic", text: topic.bytes)
          json.member("count", counts[0])
        })
      }
    }
  }
}
