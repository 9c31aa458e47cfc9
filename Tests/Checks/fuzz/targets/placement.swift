// max_len: 2048
import Core
import Placement
import TestSupport

private let definition = ClusterDefinition(
  cluster: ClusterID(7),
  settings: ClusterFormationSettings(expectedBrokers: 3, first: ClusterSettings()),
  members: [NodeID(1), NodeID(2), NodeID(3)])

/// The first byte selects the format of the rest.
@_cdecl("LLVMFuzzerInitialize")
public func initialize(_: UnsafeMutableRawPointer?, _: UnsafeMutableRawPointer?) -> CInt {
  plant {
    let messages: [ClusterFormationMessage] = [
      .propose(definition), .confirm(ClusterID(7)), .refuse(ClusterID(7), .lowerBrokerExists), .withdraw(ClusterID(7)),
      .start(definition),
      .started(ClusterID(7)),
    ]
    var state = MembershipState()
    for command in [MembershipCommand.drain(NodeID(1)), .leave(NodeID(2)), .leave(NodeID(3)), .remove(NodeID(3))] {
      try? state.apply(command)
    }
    let orders: [PlacementOrder] = [
      .step(.addLearner(ShardID(3), NodeID(1))), .step(.promote(ShardID(3), NodeID(1))),
      .step(.remove(ShardID(3), NodeID(1))),
      .step(.transferLeadership(ShardID(3), to: NodeID(1))), .dismiss(NodeID(1)),
      .deleteReplica(term: 3, last: Offset(9)),
    ]
    var inputs = messages.map { message in [0] + message.encodedWithinLimits().array }
    inputs += orders.map { order in [1] + order.encodedWithinLimits().array }
    inputs.append([2] + MembershipState().encodedWithinLimits().array)
    inputs.append([2] + state.encodedWithinLimits().array)
    inputs.append([3] + ClusterFormationRecord.formed(definition).encodedWithinLimits().array)
    return inputs
  }
  return 0
}

@_cdecl("LLVMFuzzerTestOneInput")
public func test(_ start: UnsafePointer<UInt8>?, _ count: Int) -> CInt {
  let input = copied(start, count)
  guard let form = input.first else { return 0 }
  let bytes = Array(input.dropFirst())
  switch form % 4 {
  case 0:
    guard let message = try? ClusterFormationMessage(decoding: Bytes(bytes)) else { return 0 }
    insist(message.encodedWithinLimits().array.equalsWithoutAdditions(bytes), "\(message) is encoded differently")
  case 1:
    guard let order = try? PlacementOrder(decoding: Bytes(bytes)) else { return 0 }
    insist(order.encodedWithinLimits().array.equalsWithoutAdditions(bytes), "\(order) is encoded differently")
  case 2:
    guard let state = try? MembershipState(decoding: Bytes(bytes)) else { return 0 }
    insist(state.encodedWithinLimits().array.equalsWithoutAdditions(bytes), "\(state) is encoded differently")
  default:
    guard let record = try? ClusterFormationRecord(decoding: Bytes(bytes)) else { return 0 }
    insist(record.encodedWithinLimits().array.equalsWithoutAdditions(bytes), "\(record) is encoded differently")
  }
  return 0
}
