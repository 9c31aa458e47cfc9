import Core
import TestSupport
import Testing

@testable import MQTT

/// Compares the components of a channel with simple models.
@Suite struct ChannelPartsTests {
  private static let seeds = seedsToRun([0x7061_7274, 12])

  @Test("MQTTIdentifierSet behaves like a Set", arguments: seeds)
  func identifiers(seed: UInt64) {
    print("seed \(seed)")
    var chance = SeededGenerator(seed: seed)
    var set = MQTTIdentifierSet()
    var model: Set<UInt16> = []
    for step in 0..<20_000 {
      // A few identifiers that are close together, so that runs collide and wrap around, and occasionally any
      // identifier.
      let identifier = chance.below(20) == 0 ? UInt16(1 + chance.below(0xffff)) : UInt16(1 + chance.below(40) * 16)
      if chance.below(2) == 0 {
        let isNew = set.insert(identifier)
        #expect(isNew == !model.contains(identifier))
        model.insert(identifier)
      } else {
        let wasThere = set.remove(identifier)
        #expect(wasThere == model.contains(identifier))
        model.remove(identifier)
      }
      #expect(set.count == model.count)
      if step % 100 == 0 {
        #expect(set.sorted == model.sorted())
        for identifier in stride(from: UInt16(1), to: 700, by: 7) {
          #expect(set.contains(identifier) == model.contains(identifier))
        }
      }
    }
  }

  @Test("MQTTIdentifierSet can contain all packet identifiers")
  func allIdentifiers() {
    var set = MQTTIdentifierSet()
    for identifier in UInt16(1)...0xffff { set.insert(identifier) }
    #expect(set.count == 0xffff)
    #expect(set.sorted == Array(1...0xffff))
    var removed = 0
    for identifier in UInt16(1)...0xffff where set.remove(identifier) { removed += 1 }
    #expect(removed == 0xffff && set.isEmpty)
  }
}
