internal import Core

extension FieldReader<PlacementDecodingError> {
  @_lifetime(self: copy self)
  mutating func cluster() throws(PlacementDecodingError) -> ClusterID {
    let value = try u64()
    let cluster = ClusterID(value)
    // An identity has 48 bits. A larger value is an error and is not truncated.
    guard cluster.value == value else { throw .malformed }
    return cluster
  }

  @_lifetime(self: copy self)
  mutating func shardMap() throws(PlacementDecodingError) -> ShardMap {
    let length = Int(try u16())
    let range = try skip(length)
    do throws(TopicError) { return try ShardMap(text: text(range) ?? "") } catch { throw .malformed }
  }

  @_lifetime(self: copy self)
  mutating func clusterSettings() throws(PlacementDecodingError) -> ClusterSettings {
    let length = Int(try u16())
    let range = try skip(length)
    do throws(CodingError) { return try ClusterSettings(decoding: Bytes(copying: bytes.extracting(range))) } catch {
      throw .malformed
    }
  }

  @_lifetime(self: copy self)
  mutating func nodes(atMost limit: Int) throws(PlacementDecodingError) -> [NodeID] {
    let count = Int(try u16())
    guard count <= limit else { throw .malformed }
    var nodes: [NodeID] = []
    for _ in 0..<count { nodes.append(try node()) }
    return nodes
  }
}

extension ByteBuffer {
  mutating func append(_ nodes: [NodeID]) {
    append(littleEndian: UInt16(nodes.count))
    for node in nodes { append(littleEndian: node.value) }
  }
}
