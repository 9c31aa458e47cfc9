internal import Core

/// Unlike a description, this does not change when an error gets a better text.
@_silgen_name("swift_EnumCaseName")
private func caseName<T>(_ value: T) -> UnsafePointer<CChar>?

/// The fields of a value, found by reflection: `path=value`, or `path:case` for an enumeration or a flag.
struct SampleFields {
  private(set) var all: [String] = []
  /// A format that is written by hand can code some cases of a `Coded` enumeration itself.
  private let entersEnumerations: Bool

  init(of value: Any) {
    entersEnumerations = !(value is any Coded)
    add(value, at: "")
  }

  /// What needs a sample: each field, and each case.
  static func subject(of field: String) -> String {
    let path = field.prefix { $0 != "=" }.split { $0 == "[" || $0 == "]" }
    return path.filter { Int($0) == nil }.joined()
  }

  /// What a sample shows: that the format exists, its subjects, and each pair of fields that it can tell apart.
  static func evidence(in fields: [String]) -> Set<[String]> {
    let values = fields.map {
      (path: String(subject(of: $0).prefix { $0 != ":" }), value: $0.drop { !"=:".contains($0) })
    }
    var found = Set([[]] + fields.map { [subject(of: $0)] })
    for first in values {
      for second in values where first.path < second.path && first.value != second.value {
        found.insert([first.path, second.path])
      }
    }
    return found
  }

  private mutating func add(_ value: Any, at path: String) {
    let mirror = Mirror(reflecting: value)
    if mirror.displayStyle == .optional { return mirror.children.forEach { add($0.value, at: path) } }
    switch value {
    case let flag as Bool: all.append("\(path):\(flag)")
    case let number as any BinaryInteger: all.append("\(path)=\(number)")
    case let text as String: add(bytes: Bytes(text), at: path)
    case let bytes as Bytes: add(bytes: bytes, at: path)
    case let compact as CompactBytes: add(bytes: compact.bytes, at: path)
    case let offset as Offset: add(offset.value, at: path)
    case let shard as ShardID: add(shard.value, at: path)
    case let coded as any Coded where !path.isEmpty && !(entersEnumerations && mirror.displayStyle == .enum):
      // It has samples of its own, so a field that it renames appears only in those.
      guard let bytes = try? coded.encoded() else { fallthrough }
      add(bytes: bytes, at: path)
    default: addChildren(of: value, mirror, at: path)
    }
  }

  private mutating func addChildren(of value: Any, _ mirror: Mirror, at path: String) {
    var children = Array(mirror.children.prefix(mirror.displayStyle == .class && !path.isEmpty ? 0 : .max))
    switch mirror.displayStyle {
    case .enum:
      let name = _openExistential(value, do: caseName)
      all.append("\(path):\(name.map { String(cString: $0) } ?? "")")
    case .set, .dictionary:
      children.sort { Self(of: $0.value).all.lexicographicallyPrecedes(Self(of: $1.value).all) }
    // A histogram has hundreds of elements, which are all coded alike.
    case .collection: children = Array(children.prefix(4))
    default: break
    }
    for (index, child) in children.enumerated() {
      let step = child.label.map { $0.hasPrefix(".") ? $0 : "." + $0 } ?? "[\(index)]"
      add(child.value, at: path + step)
    }
  }

  private mutating func add(bytes: Bytes, at path: String) {
    let checksum = bytes.withUnsafeBytes { CRC32C.of($0) }
    all.append("\(path)=\(bytes.count <= 8 ? bytes.sample : "#" + String(checksum, radix: 16))")
  }
}
