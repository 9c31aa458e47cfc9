public import Core

/// A request of an administrator about the things that clients have created. An edge sends it to all shards.
public enum OwnedOperation: Sendable {
  /// The first `limit` items whose `id` follows `after`.
  case list(OwnedSelection, after: Bytes, limit: Int)
  case remove(OwnedSelection)
}

/// Some of the things that clients have created.
public struct OwnedSelection: Hashable, Sendable {
  /// The feature that stores them, or `keys`.
  public typealias Kind = FeatureTag

  public static let maximumNameLength = Owner.maximumStoredNameLength

  public var kind: Kind
  /// Nil selects all owners.
  public var owner: Owner?
  /// The name that the client has chosen. Nil selects all names.
  public var name: Bytes?

  public init(_ kind: Kind, owner: Owner? = nil, name: Bytes? = nil) {
    self.kind = kind
    self.owner = owner
    self.name = name
  }

  /// Whether a stored name is selected.
  public func contains(_ stored: UnsafeRawBufferPointer) -> Bool {
    let parts = Owner.split(stored)
    func matches(_ wanted: Bytes?, _ part: UnsafeRawBufferPointer) -> Bool {
      wanted?.withUnsafeBytes { $0.isEqual(to: part) } ?? true
    }
    return matches(owner?.bytes, parts.owner) && matches(name, parts.name)
  }
}

extension FeatureTag {
  /// Selects idempotency keys, which the shard stores itself. No feature has this tag.
  public static let keys = FeatureTag(255)
}

extension OwnedSelection: Coded {
  public static let blanks = [OwnedSelection(.keys)]

  public func coded(by c: Coder) -> Self {
    Self(
      c.value(kind), owner: c.optional(owner),
      name: c.optional(name, blank: Bytes()) { c.bytes($0, atMost: Self.maximumNameLength) })
  }
}

extension OwnedOperation: Coded {
  public static let blanks: [Self] = [.list(.blank, after: Bytes(), limit: 0), .remove(.blank)]

  public func coded(by c: Coder) -> Self {
    switch self {
    case .list(let selection, let after, let limit):
      c.kind(
        0,
        .list(
          c.value(selection), after: c.bytes(after, atMost: OwnedItem.maximumIDLength),
          limit: c.number(limit, atMost: OwnedPage.maximumItems))
      )
    case .remove(let selection): c.kind(1, .remove(c.value(selection)))
    }
  }
}
