import OutgoingHTTP
package import Configuration
import Core
package import JSON
import Linux
import Terminal

/// Prints the result of a command: as text for people, or with `--json` as one line for programs.
package enum Output {
  package static let option = OptionDescription(switch: "json", "print JSON, one object per line")

  /// Returns false if standard output is closed.
  @discardableResult static func print(json: Bytes) -> Bool {
    var line = ByteBuffer()
    line.append(compacting: json.bytes)
    return Console.print(line: line.freeze().text)
  }

  /// Prints a result on standard output.
  @discardableResult package static func result(
    _ text: String, _ arguments: Arguments, json: (inout JSONBuilder) -> Void
  )
    -> Int32
  {
    if arguments.has("json") { print(json: .object(json)) } else { Console.print(text) }
    return ExitCode.ok
  }

  /// Says on standard error what the command has changed.
  @discardableResult static func done(_ text: String, _ arguments: Arguments, json: (inout JSONBuilder) -> Void)
    -> Int32
  {
    done(text, arguments, json: .object(json))
  }

  @discardableResult static func done(_ text: String, _ arguments: Arguments, json: Bytes) -> Int32 {
    if arguments.has("json") { print(json: json) } else { Console.printNotice(text) }
    return ExitCode.ok
  }

  /// Reports the answer to a DELETE. Some routes say with a count that there was nothing to delete.
  static func deleted(_ name: String, _ response: ClientResponse, _ arguments: Arguments) throws -> Int32 {
    guard try response.body.isEmpty || response.document()["removed"]?.integer != 0 else {
      throw NotFoundError("'\(name)' does not exist")
    }
    return done("'\(name)' was deleted", arguments) { $0.member("deleted", name) }
  }

  /// Prints the object in a response, with one field per line.
  static func details(_ response: ClientResponse, _ arguments: Arguments) throws -> Int32 {
    let document = try response.document()
    if arguments.has("json") {
      print(json: response.body)
    } else {
      Console.print(Details(of: document, at: SystemClock.wall()).text)
    }
    return exitCode(missing: document.missing)
  }

  /// Warns if some nodes or shards did not answer. The command then fails, so that a script does not mistake a partial
  /// result for a complete one.
  static func exitCode(missing: [String]) -> Int32 {
    guard !missing.isEmpty else { return ExitCode.ok }
    Console.show(
      warning: "this is incomplete: no answer from \(missing.joined(separator: ", "))",
      hint: "run 'tidings status' to see why")
    return ExitCode.failed
  }
}

/// The object that a command should change does not exist in the cluster.
struct NotFoundError: Error, CustomStringConvertible {
  let description: String
  let hint: String

  init(_ description: String, hint: String = "") {
    self.description = description
    self.hint = hint
  }
}
