public import Core

/// A request of an administrator about the things that clients have created. An edge sends it to all shards.
public enum OwnedOperation: Sendable {
  /// The first `limit` items whose `id` follows `after`.
  case list(OwnedSelection, after: Bytes, limit: Int)
  case remove(OwnedSelection)
}

/// Some of the things that clients have created.
public struct OwnedSelection: Hashable, Sendable {
  public enum Kind: UInt8, Sendable, CaseIterable {
    case consumers = 1
    case sessions = 2
    case sharedSubscriptions = 3
    case keys = 4
  }

  /// Client identifiers are the longest names.
  public static let maximumNameLength = SessionChange.maximumClientLength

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
    func matches(_ wanted: Bytes?, _ part: UnsafeRawBufferPointer) -> Bool { wanted?.withUnsafeBytes { $0.isEqual(to: part) } ?? true }
    return matches(owner?.bytes, parts.owner) && matches(name, parts.name)
  }
}

// A selection is u8 kind and u8 flags (1 owner, 2 name), then a long field for each flag. The log and the links use the same format.

extension ByteBuffer {
  public mutating func append(selection: OwnedSelection) {
    append(selection.kind.rawValue)
    append(UInt8(selection.owner == nil ? 0 : 1) | UInt8(selection.name == nil ? 0 : 2))
    if let owner = selection.owner { append(longField: owner.bytes) }
    if let name = selection.name { append(longField: name) }
  }
}

extension FieldReader {
  /// Nil if the bytes are not a valid selection. Throws if they end too early.
  @_lifetime(self: copy self)
  public mutating func ownedSelection() throws(Failure) -> OwnedSelection? {
    guard let kind = OwnedSelection.Kind(rawValue: try u8()) else { return nil }
    var selection = OwnedSelection(kind)
    let flags = try u8()
    guard flags <= 3 else { return nil }
    if flags & 1 != 0 {
      guard let owner = try itemOwner() else { return nil }
      selection.owner = owner
    }
    if flags & 2 != 0 {
      guard let name = try longField(atMost: OwnedSelection.maximumNameLength) else { return nil }
      selection.name = name
    }
    return selection
  }

  /// An owner in a long field; nil if it is not valid.
  @_lifetime(self: copy self)
  public mutating func itemOwner() throws(Failure) -> Owner? { try longField(atMost: Owner.maximumLength).flatMap { Owner($0.text) } }
}
