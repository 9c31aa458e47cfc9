import Access
import Commands
import Configuration
import Core
import Disks
import JSON
import Linux
import Server

/// `tidings token`: creates a token (JWT) that nodes with the same secret, or with the matching public key, accept.
enum TokenCommand {
  static let description = CommandDescription(
    name: "tidings token", synopsis: "[OPTION…]", summary: "Create a token with which a client can sign in.",
    options: [
      OptionDescription("secret-file", "FILE", "the secret of the nodes (their --jwt-secret-file)"),
      OptionDescription(
        "key", "FILE", "instead of a secret: a PEM file with a private key; nodes have the public key (--jwt-keys)"),
      OptionDescription("user", "NAME", "the user, for rules such as 'user NAME …' and '{user}'"),
      OptionDescription("publish", "FILTER", "allow publishing to these topics; can be repeated"),
      OptionDescription("subscribe", "FILTER", "allow subscribing to these topics; can be repeated"),
      OptionDescription(
        "manage", "FILTER", "allow publishing to, closing and deleting these topics; can be repeated"),
      OptionDescription(switch: "status", "allow reading the status and metrics"),
      OptionDescription(switch: "server", "free from the limits for users, as the server of an application"),
      OptionDescription(switch: "backup", "allow backups, which read everything and change nothing"),
      OptionDescription(switch: "admin", "allow everything that operators do"),
      OptionDescription(
        "claim", "NAME=VALUE", "add a string claim, for rules such as 'claim NAME=VALUE …'; can be repeated"),
      OptionDescription("expires", "TIME", default: "1h", "how long the token is valid"),
      OptionDescription("id", "TEXT", default: "random", "identifier with which the token can be revoked"),
      OptionDescription("issuer", "TEXT", "the issuer, if nodes require one"),
      OptionDescription("audience", "TEXT", "the audience, if nodes require one"),
      Output.option,
    ],
    notes: ["A client gets the permissions in its token in addition to those in the nodes' access rules."],
    examples: [
      "openssl rand -hex 32 >token.secret",
      "tidings token --secret-file token.secret --user ann --subscribe 'orders/#' --expires 8h",
    ])

  private static let expiries = TimeSpan.seconds(1)...TimeSpan.seconds(3650 * 24 * 3600)

  static func run(_ arguments: Arguments) throws -> Int32 {
    let claims = try claims(arguments)
    guard let token = try signer(arguments).sign(claims: claims) else { throw UsageError("the key cannot sign tokens") }
    return Output.result(token + "\n", arguments) {
      $0.member("token", token)
      $0.member("claims", json: claims)
    }
  }

  private static func signer(_ arguments: Arguments) throws(UsageError) -> TokenSigner {
    func sign(_ option: String, _ make: () throws(TokenError) -> TokenSigner) throws(UsageError) -> TokenSigner {
      do throws(TokenError) { return try make() } catch {
        throw UsageError("--\(option) \(arguments.text(option) ?? ""): \(error)")
      }
    }
    switch (arguments.text("secret-file"), arguments.text("key")) {
    case (let file?, nil):
      let secret = try AccessOptions.secret(in: file)
      return try sign("secret-file") { () throws(TokenError) in try TokenSigner(secret: secret) }
    case (nil, let file?):
      let key: Bytes
      do throws(FileReadError) { key = try FileReader.read(file, atMost: 1 << 20) } catch {
        throw UsageError("--key \(file) cannot be read: \(error.reason)")
      }
      return try sign("key") { () throws(TokenError) in try TokenSigner(privateKey: key) }
    default:
      throw UsageError(
        "give either --secret-file or --key", hint: "create a secret with 'openssl rand -hex 32 >token.secret'"
      )
    }
  }

  private static func claims(_ arguments: Arguments) throws(UsageError) -> Bytes {
    let now = SystemClock.wall().milliseconds / 1000
    let span = try arguments.duration("expires", in: expiries) ?? TimeSpan.seconds(3600)
    var generator = SystemRandomNumberGenerator()
    let claims = try arguments.texts("claim").map { claim throws(UsageError) in
      let parts = claim.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
      guard parts.count == 2, !parts[0].isEmpty else {
        throw UsageError("--claim \(claim) has no value", hint: "write --claim NAME=VALUE")
      }
      return (String(parts[0]), String(parts[1]))
    }
    let verbs = ["publish", "subscribe", "manage"].filter { !arguments.texts($0).isEmpty }
    for verb in verbs {
      for filter in arguments.texts(verb) {
        do throws(TopicError) { _ = try FilterTemplate(filter) } catch {
          throw UsageError("--\(verb) \(filter): \(error)")
        }
        // A script that writes 'users/$name/#' would let the user '+' read the topics of all users.
        if let user = arguments.text("user"), user.utf8.contains(where: { "/+#".utf8.contains($0) }),
          Array(filter.utf8).firstRange(of: Array(user.utf8)) != nil
        {
          throw UsageError(
            "the user name '\(user)' contains '/', '+' or '#', so --\(verb) \(filter) could match the topics of other users",
            hint: "use an ID without these characters")
        }
      }
    }
    return Bytes.object { json in
      for (name, option) in [("sub", "user"), ("iss", "issuer"), ("aud", "audience")] {
        if let text = arguments.text(option) { json.member(named: name, text) }
      }
      json.member("jti", arguments.text("id") ?? String(generator.next() as UInt64, radix: 36))
      json.member("iat", Int(now))
      json.member("exp", Int(now) + Int(span.milliseconds / 1000))
      for (name, text) in claims { json.member(named: name, text) }
      json.object("tidings") { json in
        for verb in verbs { json.member(named: verb) { $0.array(nil, of: arguments.texts(verb)) } }
        if arguments.has("status") { json.member("status", true) }
        if arguments.has("server") { json.member("server", true) }
        if arguments.has("backup") { json.member("backup", true) }
        if arguments.has("admin") { json.member("admin", true) }
      }
    }
  }
}
