public import Core

/// The filter of a shared subscription: `$share/GROUP/FILTER` ([MQTT-4.8.2-1], [MQTT-4.8.2-2]).
public struct MQTTSharedFilter: Hashable, Sendable {
  private static let prefix: StaticString = "$share/"

  public let group: Bytes
  public let filter: Bytes

  /// Whether `filter` belongs to a shared subscription, valid or not.
  public static func isShared(_ filter: Bytes) -> Bool {
    filter.bytes.starts(with: prefix)
  }

  /// Returns nil if `bytes` is not the filter of a shared subscription, if the group is empty or contains a wildcard,
  /// or if the filter in it is not valid.
  public init?(_ bytes: Bytes) {
    guard MQTTSharedFilter.isShared(bytes) else { return nil }
    let start = MQTTSharedFilter.prefix.utf8CodeUnitCount
    let slash = bytes.bytes.firstIndex(of: UInt8(ascii: "/"), from: start)
    guard let slash, slash > start else { return nil }
    group = bytes.slice(start..<slash)
    filter = bytes.slice(slash + 1..<bytes.count)
    if Filter.hasWildcard(group.bytes) || Filter.validationError(filter.bytes) != nil { return nil }
  }
}
