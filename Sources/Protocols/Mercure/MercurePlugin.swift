public import Access
public import EdgeKit
internal import HTTP
internal import HTTPServer

/// The Mercure protocol, 0.x and 1.0, for the applications that speak it.
public struct MercurePlugin: Plugin {
  public static var applicationSettings: (any ApplicationSettings.Type)? { Hub.self }

  public init() {}

  public func install(in registry: Registry) {
    let http: HTTPService = registry.service()
    let publishers = Authorizer(for: .publish)
    let subscribers = Authorizer(for: .subscribe)
    let chunked = UpdateStream(registry, isChunked: true)
    let untilClose = UpdateStream(registry, isChunked: false)
    let subscriptions = ActiveSubscriptions(registry)

    http.add([.post], Hub.path, authenticator: publishers.credentials) { request throws(Problem) in
      try Publication.run(request, by: publishers.caller(of: request))
    }
    http.add(
      [.get, .head, .query], Hub.path, .isLongLived, authenticator: subscribers.credentials
    ) {
      request throws(Problem) in
      let stream = request.isChunked ? chunked : untilClose
      try Subscribing(request, by: subscribers.caller(of: request), stream).run(subscriptions)
    }
    for path in [SubscriptionName.root, SubscriptionName.root + "/*"] {
      http.add([.get, .head], path, authenticator: subscribers.credentials) { request throws(Problem) in
        try subscriptions.list(request, for: subscribers.caller(of: request))
      }
    }
  }
}

enum MercureLimits {
  /// Topics of one update.
  static let topics = 100
  /// What the second and all further topics of an update add to the log.
  static let copiedBytes = 2 << 20
  static let idBytes = 1024
  static let retryDigits = 10
  /// Each optional part of a selector doubles its patterns.
  static let optionalParts = 4
  /// Patterns of one request, and of one token. Laravel's 100 channels need up to 400.
  static let patterns = 400
  static let selectorBytes = 32 << 10
  /// Patterns of one request that are tried on one topic.
  static let patternsPerTopic = 64
  /// See `SelectorList.surcharge`.
  static let cheapPatterns = 16
  static let patternSurcharge = 4 << 10
  /// The payloads of all subscriptions of one request. Each is kept and announced separately.
  static let payloadBytes = 128 << 10
}
