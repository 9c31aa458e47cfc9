internal import Core

/// Converts an ACL file of Mosquitto into access rules.
///
/// ```
///   user ann
///   topic orders/#               ─▶   user ann publish orders/#, subscribe orders/#
///   pattern write devices/%u/#        users publish devices/{user}/#
/// ```
public enum MosquittoRules {
  /// The start of the comment that replaces a line without an equivalent rule.
  public static let notConverted = "# not converted"

  /// Returns the text of the rules. What has no equivalent becomes a comment that says so, because leaving it out could
  /// surprise the operator.
  public static func convert(_ text: String) throws(AccessFileError) -> String {
    var rules = ""
    // Lines before the first user apply only to clients without a name.
    var subject: String?
    var lines = text.split(omittingEmptySubsequences: false, whereSeparator: \.isNewline)
    if lines.last?.isEmpty == true { lines.removeLast() }
    for (index, line) in lines.enumerated() {
      let line = line.drop(while: \.isWhitespace)
      guard let keyword = line.split(whereSeparator: \.isWhitespace).first, !keyword.hasPrefix("#") else {
        rules += "\(line)\n"
        continue
      }
      var rest = line.dropFirst(keyword.count).drop(while: \.isWhitespace)
      while rest.last?.isWhitespace == true { rest.removeLast() }
      switch keyword {
      case "user":
        guard !rest.isEmpty else { throw AccessFileError(index + 1, "the name of the user is missing") }
        subject = "user \(quoted(String(rest)))"
      case "topic", "pattern":
        let rule = try rule(rest, isPattern: keyword == "pattern", subject, line: index + 1)
        // The result is only useful if a node can load it.
        do throws(AccessFileError) { _ = try AccessFile(parsing: rule) } catch {
          throw AccessFileError(index + 1, error.problem, hint: error.hint)
        }
        rules += rule + "\n"
      default:
        throw AccessFileError(
          index + 1, "'\(keyword)' is unknown",
          hint: "lines in a Mosquitto ACL file begin with 'user', 'topic' or 'pattern'")
      }
    }
    return rules
  }

  private static func rule(_ text: Substring, isPattern: Bool, _ subject: String?, line: Int) throws(AccessFileError)
    -> String
  {
    var filter = text
    var access = "readwrite"
    let words = ["read", "write", "readwrite", "deny"]
    if let word = text.split(whereSeparator: \.isWhitespace).first, words.contains(String(word)),
      word.count < text.count
    {
      access = String(word)
      filter = text.dropFirst(word.count).drop(while: \.isWhitespace)
    }
    guard !filter.isEmpty else { throw AccessFileError(line, "the topic is missing") }
    guard access != "deny" else {
      return "\(notConverted) (rules only add, so another rule may allow it): deny \(filter)"
    }
    guard isPattern || subject != nil else {
      return
        "\(notConverted) (this was only for clients without a name; write 'anyone' to allow it to everybody): topic \(access) \(filter)"
    }
    if filter.contains("{") || filter.contains("}") {
      return "\(notConverted) (braces are variables in rules): \(access) \(filter)"
    }
    if isPattern, filter.contains("%c") {
      return "\(notConverted) (anybody can use any client identifier; use %u): pattern \(access) \(filter)"
    }
    let template = quoted(String(isPattern ? filter.replacing("%u", with: "{user}") : filter))
    let permissions = ["write": ["publish"], "read": ["subscribe"]][access] ?? ["publish", "subscribe"]
    return "\(isPattern ? "users" : subject ?? "") \(permissions.map { "\($0) \(template)" }.joined(separator: ", "))"
  }

  /// A text with spaces, commas or quotes is written in double quotes.
  private static func quoted(_ text: String) -> String {
    guard text.contains(where: { $0.isWhitespace || $0 == "," || $0 == "\"" }) else { return text }
    return "\"" + text.reduce(into: "") { $0 += $1 == "\"" || $1 == "\\" ? "\\\($1)" : String($1) } + "\""
  }
}
