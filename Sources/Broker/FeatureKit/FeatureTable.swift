public import Core
public import ShardAPI

/// The replicated state of a feature in one shard. It is a value, changes only by entries of the log, and is the same
/// on all replicas.
///
/// Other threads encode and divide copies of it, so it must contain no objects that change. A table that can be large
/// keeps its rows in a `PagedTable` or in `Rows`.
public protocol FeatureTable: SendableMetatype {
  associatedtype Command: Coded
  /// The result of a command, which the leader that proposed it receives.
  associatedtype Outcome
  /// One part of a snapshot, such as one row.
  associatedtype Item: Coded
  /// The result of a removal by an administrator, which the leader receives.
  associatedtype Removal

  static var feature: FeatureTag { get }

  /// The format level that a command needs, if the command was added after its feature. The command is refused until
  /// the cluster has this level.
  static func level(of command: Command) -> FormatLevel

  init()

  /// Applies the command at `offset` in the log. It may refuse the command, but must not fail in any other way.
  mutating func apply(_ command: Command, at offset: Offset, time: WallTime) -> Result<Outcome, ShardError>

  /// Sets what later commands may make the table hold. It removes nothing. A table that clients cannot enlarge needs no
  /// limit.
  mutating func limit(to memory: ShardMemory)
  /// About how many bytes the table takes. They count for that limit, and for the estimated size of the shard's state. There
  /// is no default, so that no table can be forgotten.
  var memory: Int { get }

  /// Called after a split, when both shards have a copy of the table. Removes the rows that belong to the other shard.
  mutating func keep(_ half: ShardHalf)

  /// The items, in the same order on all replicas. They are requested a few at a time. Each must be within the limits
  /// of its coding.
  func snapshot() -> (count: Int, item: (Int) -> Item)

  /// Adds the next item of a snapshot. Returns false if it contradicts the earlier ones.
  mutating func restore(_ item: Item) -> Bool

  /// Offers everything that clients have created to an administrator's list.
  func list(into listing: inout OwnedListing)

  /// Removes the selected entries, and returns their number.
  mutating func remove(_ selection: OwnedSelection) -> (count: Int, removal: Removal)
}

/// The table of a feature that stores nothing.
public struct NoTable: FeatureTable {
  public static let feature = FeatureTag.blank

  public init() {}

  public var memory: Int { 0 }

  public func apply(_ command: Never, at offset: Offset, time: WallTime) -> Result<Void, ShardError> {}
  public func snapshot() -> (count: Int, item: (Int) -> Never) {
    (0, { _ in preconditionFailure("there are no items") })
  }
  public func keep(_ half: ShardHalf) {}
  public func restore(_ item: Never) -> Bool {}
  public func list(into listing: inout OwnedListing) {}
  public func remove(_ selection: OwnedSelection) -> (count: Int, removal: Void) { (0, ()) }
}

/// The feature tables of one shard, type-erased for code that does not know the features.
public struct FeatureTables {
  /// Sorted by tag.
  private var others: [any FeatureTable]
  /// The topic table, whose index follows those of `others`. It has no `didSet`, because that would copy the table for
  /// each change.
  package private(set) var ofTopics: (any TopicTable)?
  /// The number of rows in `ofTopics`. While it is 0, applying a message costs only this one comparison.
  package private(set) var topicCount = 0
  private let tags: [FeatureTag]

  /// Empty tables.
  public init(_ types: [any FeatureTable.Type] = []) {
    let types = types.filter { $0 != NoTable.self }.sorted { $0.feature.value < $1.feature.value }
    let topicTypes = types.compactMap { $0 as? any TopicTable.Type }
    others = types.filter { !($0 is any TopicTable.Type) }.map { $0.init() }
    ofTopics = topicTypes.first?.init()
    tags = others.map { type(of: $0).feature } + topicTypes.map { $0.feature }
    precondition(Set(tags).count == tags.count, "two tables have the same tag")
    precondition(topicTypes.count <= 1, "a shard can have only one table of topics")
  }

  private mutating func countTopics() { topicCount = ofTopics?.count ?? 0 }

  /// See `TopicTable.apply`.
  package mutating func apply(_ record: RecordView, newest: @autoclosure () -> Offset) {
    ofTopics?.apply(record, newest: newest())
    countTopics()
  }

  /// See `TopicTable.forget`.
  package mutating func forget(rowAt index: Int, before first: Offset, _ newest: (UnsafeRawBufferPointer) -> Offset)
    -> Bool
  {
    defer { countTopics() }
    return ofTopics?.forget(rowAt: index, before: first, newest) ?? false
  }

  package var all: [any FeatureTable] { tags.indices.map { self[$0] } }

  package func index(of feature: FeatureTag) -> Int? { tags.firstIndex(of: feature) }

  package subscript(index: Int) -> any FeatureTable {
    get { if index < others.count { others[index] } else if let ofTopics { ofTopics } else { NoTable() } }
    _modify {
      if index < others.count {
        yield &others[index]
      } else {
        var table = self[index]
        ofTopics = nil
        defer {
          ofTopics = table as? any TopicTable
          countTopics()
        }
        yield &table
      }
    }
  }

  /// The table must be one of those that were passed to `init`.
  public subscript<Table: FeatureTable>(type: Table.Type) -> Table {
    get {
      guard let index = index(of: Table.feature), let table = self[index] as? Table else {
        preconditionFailure("the shard has no \(type)")
      }
      return table
    }
    _modify {
      var table = self[type]
      let index = index(of: Table.feature)!
      // A second reference would cause a copy of the table's contents.
      self[index] = NoTable()
      defer { self[index] = table }
      yield &table
    }
  }
}

extension FeatureTable {
  public static func level(of command: Command) -> FormatLevel { .baseline }
  public mutating func limit(to memory: ShardMemory) {}

  package func decode(command: FeatureMessage) throws(CodingError) -> FeatureMessage {
    .value(try command.decode(as: Command.self))
  }

  /// The command comes from `decode(command:)`.
  package mutating func apply(decoded command: FeatureMessage, at offset: Offset, time: WallTime) -> Result<
    Any, ShardError
  > {
    do throws(CodingError) {
      return apply(try command.decode(as: Command.self), at: offset, time: time).map { $0 }
    } catch { return .failure(.invalid("\(error)")) }
  }

  package mutating func restore(encoded item: UnsafeRawBufferPointer) throws(CodingError) -> Bool {
    restore(try Coder.decode(Item.self, from: item.bytes))
  }

  package func snapshotItems() -> (count: Int, item: (Int) -> any Coded) {
    let (count, item) = snapshot()
    return (count, { item($0) })
  }

  package mutating func removeSelected(_ selection: OwnedSelection) -> (count: Int, removal: Any) {
    let (count, removal) = remove(selection)
    return (count, removal)
  }
}
