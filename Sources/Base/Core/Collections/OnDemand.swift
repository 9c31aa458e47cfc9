/// State that most of its owners do not need most of the time.
public protocol UsuallyUnused {
  init()
  /// Whether `init()` could replace the value.
  var isUnused: Bool { get }
}

extension Optional: UsuallyUnused {
  @inlinable public init() { self = nil }
  @inlinable public var isUnused: Bool { self == nil }
}

/// A property that takes one word while it is unused, and has memory of its own otherwise. It is for objects that exist
/// once per client.
@propertyWrapper public struct OnDemand<Value: UsuallyUnused> {
  /// Has no element, or one. An array keeps the property a value, which is copied when it is changed.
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
