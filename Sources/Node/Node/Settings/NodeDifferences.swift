internal import Configuration
internal import Core
internal import EdgeKit

/// A digest of a per-node configuration value that should be equal on all nodes, such as the access rules. Reports
/// carry only the digest, and only to other nodes.
struct Fingerprint: Coded, Equatable {
  static let blanks = [Fingerprint("", of: "")]
  private static let maximumNameLength = 64

  let name: String
  let digest: UInt64

  func coded(by c: Coder) -> Fingerprint {
    Fingerprint(name: c.text(name, atMost: Self.maximumNameLength), digest: c.number(digest))
  }
}

extension Fingerprint {
  init(_ name: String, of text: String) { self.init(name: name, digest: StableHash.of(text: text)) }
}

extension NodePlan {
  var fingerprints: [Fingerprint] {
    let ofClients = configuration.role == .broker ? [] : ServeOption.table.filter(\.mustAgree)
    return [Fingerprint("version", of: edge.version)] + (access?.fingerprints ?? AccessFiles().fingerprints(of: [:]))
      + ofClients.map { Fingerprint("--" + $0.name, of: configuration.sharedOptions[$0.name] ?? $0.defaultText) }
  }
}

extension StatusPage {
  /// How many nodes a sentence names for each value.
  private static let namedNodes = 10

  /// Describes how the nodes differ from each other and from the cluster settings. Differences do not affect the
  /// health, because a rolling change could then never complete.
  var differences: [String] {
    var ignoring: [String: [NodeReport]] = [:]
    var holders: [String: [UInt64: [NodeReport]]] = [:]
    for report in reports {
      for option in report.ignoredOptions { ignoring[option, default: []].append(report) }
      for fingerprint in report.fingerprints {
        holders[fingerprint.name, default: [:]][fingerprint.digest, default: []].append(report)
      }
    }
    let options = ignoring.map { option, nodes in
      "\(names(of: nodes)) \(nodes.count == 1 ? "was" : "were") started with \(option); remove the option, or use 'tidings settings set NAME VALUE'"
    }
    let others = holders.filter { $0.value.count > 1 }.map { name, groups in
      "the nodes differ in \(name): " + groups.values.map { "(\(names(of: $0)))" }.sorted().joined(separator: " and ")
    }
    return options.sorted() + others.sorted()
  }

  private func names(of nodes: [NodeReport]) -> String {
    let names = nodes.map { peers.member($0.node)?.name ?? $0.description?.name ?? $0.node.description }.sorted()
    let rest = names.count - Self.namedNodes
    return names.prefix(Self.namedNodes).joined(separator: ", ") + (rest > 0 ? " and \(rest) more" : "")
  }
}
