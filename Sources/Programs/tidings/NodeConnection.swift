import Client
import Core
import Disks
import Linux
import Node
import Terminal

/// The options with which commands connect to a node.
enum NodeConnection {
  static let options = [
    OptionDescription("url", "URL", default: "TIDINGS_URL, else \(ServerURL.defaultURL)", "the node to connect to"),
    OptionDescription(
      "ca", "FILE", default: "TIDINGS_CA, else the system's", "PEM file with the certificate authority that has signed the node's certificate"),
    OptionDescription("token", "TOKEN", default: "TIDINGS_TOKEN, else none", "the token to sign in with"),
    OptionDescription(
      "user", "NAME", default: "TIDINGS_USER, else none", "the user to sign in as; the password is in TIDINGS_PASSWORD, or asked for on a terminal"),
  ]

  static func server(_ arguments: Arguments) throws(UsageError) -> ServerURL {
    var server: ServerURL
    do throws(TextParseError) {
      server = try ServerURL.choose(option: arguments.text("url"), environment: ProcessEnvironment.variables)
    } catch {
      throw UsageError(arguments.text("url") == nil ? "\(error)" : "--url: \(error)")
    }
    let file = arguments.text("ca") ?? ProcessEnvironment.variables["TIDINGS_CA"].flatMap { $0.isEmpty ? nil : $0 }
    if server.isSecure, let file {
      do throws(FileReadError) {
        server.trustedAuthorities = try FileReader.read(file, atMost: 16 << 20)
      } catch {
        throw UsageError("\(arguments.text("ca") == nil ? "TIDINGS_CA" : "--ca") \(file) cannot be read: \(error.reason)")
      }
    }
    return server
  }

  /// A token, or a user name with a password. The password can only come from the environment or from the terminal, because other users of the
  /// machine can see command lines.
  static func credentials(_ arguments: Arguments) throws(UsageError) -> ClientCredentials? {
    func value(_ option: String, _ variable: String) -> String? {
      arguments.text(option) ?? ProcessEnvironment.variables[variable].flatMap { $0.isEmpty ? nil : $0 }
    }
    let token = value("token", "TIDINGS_TOKEN")
    guard token?.utf8.allSatisfy({ $0 > 0x20 && $0 < 0x7f }) ?? true else {
      throw UsageError("the token contains invalid characters", hint: "check --token or TIDINGS_TOKEN for spaces and line breaks")
    }
    guard let user = value("user", "TIDINGS_USER") else { return token.map { .token($0) } }
    guard !user.contains(":") else { throw UsageError("the user name cannot contain a colon") }
    if let password = ProcessEnvironment.variables["TIDINGS_PASSWORD"] { return .password(user: user, password: password) }
    guard let password = try Console.askPassword("Password of \(user): ") else {
      throw UsageError("there is no password for \(user)", hint: "set TIDINGS_PASSWORD, or run the command on a terminal")
    }
    return .password(user: user, password: password)
  }

  static func client(_ arguments: Arguments) throws(UsageError) -> HTTPClient {
    HTTPClient(server: try server(arguments), credentials: try credentials(arguments))
  }
}
