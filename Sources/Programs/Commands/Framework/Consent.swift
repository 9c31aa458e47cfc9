import OutgoingHTTP
package import Configuration
import Core
import HTTP
import JSON
import Terminal

/// The one place where a command asks before it destroys something.
///
/// `--yes` is consent. Without it, a person at a terminal is asked, and a script is refused.
package struct Consent {
  /// The command must change nothing.
  package struct Refused: Error {
    package let problem: String
    package let hint: String
  }

  private let isGiven: Bool
  /// Names the cluster, so that an operator notices a shell that points to production.
  private let subject: () throws -> String

  /// The option of every command that can ask. `risk` completes "do not ask before".
  static func option(before risk: String) -> OptionDescription {
    OptionDescription(switch: "yes", letter: "y", "do not ask before \(risk); required without a terminal")
  }

  /// For a command that works on a data directory.
  package init(_ arguments: Arguments, cluster name: String?, in directory: String) {
    isGiven = arguments.has("yes")
    subject = { Self.describe(name, "in \(directory)") }
  }

  /// For a command that works on a running cluster.
  init(_ arguments: Arguments, clusterOf client: HTTPClient) {
    isGiven = arguments.has("yes")
    subject = { Self.describe(try client.clusterName(), "at \(client.server)") }
  }

  private static func describe(_ name: String?, _ place: String) -> String {
    name.map { "Cluster '\($0)' \(place)" } ?? "Cluster \(place)"
  }

  /// Returns only if the operator agrees. `question` is not evaluated with `--yes`, so it may print details.
  func require(hint: String = "accept this with --yes", _ question: () throws -> String) throws {
    guard !isGiven else { return }
    let text = "\(try subject()): \(try question())"
    guard Console.isInteractive else {
      Console.printNotice(text)
      throw Refused(problem: "nothing was changed, because there is no terminal to ask on", hint: hint)
    }
    let answer = Console.ask("\(text) [y/N] ")
    guard ["y", "yes"].contains(answer.lowercased().filter { !$0.isWhitespace }) else {
      throw Refused(
        problem: "nothing was changed, because the answer was '\(answer)', not 'yes'", hint: hint)
    }
  }
}

extension HTTPClient {
  /// Unlike the status, this route needs no permission.
  func clusterName() throws -> String? { try send(.get, "/v1/access").document()["clusterName"]?.string }
}
