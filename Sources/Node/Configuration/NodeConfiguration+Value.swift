internal import Core

extension NodeConfiguration {
  /// The value that applies if `option` is not set, where the help text does not state it; nil where it does.
  ///
  /// The secret itself never appears here, only the name of its file.
  func defaultValue(of option: String) -> String? {
    switch option {
    case "node": name
    case "cluster": isClustered ? nil : "not opened"
    case "bootstrap-expect": isClustered && role != .edge ? "\(expectedBrokers)" : "not used"
    case "cluster-secret-file": "none"
    case "data": role == .edge ? "none" : nil
    case "event-loops": "\(loopCount)"
    case "memory": ByteSize.rounded(memoryBytes)
    case "user-memory": ByteSize.rounded(memory.user)
    case "max-connections": "\(maximumConnections)"
    case "auth": access.isEmpty ? authentication.rawValue : "by --access"
    default: nil
    }
  }
}
