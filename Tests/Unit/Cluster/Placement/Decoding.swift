import Core

@testable import Placement

// Decode bytes, or return nil if they are rejected.

func decodeFormationMessage(_ bytes: [UInt8]) -> ClusterFormationMessage? {
  do throws(PlacementDecodingError) { return try ClusterFormationMessage(decoding: bytes.span.bytes) } catch {
    return nil
  }
}

func decodeFormationRecord(_ bytes: [UInt8]) -> ClusterFormationRecord? {
  do throws(PlacementDecodingError) { return try ClusterFormationRecord(decoding: bytes.span.bytes) } catch {
    return nil
  }
}
