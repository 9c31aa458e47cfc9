/// A queue that serves its owners round-robin. However many elements one owner has added, the next element of another
/// owner waits for only one of them.
public struct FairQueue<Owner: Hashable, Element> {
  private var lines: [Owner: Queue<Element>] = [:]
  /// The owners that have elements, each once. The first one is next.
  private var turns = Queue<Owner>()
  public private(set) var count = 0

  public init() {}

  public var isEmpty: Bool { count == 0 }
  public var first: Element? { turns.first.flatMap { lines[$0]?.first } }
  public func count(of owner: Owner) -> Int { lines[owner]?.count ?? 0 }

  public mutating func append(_ element: Element, for owner: Owner) {
    if lines[owner] == nil { turns.append(owner) }
    lines[owner, default: Queue()].append(element)
    count += 1
  }

  /// Like `append`, but the element goes before the owner's greater elements, which must be sorted.
  public mutating func insert(_ element: Element, for owner: Owner) where Element: Comparable {
    if lines[owner] == nil { turns.append(owner) }
    let place = lines[owner]?.lowerBound { $0 <= element } ?? 0
    lines[owner, default: Queue()].insert(element, at: place)
    count += 1
  }

  /// Returns an element that has already had its turn. It goes before the owner's greater elements, and if the owner has
  /// no others, the owner is next.
  public mutating func putBack(_ element: Element, for owner: Owner) where Element: Comparable {
    if lines[owner] == nil { turns.insert(owner, at: 0) }
    let place = lines[owner]?.lowerBound { $0 < element } ?? 0
    lines[owner, default: Queue()].insert(element, at: place)
    count += 1
  }

  public mutating func popFirst() -> Element? {
    guard !turns.isEmpty else { return nil }
    let owner = turns.removeFirst()
    let element = lines[owner]?.removeFirst()
    count -= 1
    if lines[owner]?.isEmpty == false { turns.append(owner) } else { lines[owner] = nil }
    return element
  }

  /// The next element of an owner for which `isEligible` is true. The owners before that one lose their turn.
  public mutating func first(ofOwnerWhere isEligible: (Owner) -> Bool) -> Element? {
    for _ in 0..<turns.count {
      if isEligible(turns[0]) { return first }
      turns.append(turns.removeFirst())
    }
    return nil
  }

  public mutating func popFirst(ofOwnerWhere isEligible: (Owner) -> Bool) -> Element? {
    first(ofOwnerWhere: isEligible) == nil ? nil : popFirst()
  }

  /// Removes the elements for which `isKept` is false.
  public mutating func keep(where isKept: (Element) -> Bool) {
    var old = exchange(&self, with: FairQueue())
    while !old.turns.isEmpty {
      let owner = old.turns.removeFirst()
      var line = old.lines.removeValue(forKey: owner) ?? Queue()
      while !line.isEmpty {
        let element = line.removeFirst()
        if isKept(element) { append(element, for: owner) }
      }
    }
  }
}
