internal import CPostgres
internal import Core
internal import EdgeKit
internal import Glibc
internal import Node

/// A connection of libpq. It keeps no state in its session, so it works behind a pooler in transaction mode.
final class PostgresConnection: DatabaseConnection {
  /// How long the server may be silent during a statement.
  private static let timeoutSeconds: Int32 = 30
  /// Shorter than `timeoutSeconds`. Otherwise the database would keep running a statement that the node has abandoned.
  private static let serverTimeoutSeconds = 20
  /// Settings that precede each statement, because the database or the role can have any defaults. At a stricter
  /// isolation level, a node would conflict with the application's transactions. `tcp_user_timeout` ends the session of
  /// a frozen node.
  private static let preamble = """
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL statement_timeout = '\(serverTimeoutSeconds)s'; \
    SET LOCAL tcp_user_timeout = '\(serverTimeoutSeconds)s';
    """
  /// Connection options that the URL can override.
  private static let defaults = [
    ("application_name", "tidings"), ("connect_timeout", "10"), ("tcp_user_timeout", "20000"),
    ("target_session_attrs", "read-write"),
  ]
  /// The codes for a schema, a function and a table that do not exist.
  private static let missing = ["3F000", "42883", "42P01"]
  /// Hints to append to an error message, by SQLSTATE.
  private static let advice = [
    "42501": ". Grant the role USAGE on the schema tidings, and EXECUTE on the function tidings.relay",
    "25006": ". Name the primary in the URL",
  ]

  private let handle: OpaquePointer

  init(_ text: String) throws(Problem) {
    let url = String(text.drop(while: \.isWhitespace).reversed().drop(while: \.isWhitespace).reversed())
    try Self.check(url)
    let options = Self.defaults + [("dbname", url), ("client_encoding", "UTF8")]
    let (names, values) = (options.map { strdup($0.0) }, options.map { strdup($0.1) })
    defer { for text in names + values { free(text) } }
    guard
      let handle = PQconnectdbParams(
        names.map { UnsafePointer($0) } + [nil], values.map { UnsafePointer($0) } + [nil], 1)
    else { throw Problem(.unavailable, "there is no memory for a connection") }
    self.handle = handle
    PQsetNoticeProcessor(handle, { _, _ in }, nil)
    guard PQstatus(handle) == CONNECTION_OK else {
      throw Problem(.unavailable, lastProblem.detail + " (the URL must name the primary, and a role that may log in)")
    }
  }

  deinit { PQfinish(handle) }

  /// Rejects a malformed URL before connecting, so that no password reaches the log. libpq's errors quote text that it
  /// cannot parse, and a special character can make libpq take a part of the password for the host or port.
  private static func check(_ url: String) throws(Problem) {
    let parsed = PQconninfoParse(url, nil)
    defer { PQconninfoFree(parsed) }
    let beforeHost = url.split(separator: "@", omittingEmptySubsequences: false).dropLast()
    guard let parsed, url.hasPrefix("postgresql://") || url.hasPrefix("postgres://"), beforeHost.count <= 1,
      beforeHost.allSatisfy({ $0.count { $0 == "/" } == 2 && !$0.contains("?") }),
      ports(in: parsed).allSatisfy({ UInt16($0) != nil })
    else {
      throw Problem(
        .unavailable,
        "the file has no valid URL. Write postgresql://USER:PASSWORD@HOST/DATABASE, with %40 for @, %2F for / and %25 for % in a value"
      )
    }
  }

  private static func ports(in options: UnsafeMutablePointer<PQconninfoOption>) -> [Substring] {
    let all = sequence(first: options) { $0 + 1 }.prefix { $0.pointee.keyword != nil }
    return line(all.first { line($0.pointee.keyword) == "port" }?.pointee.val).split(separator: ",")
  }

  private var lastProblem: Problem { Problem(.unavailable, Self.line(PQerrorMessage(handle))) }

  private static func line(_ text: UnsafePointer<CChar>?) -> String {
    text.map { String(cString: $0).split(whereSeparator: \.isWhitespace).joined(separator: " ") } ?? ""
  }

  /// The whole transaction is one message, so it never stays open while the server waits for the node. Only a message
  /// without parameters can have several statements.
  func run(_ statement: String, with parameter: Bytes) throws(Problem) -> Bytes {
    let text = parameter.text
    guard let literal = PQescapeLiteral(handle, text, text.utf8.count) else { throw lastProblem }
    defer { PQfreemem(literal) }
    let call = statement.split(separator: "$", maxSplits: 1)
    precondition(call.count == 2 && call[1].hasPrefix("1"), "a statement has one parameter")
    let query = "\(Self.preamble) \(call[0])\(String(cString: literal))\(call[1].dropFirst())"
    guard PQsendQuery(handle, query) == 1 else { throw lastProblem }
    var value: Bytes?
    // The commit follows the row, and can still fail.
    while let result = try nextResult() {
      defer { PQclear(result) }
      if PQresultStatus(result) == PGRES_COMMAND_OK { continue }
      guard PQresultStatus(result) == PGRES_TUPLES_OK, PQntuples(result) == 1, PQnfields(result) == 1 else {
        let (code, message) = (
          PQresultErrorField(result, Int32(UInt8(ascii: "C"))), PQresultErrorField(result, Int32(UInt8(ascii: "M")))
        )
        guard message != nil else { throw lastProblem }
        let detail = Self.line(message) + (Self.advice[Self.line(code)] ?? "")
        throw Problem(Self.missing.contains(Self.line(code)) ? .notFound : .unavailable, detail)
      }
      value = Bytes(
        copying: UnsafeRawBufferPointer(start: PQgetvalue(result, 0, 0), count: Int(PQgetlength(result, 0, 0))))
    }
    guard let value else { throw lastProblem }
    return value
  }

  private func nextResult() throws(Problem) -> OpaquePointer? {
    while PQisBusy(handle) == 1 {
      var socket = pollfd(fd: PQsocket(handle), events: Int16(POLLIN), revents: 0)
      guard poll(&socket, 1, Self.timeoutSeconds * 1000) != 0 else {
        throw Problem(.unavailable, "the database has not answered for \(Self.timeoutSeconds) seconds")
      }
      guard PQconsumeInput(handle) == 1 else { throw lastProblem }
    }
    return PQgetResult(handle)
  }
}
