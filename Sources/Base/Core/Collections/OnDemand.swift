/// A value that is usually in its initial state, so that `OnDemand` need not store it.
public protocol UsuallyUnused {
  init()
  /// Whether the value is equivalent to a new one from `init()`.
  var isUnused: Bool { get }
}

extension Optional: UsuallyUnused {
  @inlinable public init() { self = nil }
  @inlinable public var isUnused: Bool { self == nil }
}

/// A property wrapper that allocates its value only while the value is in use, and otherwise takes one word. It saves
/// memory in objects that exist once per client.
@propertyWrapper public struct OnDemand<Value: UsuallyUnused> {
  /// Empty, or one element. Unlike a class, an array keeps value semantics through copy-on-write.
  @usableFromInline var storage: [Value] = []

  @inlinable public init() {}

  @inlinable public var wrappedValue: Value {
    @inline(__always) get { storage.first ?? Value() }
    _modify {
      var value = storage.popLast() ?? Value()
      defer { if value.isUnused { storage = [] } else { storage.append(value) } }
      yield &value
    }
  }
}

extension OnDemand: Equatable where Value: Equatable {}
extension OnDemand: Hashable where Value: Hashable {}
extension OnDemand: Sendable where Value: Sendable {}
