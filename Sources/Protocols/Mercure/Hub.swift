internal import Access
internal import Core
internal import EdgeKit

/// The settings of one Mercure hub, from the `--applications` file.
///
/// A subscriber can resume after any update, even one on other topics. That requires a single order of all updates, so
/// all topics of a hub are in one shard.
struct Hub: ApplicationSettings {
  static let protocolName = "mercure"
  static let needsCommonOrder = true
  static let path = "/.well-known/mercure"
  /// The names in Mercure 1.0, in its debug mode without HTTPS, and in Mercure 0.x.
  private static let defaultCookies = ["__Secure-mercure_access_token", "mercure_access_token", "mercureAuthorization"]
  private static let anyHost = "no hosts"

  let topics: HubTopics
  let identifiers: [String]
  let publisherKeys: ApplicationKeys
  let subscriberKeys: ApplicationKeys
  /// Nil if subscribers need a token.
  let anonymous: ApplicationProof?
  let tracksSubscriptions: Bool
  let cookies: [String]
  /// What tokens must have as `iss` and `aud`. An empty list accepts all.
  let issuers: [String]
  let audiences: [String]

  init(_ fields: inout ApplicationFields) throws(AccessFileError) {
    topics = HubTopics(prefix: fields.application.prefix)
    let hosts = try fields.texts("hosts")
    identifiers = hosts.isEmpty ? [Self.anyHost] : hosts.map(Self.identifier)
    publisherKeys = try fields.keys("publisherKeys")
    subscriberKeys = try fields.keys("subscriberKeys")
    anonymous = try fields.flag("anonymous") ? fields.publicProof("anonymous") : nil
    tracksSubscriptions = try fields.flag("subscriptions")
    let names = try fields.texts("cookies")
    cookies = names.isEmpty ? Self.defaultCookies : names
    issuers = try fields.texts("issuers")
    audiences = try fields.texts("audiences")
    guard anonymous != nil || !subscriberKeys.isEmpty else {
      throw fields.error("nobody could subscribe", hint: "add 'subscriberKeys', or 'anonymous: true'")
    }
  }

  private static func identifier(ofHost host: String) -> String { "host \(host.lowercased())" }

  /// All hubs have the same path, so the header `Host` tells them apart.
  static func find(at authority: String, _ edge: EdgeContext) throws(Problem) -> Hub {
    let end = authority.hasSuffix("]") ? nil : authority.lastIndex(of: ":")
    let host = String(authority[..<(end ?? authority.endIndex)])
    for identifier in [identifier(ofHost: host), anyHost] {
      if let hub: Hub = edge.accessControl?.applications.identified(by: identifier) { return hub }
    }
    throw Problem(.notFound, "There is no Mercure hub for this host name. Add one to the file of --applications.")
  }

  func requireOneShard(in edge: EdgeContext) throws(Problem) {
    guard edge.shardMap.shards(of: topics.all).count == 1 else {
      throw Problem(
        .internalError, "The topics '\(topics.all)' are in several shards. Restore a backup that merges them into one."
      )
    }
  }
}
