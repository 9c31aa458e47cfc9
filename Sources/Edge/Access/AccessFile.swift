internal import Core
internal import Security

/// The parsed access file.
///
/// ```
///   # who                 what
///   anyone                subscribe news/#
///   user ann              subscribe orders/#, publish orders/+/notes
///   claim groups=staff    status
///   users                 writes 10MiB/day, writes 1GiB/day per org
///   revoke user bob
/// ```
///
/// Rules only add, so their order has no meaning. A text with spaces, commas or quotes is written in double quotes.
public struct AccessFile: Hashable, Sendable {
  public static let maximumRules = 100_000

  public private(set) var rules: [AccessRule] = []
  public private(set) var revocations: [Revocation] = []

  public init() {}

  /// Parses the file and throws the first mistake.
  public init(parsing text: String) throws(AccessFileError) {
    for (index, line) in text.split(omittingEmptySubsequences: false, whereSeparator: \.isNewline).enumerated() {
      var words = AccessLine(line, number: index + 1)
      // `#` begins a comment only at the start of a line, because filters contain it.
      guard let first = try words.next(), !first.hasPrefix("#") else { continue }
      guard rules.count < AccessFile.maximumRules else {
        throw words.error("there are more than \(AccessFile.maximumRules) rules")
      }
      let written = words.text
      if first == "revoke" {
        revocations.append(try AccessFile.revocation(&words, written))
      } else {
        let subject = try AccessFile.subject(first, &words)
        rules.append(
          AccessRule(
            line: index + 1, text: written, subject: subject,
            permissions: try AccessFile.permissions(&words, for: subject)))
      }
    }
  }

  /// Parses the part of a user's rule that says what is allowed. It can be empty.
  public static func permissions(parsing text: String) throws(AccessFileError) -> [Permission] {
    var words = AccessLine(text[...], number: 1)
    let permissions = words.text.isEmpty ? [] : try permissions(&words, for: .users)
    for case .sharedLimit(let limit, _) in permissions {
      throw words.error("'per' can be used only in the access file", hint: "write '\(limit)'")
    }
    return permissions
  }

