extension Bytes {
  /// Whether these bytes occur in `text`. Empty bytes occur in every text.
  public func occurs(in text: UnsafeRawBufferPointer) -> Bool {
    withUnsafeBytes { wanted in
      guard let first = wanted.first else { return true }
      var start = 0
      while start + wanted.count <= text.count {
        if text[start] == first,
          wanted.isEqual(to: UnsafeRawBufferPointer(rebasing: text[start..<start + wanted.count]))
        {
          return true
        }
        start += 1
      }
      return false
    }
  }
}
