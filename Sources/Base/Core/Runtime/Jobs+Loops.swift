extension Jobs {
  /// Calls `row` until it returns false. For the `owner`, see `start`.
  public func loop(for owner: AnyObject? = nil, _ row: @escaping () -> Bool) {
    start(for: owner) { [slice] in
      for _ in 0..<Self.rowsPerStep {
        guard row() else { return false }
        // What one client holds can take as long as thousands of others.
        if slice.isUsedUp { break }
      }
      return true
    }
  }

  /// Passes each item to `body`. By then, other work may have changed what it stands for.
  public func forEach<Items: Collection>(
    _ items: Items, _ body: @escaping (Items.Element) -> Void, then finish: @escaping () -> Void = {}
  ) {
    guard !items.isEmpty else { return finish() }
    var rest = items[...]
    loop {
      body(rest.removeFirst())
      if rest.isEmpty { finish() }
      return !rest.isEmpty
    }
  }
}
