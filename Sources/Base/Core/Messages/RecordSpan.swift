/// A record that is borrowed for the duration of one call. It is to `RecordView` what a span is to a pointer.
///
/// A record lives in a batch that is freed after delivery. An encoder that kept the previous topic to compare it with
/// the next would read freed memory. This type is non-escapable, so the compiler rejects code that stores it or any of
/// its parts.
public struct RecordSpan: ~Escapable {
  @usableFromInline package let view: RecordView

  @_lifetime(borrow view)
  @inlinable @inline(__always) init(_ view: borrowing RecordView) { self.view = copy view }

  /// The record that `bytes` begin with, or nil if it is incomplete or its parts do not add up to its length. So no
  /// part can lie outside the bytes. The checksum is not compared, because a record without a stamp has none yet.
  @_lifetime(copy bytes)
  public init?(checking bytes: RawSpan) {
    guard let header = EntryHeader(bytes), header.isCompleteRecord else { return nil }
    view = bytes.withUnsafeBytes { memory in RecordView(trusting: memory.baseAddress.unsafelyUnwrapped) }
  }

  @inlinable public var length: Int { view.length }
  @inlinable public var flags: RecordFlags { view.flags }
  @inlinable public var offset: Offset { view.offset }
  @inlinable public var time: WallTime { view.time }
  @inlinable public var timeToLiveMilliseconds: UInt32 { view.timeToLiveMilliseconds }
  @inlinable public var isUnstored: Bool { view.isUnstored }

  @inlinable @inline(__always) public var topic: RawSpan { @_lifetime(copy self) get { lend(view.topic) } }
  @inlinable @inline(__always) public var type: RawSpan { @_lifetime(copy self) get { lend(view.type) } }
  @inlinable @inline(__always) public var contentType: RawSpan { @_lifetime(copy self) get { lend(view.contentType) } }
  @inlinable @inline(__always) public var properties: RawSpan { @_lifetime(copy self) get { lend(view.properties) } }
  @inlinable @inline(__always) public var sender: RawSpan { @_lifetime(copy self) get { lend(view.sender) } }
  @inlinable @inline(__always) public var payload: RawSpan { @_lifetime(copy self) get { lend(view.payload) } }

  /// The view and its parts must not leave `body`.
  @inlinable @inline(__always) public func withUnsafeView<Value>(_ body: (RecordView) -> Value) -> Value { body(view) }

  @_lifetime(copy self)
  @inlinable @inline(__always) func lend(_ part: UnsafeRawBufferPointer) -> RawSpan {
    let span = unsafe RawSpan(_unsafeBytes: part)
    return unsafe _overrideLifetime(span, copying: self)
  }
}

extension RecordView {
  @inlinable @inline(__always) public var span: RecordSpan { @_lifetime(borrow self) get { RecordSpan(self) } }
}
