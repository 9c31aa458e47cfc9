public import Core
public import ShardAPI

/// A request that is broadcast to all event loops of all nodes, for state that only they have, such as their clients.
///
/// The question is sent once and is not stored. Anything that must also reach a node that is down belongs in a shard.
public protocol ClusterQuestion: Coded {
  associatedtype Answer: Coded

  /// Identifies the type of question between nodes.
  static var tag: UInt8 { get }
}

/// The limits for a `ClusterQuestion` and its answers.
public enum QuestionLimits {
  /// A node that has not answered completely after this time is missing.
  public static let timeout = TimeSpan.seconds(3)
  /// The questions of one event loop that wait for answers. Beyond that, only accounts with few of them can ask; see
  /// `AccountID.hasRoom`. Each sign of life of a presence member is a question, so this covers 25,000 members on a node
  /// that takes a second to answer.
  public static let pending = 1024
  public static let questionBytes = 64 << 10
  /// The size limit for one event loop's answer. A larger answer is dropped, and its node is reported as missing.
  public static let answerBytes = 4 << 20
}

/// The answers to a `ClusterQuestion`. They are incomplete unless `missing` is empty.
public struct ClusterAnswers<Answer> {
  /// One for each event loop that has answered, with the name of its node.
  public var all: [(node: String, value: Answer)] = []
  /// The sorted names of the nodes of which at least one event loop has not answered.
  public private(set) var missing: [String] = []

  public init() {}

  public mutating func addMissing(_ node: String) {
    if !missing.contains(node) { missing = (missing + [node]).sorted() }
  }
}

extension NodeControl {
  /// Asks all event loops of all nodes, or of the nodes with these names. It checks no permission.
  public func ask<Question: ClusterQuestion>(
    _ question: Question, of nodes: Set<String>? = nil, for account: AccountID,
    then: @escaping (Result<ClusterAnswers<Question.Answer>, Problem>) -> Void
  ) {
    guard let bytes = try? question.encoded(), bytes.count <= QuestionLimits.questionBytes else {
      return then(.failure(Problem(.badRequest, "A parameter of the request is too long.")))
    }
    ask(tag: Question.tag, bytes, of: nodes, for: account) { result in
      then(
        result.map { encoded in
          var answers = ClusterAnswers<Question.Answer>()
          for node in encoded.missing { answers.addMissing(node) }
          for (node, bytes) in encoded.all {
            if let value = try? Question.Answer(decoding: bytes) {
              answers.all.append((node, value))
            } else {
              answers.addMissing(node)
            }
          }
          return answers
        })
    }
  }
}

extension Registry {
  /// Answers the questions of this type that reach this event loop. The handler calls `reply` once, now or in a later
  /// turn.
  public func answer<Question: ClusterQuestion>(
    _ type: Question.Type, _ handler: @escaping (Question, _ reply: @escaping (Question.Answer) -> Void) -> Void
  ) {
    precondition(questions[Question.tag] == nil, "two types of question have the tag \(Question.tag)")
    questions[Question.tag] = { bytes, reply in
      guard let question = try? Question(decoding: bytes) else { return reply(nil) }
      handler(question) { answer in
        reply((try? answer.encoded()).flatMap { $0.count <= QuestionLimits.answerBytes ? $0 : nil })
      }
    }
  }
}
