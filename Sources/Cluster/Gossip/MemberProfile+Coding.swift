public import Core

extension MemberProfile: Coded {
  public static let blanks = [Self(role: .all, boot: 0, name: "")]

  public func coded(by c: Coder) -> Self {
    c.version(2)
    var profile = Self(role: c.choice(role), boot: c.number(boot), name: c.text(name, atMost: Self.maximumName))
    profile.version = c.text(version, atMost: Self.maximumVersion)
    profile.clientAddress = c.text(clientAddress, atMost: Self.maximumAddress)
    profile.rack = c.text(rack, atMost: Self.maximumRack)
    profile.cluster = c.optional(cluster)
    profile.bootstrapExpect = c.number(bootstrapExpect)
    profile.isDraining = c.flag(isDraining)
    profile.clusterName = c.added(1, clusterName, blank: "") { c.text($0, atMost: Self.maximumName) }
    profile.accessControl = c.added(2, accessControl, blank: .onThisNode) { c.choice($0) }
    profile.ancestors =
      c.added(3, ancestors.isEmpty ? nil : ancestors, blank: []) { c.list($0, atMost: Ancestor.maximumCount) } ?? []
    profile.bootstrap = c.added(4, bootstrap, blank: .awaitsInit) { c.choice($0) }
    return profile
  }

  init(received bytes: Bytes) throws(GossipError) {
    guard bytes.count <= GossipLimits.profile, let profile = try? Self(decoding: bytes) else { throw .malformedProfile }
    self = profile
  }
}
