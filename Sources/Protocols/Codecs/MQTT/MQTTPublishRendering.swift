public import Core

/// A message that is encoded once for all subscribers with the same protocol version.
///
/// The encoded message is a complete PUBLISH with QoS 0. Subscribers without values of their own receive it unchanged.
/// All others receive their own head, followed by `rest`, which is a part of the same bytes. Do not keep a rendering
/// for long, because it contains the message expiry at the time of encoding.
public struct MQTTPublishRendering: Equatable, Sendable {
  public let version: MQTTVersion
  /// The range of the topic. All ranges here are relative to the first byte of the rendering.
  public let topic: Range<Int>
  /// The range that all subscribers receive: the shared properties (5.0) and the payload.
  public let rest: Range<Int>
  /// The size of the shared properties at the beginning of `rest`, or 0 before 5.0.
  public let sharedPropertySize: Int

  /// The size of the encoded message in bytes.
  public var size: Int { rest.upperBound }

  private var payloadSize: Int { rest.count - sharedPropertySize }

  /// Appends a complete PUBLISH with QoS 0 and returns the ranges of its parts. `properties` are those that all
  /// subscribers share, encoded without their length. They are omitted before 5.0.
  public static func append(
    _ version: MQTTVersion, topic: RawSpan, properties: RawSpan, payload: RawSpan, into buffer: inout ByteBuffer
  ) -> MQTTPublishRendering {
    let start = buffer.count
    MQTTPublishHead().append(version, topic: topic, properties: properties, payload: payload, into: &buffer)
    let size = buffer.count - start
    let shared = version == .v5 ? properties.byteCount : 0
    let restStart = size - payload.byteCount - shared
    let topicEnd = restStart - (version == .v5 ? MQTTVariableInteger.size(of: shared) : 0)
    return MQTTPublishRendering(
      version: version, topic: topicEnd - topic.byteCount..<topicEnd, rest: restStart..<size, sharedPropertySize: shared
    )
  }

  /// The size of the packet that consists of `head` and the rest.
  public func encodedSize(_ head: MQTTPublishHead) -> Int {
    head.encodedSize(version, topicSize: topic.count, sharedPropertySize: sharedPropertySize, payloadSize: payloadSize)
  }

  /// Appends `head`. The caller must send `rest` after it. `rendering` contains the bytes that the static `append` has
  /// written.
  public func append(_ head: MQTTPublishHead, of rendering: RawSpan, into buffer: inout ByteBuffer) {
    head.append(
      version, topic: rendering.extracting(topic), sharedPropertySize: sharedPropertySize, payloadSize: payloadSize,
      into: &buffer)
  }
}
