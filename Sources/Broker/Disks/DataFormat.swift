/// The file `format` of a data directory. It has one version number for everything in the directory.
///
/// ```
/// tidings 10
/// needs release 0.2.0 or newer
/// ```
///
/// Formats 1 to 9 belong to versions that were never released.
enum DataFormat {
  static let newest = 10
  /// The oldest release that supports the newest format.
  private static let release = "0.2.0"
  static let text = "tidings \(newest)\nneeds release \(release) or newer\n"

  enum Compatibility: Equatable {
    case current
    case older
    /// `needs` is the required release, as the file names it.
    case newer(Int, needs: String?)
    case unknown
  }

  static func compatibility(of text: String) -> Compatibility {
    let lines = text.split(separator: "\n", omittingEmptySubsequences: false)
    guard text.hasSuffix("\n"), lines[0].hasPrefix("tidings "), let number = Int(lines[0].dropFirst(8)), number > 0
    else { return .unknown }
    if number < newest { return .older }
    if number == newest { return .current }
    let prefix = "needs release "
    return .newer(number, needs: lines.first { $0.hasPrefix(prefix) }.map { String($0.dropFirst(prefix.count)) })
  }
}
