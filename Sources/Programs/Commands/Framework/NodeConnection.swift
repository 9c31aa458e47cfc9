package import OutgoingHTTP
package import Configuration
import Core
import Disks
import Linux
import Terminal

/// The node that a command connects to, and how it signs in there.
package struct NodeConnection: Sendable {
  /// The options that a context saves.
  static let settings = [
    OptionDescription(
      "url", "URL", default: "TIDINGS_URL, else the current context, else \(ServerURL.defaultURL)",
      "the node to connect to"),
    OptionDescription(
      "ca", "FILE", default: "TIDINGS_CA, else the system's",
      "PEM file with the certificate authority that has signed the node's certificate"),
    OptionDescription("token", "TOKEN", default: "TIDINGS_TOKEN, else none", "the token to sign in with"),
    OptionDescription(
      "user", "NAME", default: "TIDINGS_USER, else none",
      "the user to sign in as; the password is in TIDINGS_PASSWORD, or asked for on a terminal"),
  ]
  /// The options of all commands that connect to a node.
  package static let options =
    [Output.option] + settings + [
      OptionDescription("context", "NAME", "use this saved context instead of the environment variables")
    ]

  private(set) var server = ServerURL.defaultURL
  private(set) var credentials: ClientCredentials?

  /// Options come first. Then comes the context that `--context` names, or else the variables and the current context.
  init(_ arguments: Arguments) throws(UsageError) {
    if let name = arguments.text("context") {
      try self.init(Context(options: arguments).completed(by: try ContextFile().context(named: name)))
      return
    }
    let given = Context(options: arguments).completed(by: .variables)
    // The credentials of the current context are for its own address. They must not be sent to another one.
    guard given.url == nil, let current = try ContextFile().currentContext else {
      try self.init(given)
      return
    }
    try self.init(given.completed(by: current))
  }

  /// A password never comes from an option, because other users of the machine can see command lines.
  init(_ context: Context) throws(UsageError) {
    if let url = context.url {
      do throws(TextParseError) { server = try ServerURL(reading: url) } catch {
        throw UsageError("--url or TIDINGS_URL: \(error)")
      }
    }
    if server.isSecure, let file = context.ca {
      do throws(FileReadError) {
        server.trustedAuthorities = try FileReader.read(file, atMost: 16 << 20)
      } catch {
        throw UsageError(
          "the certificate authority \(file) cannot be read: \(error.reason)",
          hint: "check --ca, TIDINGS_CA or the context")
      }
    }
    guard context.token?.utf8.allSatisfy({ $0 > 0x20 && $0 < 0x7f }) ?? true else {
      throw UsageError(
        "the token contains invalid characters", hint: "check --token or TIDINGS_TOKEN for spaces and line breaks")
    }
    guard let user = context.user else {
      credentials = context.token.map { .token($0) }
      return
    }
    guard !user.contains(":") else { throw UsageError("the user name cannot contain a colon") }
    var password = context.password ?? ProcessEnvironment.variables["TIDINGS_PASSWORD"]
    if password == nil { password = try Console.askPassword("Password of \(user): ") }
    guard let password else {
      throw UsageError(
        "there is no password for \(user)", hint: "set TIDINGS_PASSWORD, or run the command on a terminal")
    }
    credentials = .password(user: user, password: password)
  }

  func makeClient(timeout: TimeSpan = HTTPClient.defaultTimeout) -> HTTPClient {
    HTTPClient(server: server, credentials: credentials, timeout: timeout)
  }

  package static func client(_ arguments: Arguments) throws(UsageError) -> HTTPClient {
    try NodeConnection(arguments).makeClient()
  }
}
