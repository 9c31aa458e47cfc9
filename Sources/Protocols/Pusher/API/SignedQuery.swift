internal import Access
internal import COpenSSL
internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer

/// The query parameters of a Pusher request. In the HTTP API, `auth_signature` covers the method, the path and the
/// other parameters, which include a digest of the body.
struct SignedQuery {
  private static let maximumCount = 32

  private var values: [String: String] = [:]

  init(_ range: Range<Int>?, in span: RawSpan) throws(Problem) {
    var pairs = HTTPQuery(range)
    while let pair = pairs.next(in: span) {
      var value = ByteBuffer()
      guard pair.value == nil || pair.decodeValue(in: span, into: &value) else {
        throw Problem(.badRequest, "The query has invalid percent-encoding.")
      }
      let earlier = values.updateValue(value.freeze().text, forKey: span.text(pair.name).lowercased())
      guard earlier == nil, values.count <= Self.maximumCount else {
        throw Problem(.badRequest, "A query can have \(Self.maximumCount) parameters, and each of them once.")
      }
    }
  }

  subscript(name: String) -> String? { values[name] }

  static func authenticate(_ request: RequestHead) throws(Problem) -> Credentials? {
    let edge = request.client.context
    let query = try request.query()
    guard let application = edge.application(withKey: query["auth_key"] ?? "") else { throw .unknownKey }
    try query.checkTime(at: edge.wallTime)
    // Values are signed without escaping, so a crafted `auth_version` could swallow the parameters that follow it.
    guard (query["auth_version"] ?? "1.0") == "1.0" else {
      throw Problem(.unauthorized, "The auth_version must be 1.0.")
    }
    let text = query.signedText(method: request.head.method == .post ? "POST" : "GET", path: request.path)
    return application.serverCredentials(try application.verify(signature: query["auth_signature"] ?? "", of: text))
  }

  func signedText(method: String, path: String) -> String {
    let signed = values.filter { $0.key != "auth_signature" }.sorted { $0.key < $1.key }
    return "\(method)\n\(path)\n" + signed.map { "\($0.key)=\($0.value)" }.joined(separator: "&")
  }

  func checkTime(at time: WallTime) throws(Problem) {
    let seconds = time.milliseconds / 1000
    let tolerance = PusherLimits.clockToleranceSeconds
    guard let given = Int64(self["auth_timestamp"] ?? ""), (seconds - tolerance...seconds + tolerance).contains(given)
    else {
      throw Problem(
        .unauthorized,
        "Timestamp expired: auth_timestamp must be within \(tolerance) s of the node's time. Check the clocks.")
    }
  }

  func check(body: Bytes) throws(Problem) {
    if body.isEmpty, self["body_md5"] == nil { return }
    var digest = [UInt8](repeating: 0, count: 16)
    guard body.withUnsafeBytes({ EVP_Digest($0.baseAddress, $0.count, &digest, nil, EVP_md5(), nil) }) == 1 else {
      throw Problem(.internalError, "The OpenSSL of this node does not support MD5, which this API needs.")
    }
    guard self["body_md5"]?.lowercased() == digest.hexadecimal else {
      throw Problem(.unauthorized, "The parameter body_md5 is not the MD5 of the body.")
    }
  }
}

extension RequestHead {
  var path: String { headSpan.text(head.path) }

  func query() throws(Problem) -> SignedQuery { try SignedQuery(head.query, in: headSpan) }
}
