import Core
import ManagedAccess
import TestSupport
import Testing

@testable import Presence

@Suite struct CodedSampleTests {
  @Test("The samples of the coded types still mean the same")
  func formatSamples() throws {
    let found = CodedTypes()
    #expect(found.generic == ["ListOperation", "ListAnswer", "Item"], "add the uses of the new generic type below")
    let rows = found.concrete.compactMap { $0 as? any ListedRow.Type }
    let types = found.concrete + rows.flatMap { lists(of: $0) }
    let generator = try makeGenerator()
    var samples = try FormatSamples("coded")
    for (name, type) in types.map({ (CodedTypes.name(of: $0), $0) }).sorted(by: { $0.0 < $1.0 }) {
      do {
        try samples.check(name, examples: generator.examples(of: type)) { bytes in
          let value = try type.init(decoding: bytes)
          return (value, try value.encoded())
        }
      } catch { Issue.record(error, "\(name)") }
    }
    try samples.finish()
  }

  private func lists<Row: ListedRow>(of row: Row.Type) -> [any Coded.Type] {
    [ListOperation<Row>.self, ListAnswer<Row>.self, ListTable<Row>.Item.self]
  }

  private func makeGenerator() throws -> ExampleGenerator {
    let generator = ExampleGenerator()
    let splits = [
      ShardMap.Split(ShardID(0), by: .hash(together: []), at: Offset(5), slot: 6),
      ShardMap.Split(ShardID(1), by: .filter(try Filter("a/#")), at: Offset(7), slot: 8),
    ]
    try generator.provide([ShardMap(2), ShardMap(splits: splits, isComplete: false)])
    let packed = Bytes(written: { buffer in
      Bytes("a/b").withUnsafeBytes { CountQuestions.append($0, withPatterns: true, to: &buffer) }
    })
    try generator.provide([true, false].map { CountQuestions(packed: packed, awaitsCommit: $0) })
    var cursor = Cursor(cluster: ClusterID(1), positions: [Position(ShardID(2), Offset(3))])
    cursor.known = [Position(ShardID(4), Offset(5))]
    try generator.provide([cursor])
    return generator
  }
}
