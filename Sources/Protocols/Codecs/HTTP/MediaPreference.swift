import Core

/// Selects the representation that a client prefers, from its `Accept` headers.
public enum MediaPreference {
  /// Returns the index of the best offer, or nil if the client accepts none. `offers` are media types in lower case, in
  /// the server's order of preference.
  ///
  /// Without an `Accept` header, the client accepts everything. Malformed elements are ignored.
  public static func best(of offers: [StaticString], for fields: HTTPFields, in input: RawSpan) -> Int? {
    guard fields.contains(.accept) else { return offers.isEmpty ? nil : 0 }
    var best: (index: Int, quality: Int)?
    var hasElement = false
    for (index, offer) in offers.enumerated() {
      let quality = quality(of: offer, for: fields, in: input, &hasElement)
      if quality > (best?.quality ?? 0) { best = (index, quality) }
    }
    // An Accept header without elements accepts everything.
    return hasElement ? best?.index : (offers.isEmpty ? nil : 0)
  }

  /// Whether the client accepts `type` explicitly, not only with a wildcard. With `acceptEncoding`, it is a coding.
  public static func explicitlyAccepts(
    _ type: StaticString, by name: HTTPFieldName = .accept, in fields: HTTPFields, _ input: RawSpan
  ) -> Bool {
    for value in fields.all(name) {
      var list = HTTPList(value)
      while let element = list.next(in: input) {
        let essence = MediaType.essence(element, in: input)
        if input.equalsIgnoringCase(essence, type) {
          return (QualityValue.read(element, from: parametersStart(element, in: input), in: input) ?? 0) > 0
        }
      }
    }
    return false
  }

  /// Whether the client names `type` with this parameter, such as `level=1` in `text/html; level=1`.
  public static func hasParameter(
    _ parameter: StaticString, of type: StaticString, in fields: HTTPFields, _ input: RawSpan
  ) -> Bool {
    for value in fields.all(.accept) {
      var list = HTTPList(value)
      while let element = list.next(in: input) {
        guard MediaType.matches(type, element, in: input) else { continue }
        var at = parametersStart(element, in: input)
        while at < element.upperBound {
          let stop = HTTPList.separator(UInt8(ascii: ";"), in: input, from: at + 1, to: element.upperBound)
          if input.equalsIgnoringCase(input.trimmed(at + 1..<stop), parameter) { return true }
          at = stop
        }
      }
    }
    return false
  }

  /// The quality of `offer`, from the most specific element that matches it.
  private static func quality(
    of offer: StaticString, for fields: HTTPFields, in input: RawSpan, _ hasElement: inout Bool
  ) -> Int {
    var chosen = (specificity: 0, quality: 0)
    for value in fields.all(.accept) {
      var list = HTTPList(value)
      while let element = list.next(in: input) {
        guard let quality = QualityValue.read(element, from: parametersStart(element, in: input), in: input) else {
          continue
        }
        hasElement = true
        let specificity = specificity(of: MediaType.essence(element, in: input), for: offer, in: input)
        if specificity > chosen.specificity { chosen = (specificity, quality) }
      }
    }
    return chosen.quality
  }

  /// Returns 3 for an exact match, 2 for `type/*`, 1 for `*/*` and 0 if the type does not match.
  private static func specificity(of essence: Range<Int>, for offer: StaticString, in input: RawSpan) -> Int {
    if input.equalsIgnoringCase(essence, offer) { return 3 }
    if input.equals(essence, "*/*") { return 1 }
    guard essence.count >= 3, input.starts(with: "/*", at: essence.upperBound - 2) else { return 0 }
    let length = essence.count - 1
    guard offer.utf8CodeUnitCount > length else { return 0 }
    for index in 0..<length where input.byte(at: essence.lowerBound + index).lowercased != offer.bytes.byte(at: index) {
      return 0
    }
    return 2
  }

  private static func parametersStart(_ element: Range<Int>, in input: RawSpan) -> Int {
    HTTPList.separator(UInt8(ascii: ";"), in: input, from: element.lowerBound, to: element.upperBound)
  }
}
