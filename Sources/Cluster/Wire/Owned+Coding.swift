internal import Core
internal import Feeds

// A request is u8 is removal and the selection (see Feeds); for a list also a long field with the id to start after, and u32 limit.
// A page is u32 removed, u8 has more and u32 count, then a long field with the id, u8 has consumer and the consumer each.

extension ByteBuffer {
  mutating func append(_ operation: OwnedOperation) throws(WireError) {
    switch operation {
    case .list(let selection, let after, let limit):
      append(boolean: false)
      append(selection: selection)
      append(longField: after)
      try append(number: limit, atMost: OwnedPage.maximumItems)
    case .remove(let selection):
      append(boolean: true)
      append(selection: selection)
    }
  }

  mutating func append(_ page: OwnedPage) throws(WireError) {
    try append(number: page.removed, atMost: Int(UInt32.max))
    append(boolean: page.hasMore)
    try append(count: page.items.count, atMost: OwnedPage.maximumItems)
    for item in page.items {
      append(longField: item.id)
      append(boolean: item.consumer != nil)
      if let consumer = item.consumer { try append(consumer) }
    }
  }
}

extension FieldReader<WireError> {
  @_lifetime(self: copy self)
  mutating func ownedOperation() throws(WireError) -> OwnedOperation {
    let isRemoval = try boolean()
    guard let selection = try ownedSelection() else { throw .contradiction }
    if isRemoval { return .remove(selection) }
    let after = try itemID()
    return .list(selection, after: after, limit: try number(atMost: OwnedPage.maximumItems))
  }

  @_lifetime(self: copy self)
  mutating func ownedPage() throws(WireError) -> OwnedPage {
    let removed = Int(try u32())
    let hasMore = try boolean()
    var items: [OwnedItem] = []
    for _ in 0..<(try count(atMost: OwnedPage.maximumItems, size: 5)) {
      let id = try itemID()
      items.append(OwnedItem(id: id, consumer: try boolean() ? try consumer() : nil))
    }
    return OwnedPage(items: items, hasMore: hasMore, removed: removed)
  }

  @_lifetime(self: copy self)
  private mutating func itemID() throws(WireError) -> Bytes {
    guard let id = try longField(atMost: OwnedItem.maximumIDLength) else { throw .tooLong }
    return id
  }
}
