extension Jobs {
  /// Starts a job that calls `row` until it returns false. For `owner`, see `start`.
  public func loop(for owner: AnyObject? = nil, _ row: @escaping () -> Bool) {
    start(for: owner) { [slice] in
      for _ in 0..<Self.rowsPerStep {
        guard row() else { return false }
        // Check the time after every row, because one client's row can take as long as thousands of others.
        if slice.isUsedUp { break }
      }
      return true
    }
  }

  /// Starts a job that passes each item to `body`, and then calls `finish`. Other work runs in between, so an item can
  /// be out of date when `body` gets it.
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