  private static func subject(_ word: String, _ words: inout AccessLine) throws(AccessFileError) -> AccessRule.Subject {
    switch word {
    case "anyone": return .anyone
    case "users": return .users
    case "user":
      guard let name = try words.next() else {
        throw words.error("the name of the user is missing", hint: "write 'user NAME publish FILTER'")
      }
      guard name != "*", !name.hasSuffix(":") else {
        throw words.error(
          "'\(name)' is not the name of a user",
          hint: "write 'user NAME publish FILTER', or 'users publish FILTER' for all users")
      }
      return .user(name)
    case "claim":
      let parts = try words.next()?.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false) ?? []
      guard parts.count == 2, !parts[0].isEmpty else {
        throw words.error(
          "the claim is missing", hint: "write 'claim NAME=VALUE publish FILTER', such as 'claim groups=staff status'")
      }
      return .claim(String(parts[0]), String(parts[1]))
    default:
      throw words.error(
        "a rule cannot begin with '\(word)'",
        hint: "a line begins with 'anyone', 'users', 'user NAME', 'claim NAME=VALUE' or 'revoke'")
    }
  }

  private static func permissions(_ words: inout AccessLine, for subject: AccessRule.Subject) throws(AccessFileError)
    -> [Permission]
  {
    var permissions: [Permission] = []
    repeat {
      guard let verb = try words.next() else {
        throw words.error(
          "the rule has no permission", hint: "add 'publish FILTER', 'subscribe FILTER', 'status' or 'admin'")
      }
      switch verb {
      case "status": permissions.append(.privilege(.status))
      case "server" where subject == .anyone:
        throw words.error("'server' needs a user", hint: "write 'user NAME server'")
      case "server": permissions.append(.privilege(.server))
      case "backup": permissions.append(.privilege(.backup))
      case "admin": permissions.append(.privilege(.admin))
      case "connections" where subject == .anyone:
        throw words.error(
          "'connections' needs a user", hint: "every connection begins without one; write 'users connections …'")
      case "connections", "messages": permissions.append(try scope(of: limit(verb, &words), &words))
      case "writes":
        let word = try words.next() ?? ""
        guard let limit = UserLimit(writes: word) else {
          throw words.error(
            "'writes \(word)' is not a limit",
            hint: "write 'writes 100MiB/day', with s, min, h or day, or 'writes unlimited'")
        }
        permissions.append(try scope(of: limit, &words))
      default:
        guard let makePermission = Permission.withFilter(named: verb) else {
          let hint =
            "write 'publish FILTER', 'subscribe FILTER', 'manage FILTER', 'stamp FILTER', 'enter-as-anyone FILTER', 'status', "
            + "'server', 'backup', 'admin', 'connections COUNT', 'messages COUNT/s' or 'writes SIZE/day' after each comma"
          throw words.error("'\(verb)' is not a permission", hint: hint)
        }
        guard let filter = try words.next() else {
          throw words.error("'\(verb)' has no filter", hint: "write '\(verb) orders/#'")
        }
        let template: FilterTemplate
        do throws(TopicError) { template = try FilterTemplate(filter) } catch {
          throw words.error("'\(filter)' is not a filter: \(error)")
        }
        permissions.append(makePermission(template))
      }
    } while try words.skipComma()
    if let extra = try words.next() {
      throw words.error(
        "unexpected word '\(extra)'",
        hint: extra.hasPrefix("#") ? "put comments on their own lines" : "separate permissions with commas")
    }
    return permissions
  }

  /// Parses the `per CLAIM` that can follow a limit.
  private static func scope(of limit: UserLimit, _ words: inout AccessLine) throws(AccessFileError) -> Permission {
    var ahead = words
    guard try !ahead.skipComma(), try ahead.next() == "per" else { return .limit(limit) }
    words = ahead
    guard try !ahead.skipComma(), let claim = try words.next(), !claim.isEmpty,
      !claim.contains(where: { "={}".contains($0) })
    else {
      throw words.error("'per' needs the name of a claim", hint: "write '\(limit) per org'")
    }
    return claim == "user" ? .limit(limit) : .sharedLimit(limit, claim: claim)
  }

  private static func limit(_ verb: String, _ words: inout AccessLine) throws(AccessFileError) -> UserLimit {
    let isRate = verb == "messages"
    let word = try words.next() ?? ""
    let digits = isRate && word.hasSuffix("/s") ? String(word.dropLast(2)) : isRate ? "" : word
    guard let count = Int(digits), count > 0, count <= UserLimits.highest else {
      throw words.error(
        "'\(verb) \(word)' is not a limit", hint: isRate ? "write 'messages 100/s'" : "write 'connections 20'")
    }
    return isRate ? .messages(count) : .connections(count)
  }

  private static func revocation(_ words: inout AccessLine, _ written: String) throws(AccessFileError) -> Revocation {
    let hint = "write 'revoke user NAME', 'revoke token ID', or 'revoke tokens before 2026-01-31T12:00:00Z'"
    let kind = try words.next() ?? ""
    let target: Revocation.Target
    switch kind {
    case "user", "token":
      guard let name = try words.next() else { throw words.error("the name is missing", hint: hint) }
      target = kind == "token" ? .token(name) : .user(name, issuedBefore: try time(&words, hint))
    case "tokens":
      guard let time = try time(&words, hint) else { throw words.error("the time is missing", hint: hint) }
      target = .tokens(issuedBefore: time)
    default: throw words.error("'revoke' needs 'user', 'token' or 'tokens'", hint: hint)
    }
    if let extra = try words.next() { throw words.error("unexpected word '\(extra)'", hint: hint) }
    return Revocation(line: words.number, text: written, target: target)
  }

  /// Parses `before TIME`. Returns nil at the end of the line.
  private static func time(_ words: inout AccessLine, _ hint: String) throws(AccessFileError) -> WallTime? {
    guard let word = try words.next() else { return nil }
    guard word == "before", let text = try words.next(), let time = WallTime(timestamp: text) else {
      throw words.error("there is no valid time after '\(word)'", hint: hint)
    }
    return time
  }
}

/// Divides a line into words. A comma is a word of its own unless it is in quotes.
private struct AccessLine {
  let number: Int
  let text: String
  private var rest: Substring

  init(_ line: Substring, number: Int) {
    self.number = number
    var line = line
    while line.last?.isWhitespace == true { line.removeLast() }
    text = String(line.drop(while: \.isWhitespace))
    rest = line
  }

  mutating func next() throws(AccessFileError) -> String? {
    rest = rest.drop(while: \.isWhitespace)
    guard let first = rest.first else { return nil }
    guard first == "\"" else {
      let word = rest.prefix { !$0.isWhitespace && $0 != "," }
      rest = rest.dropFirst(word.count)
      if word.isEmpty {
        throw error(
          "there is a comma in the wrong place",
          hint: "commas separate permissions; put a value that contains a comma in quotes")
      }
      return String(word)
    }
    rest.removeFirst()
    var word = ""
    while let character = rest.popFirst() {
      if character == "\"" { return word }
      // A backslash makes the next character part of the text.
      if character == "\\", let escaped = rest.popFirst() { word.append(escaped) } else { word.append(character) }
    }
    throw error("the closing quote is missing")
  }

  mutating func skipComma() throws(AccessFileError) -> Bool {
    rest = rest.drop(while: \.isWhitespace)
    guard rest.first == "," else { return false }
    rest.removeFirst()
    return true
  }

  func error(_ problem: String, hint: String = "") -> AccessFileError { AccessFileError(number, problem, hint: hint) }
}
