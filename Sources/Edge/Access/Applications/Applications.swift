internal import Core
internal import JSON

/// The settings of one application, for a protocol that has its own keys, such as Pusher.
public protocol ApplicationSettings: Sendable {
  /// The value of the field `protocol`.
  static var protocolName: String { get }
  /// Whether all topics of an application must be in one shard. They then begin with `@`.
  static var needsCommonOrder: Bool { get }

  /// Reads the settings. Any field that this initializer does not read is reported as an error in the file.
  init(_ fields: inout ApplicationFields) throws(AccessFileError)

  /// What requests can name to find the application, such as `key 7f3a`. No two applications of a protocol share one.
  var identifiers: [String] { get }
}

/// The file of `--applications`.
///
/// ```
///   { shop: { protocol: "pusher", id: "1", key: "shop-key", secrets: ["the new one", "the old one"] } }
/// ```
///
/// The name of an application is the first level of its topics, so no two can overlap. It has one protocol, because
/// protocols disagree about which topics are public.
public struct Applications: Sendable {
  public static let maximumNameLength = 64

  private var byName: [String: any ApplicationSettings] = [:]
  /// By the protocol and the identifier.
  private var byIdentifier: [[String]: any ApplicationSettings] = [:]
  private(set) var keys: Set<Bytes> = []

  public init() {}

  /// Parses the file and throws the first mistake.
  public init(parsing text: String, for protocols: [any ApplicationSettings.Type]) throws(AccessFileError) {
    let file: JSONValue
    do throws(JSONError) { file = try JSONValue(parsing: text, as: .json5) } catch {
      throw AccessFileError(error.line, "it is not JSON5 at column \(error.column)")
    }
    guard let entries = file.object?.members else {
      throw AccessFileError(file.line, "it is not an object", hint: "write { NAME: { protocol: … } }")
    }
    for entry in entries { try add(entry.name, entry.value, protocols) }
  }

  private mutating func add(_ name: String, _ value: JSONValue, _ protocols: [any ApplicationSettings.Type])
    throws(AccessFileError)
  {
    let isPlain = name.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || "-_.".contains($0)) }
    guard isPlain, (1...Self.maximumNameLength).contains(name.utf8.count) else {
      throw AccessFileError(
        value.line, "'\(name)' is not a valid application name",
        hint: "use up to \(Self.maximumNameLength) letters, digits, '-', '_' and '.'")
    }
    guard let kind = protocols.first(where: { $0.protocolName == value["protocol"]?.string }) else {
      let known = protocols.map { "protocol: \"\($0.protocolName)\"" }.joined(separator: " or ")
      throw AccessFileError(value.line, "'\(name)' has no known protocol", hint: "write \(known)")
    }
    var fields = ApplicationFields(value, name: name, of: kind)
    let settings = try kind.init(&fields)
    try fields.refuseUnread()
    for identifier in settings.identifiers {
      guard byIdentifier.updateValue(settings, forKey: [kind.protocolName, identifier]) == nil else {
        throw fields.error("another application already uses '\(identifier)'")
      }
    }
    byName[name] = settings
    keys.formUnion(fields.fingerprints)
  }

  /// The sorted names of the applications whose topics must all be in one shard.
  public var withCommonOrder: [String] { byName.filter { type(of: $0.value).needsCommonOrder }.keys.sorted() }

  public func named<Settings: ApplicationSettings>(_ name: String) -> Settings? { byName[name] as? Settings }

  public func identified<Settings: ApplicationSettings>(by identifier: String) -> Settings? {
    byIdentifier[[Settings.protocolName, identifier]] as? Settings
  }
}
