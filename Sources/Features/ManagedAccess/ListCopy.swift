internal import Access
internal import Core

/// A node's copy of one list. It loads the list in pages, and then follows its changes.
struct ListCopy<Row: ListedRow> {
  private enum State {
    /// `version` is that of the first page. Later pages can be newer, so replaying the changes since `version` makes
    /// the copy consistent.
    case loading(SortedRows<Row>, after: Bytes, version: ListVersion?)
    case following(ListVersion)
  }

  /// What an answer has done to `rows`.
  enum Effect {
    case none
    case changed
    /// Connected clients may have lost access, and must be checked again.
    case restricted
  }

  /// Nil until the first load is complete. During a later one, these are the old rows.
  private(set) var rows: SortedRows<Row>?
  private var state = State.loading(SortedRows(), after: Bytes(), version: nil)

  var nextRequest: ListOperation<Row> {
    switch state {
    case .loading(_, let after, _): .page(after: after, search: Bytes(), limit: ListLimits.rowsPerMessage)
    case .following(let version): .follow(version)
    }
  }

  /// Applies the answer to `nextRequest`.
  mutating func apply(_ answer: ListAnswer<Row>) -> Effect {
    switch (exchange(&state, with: .loading(SortedRows(), after: Bytes(), version: nil)), answer) {
    case (.loading(var loaded, _, let first), .page(let page, let next, let version)):
      for row in page { loaded.store(row) }
      if let next {
        state = .loading(loaded, after: next, version: first ?? version)
        return .none
      }
      rows = loaded
      state = .following(first ?? version)
      return .restricted
    case (.following, .changes(let stored, let removed, let version)):
      state = .following(version)
      let restricts =
        Row.isRestriction ? !stored.isEmpty : !removed.isEmpty || stored.contains { rows?[$0.name] != nil }
      for row in stored { rows?.store(row) }
      for name in removed { rows?.remove(name) }
      return restricts ? .restricted : stored.isEmpty && removed.isEmpty ? .none : .changed
    // The copy is outdated, and the load starts again.
    default: return .none
    }
  }
}
