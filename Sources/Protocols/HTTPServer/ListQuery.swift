public import Core
public import EdgeKit
public import JSON
internal import ShardAPI

/// The parameters that all lists for administrators have.
public struct ListQuery {
  public static let maximumSearchLength = 1024

  /// Text that must occur in an item's name. Empty selects all items.
  public var search = Bytes()
  /// The sort key of the previous page's last item. Empty for the first page.
  public var after = Bytes()
  public var limit = OwnedPage.maximumItems

  /// `other` gets the parameters that only this list has.
  public init(
    _ request: Request,
    other: (_ name: String, _ value: String) throws(Problem) -> Void = { name, _ throws(Problem) in
      throw Problem(unknownParameter: name)
    }
  )
    throws(Problem)
  {
    try request.parameters { name, value throws(Problem) in
      if ["search", "after", "limit"].contains(name) { try apply(name, value) } else { try other(name, value) }
    }
  }

  private mutating func apply(_ name: String, _ value: String) throws(Problem) {
    switch name {
    case "search":
      guard value.utf8.count <= Self.maximumSearchLength else {
        throw Problem(.badRequest, "'search' can have \(Self.maximumSearchLength) bytes.")
      }
      search = Bytes(value)
    case "after":
      var key = ByteBuffer()
      guard Base64.append(decoded: Bytes(value).bytes, variant: .urlSafe, into: &key),
        key.count <= OwnedItem.maximumIDLength
      else {
        throw .invalidPage
      }
      after = key.freeze()
    default:
      limit = Int(value) ?? 0
      guard (1...OwnedPage.maximumItems).contains(limit) else {
        throw Problem(.badRequest, "'limit' must be 1 to \(OwnedPage.maximumItems).")
      }
    }
  }
}

extension Problem {
  public static var invalidPage: Problem {
    Problem(.badRequest, "'after' must be the value of 'next' in the previous page.")
  }
}

extension JSONBuilder {
  /// Writes a value for the parameter `after`.
  public mutating func member(_ name: StaticString, pageKey: Bytes) {
    var text = ByteBuffer()
    Base64.append(encoded: pageKey.bytes, into: &text)
    member(name, String(text.freeze().text.compactMap { $0 == "+" ? "-" : $0 == "/" ? "_" : $0 == "=" ? nil : $0 }))
  }

  /// Follows the items of a list. `next` is the sort key after which the next page begins, and `missing` names what has
  /// not answered.
  public mutating func endList(next: Bytes?, missing: [String] = []) {
    if let next { member("next", pageKey: next) }
    if !missing.isEmpty { array("missing") { json in for name in missing { json.member(nil, name) } } }
  }
}
