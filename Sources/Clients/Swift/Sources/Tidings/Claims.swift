import Foundation

/// What the client reads of a token or a grant. Only the node verifies it.
struct Claims: Decodable {
  /// The seconds before its expiry at which a token is replaced. A token with a short life is replaced after half of
  /// it.
  static let renewBefore: TimeInterval = 60

  private struct Permissions: Decodable {
    let subscribe, publish, manage: [String]?
  }

  private var expiry: Double?
  private var permissions: Permissions?

  private enum CodingKeys: CodingKey { case exp, tidings }

  /// A token need not be a JWT, and then has no claims.
  init(of token: String) {
    guard let part = token.split(separator: ".").dropFirst().first else { return }
    let base64 =
      String(part.map { $0 == "-" ? "+" : $0 == "_" ? "/" : $0 }) + String(repeating: "=", count: -part.count & 3)
    if let json = Data(base64Encoded: base64), let claims = try? JSONDecoder().decode(Claims.self, from: json) {
      self = claims
    }
  }

  init(from decoder: any Decoder) throws {
    let fields = try decoder.container(keyedBy: CodingKeys.self)
    expiry = try? fields.decode(Double.self, forKey: .exp)
    // In a grant, `publish` is not a list.
    permissions = try? fields.decode(Permissions.self, forKey: .tidings)
  }

  /// If the expiry is unknown or this clock is wrong, the node's refusal causes the renewal.
  var renewalTime: Date {
    let left = expiry.map { Date(timeIntervalSince1970: $0).timeIntervalSinceNow } ?? 0
    return left > 0 ? Date(timeIntervalSinceNow: max(left / 2, left - Claims.renewBefore)) : .distantFuture
  }

  /// If the token seems expired when it is new, this clock is wrong.
  var expiryTime: Date {
    expiry.map(Date.init(timeIntervalSince1970:)).flatMap { $0 > Date() ? $0 : nil } ?? .distantFuture
  }

  /// A filter with wildcards has no grant, and a topic that the token allows needs none.
  func needsGrant(_ topic: Topic, toPublish: Bool) -> Bool {
    let lists = toPublish ? [permissions?.publish, permissions?.manage] : [permissions?.subscribe]
    return !topic.hasWildcard && !lists.contains { $0?.contains { Topic($0).matches(topic) } == true }
  }
}
