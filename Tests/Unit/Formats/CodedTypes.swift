import Core
import Glibc

/// All types of the program that are `Coded`, also the private ones. They come from the records that the Swift runtime
/// uses for `as?`; include/swift/ABI/Metadata.h in the sources of Swift has their layout.
struct CodedTypes {
  private(set) var concrete: [any Coded.Type] = []
  /// The names of generic types. Their records do not say with which arguments they are used.
  private(set) var generic: Set<String> = []

  init() {
    for conformance in Self.conformances() where conformance.target.name == "Coded" {
      let isIndirect = conformance.load(fromByteOffset: 12, as: UInt32.self) >> 3 & 7 == 1
      let reference = (conformance + 4).target
      let descriptor = isIndirect ? reference.load(as: UnsafeRawPointer.self) : reference
      guard descriptor.load(as: UInt32.self) & 0x80 == 0 else {
        generic.insert(descriptor.name)
        continue
      }
      let metadata = unsafeBitCast((descriptor + 12).relative, to: (@convention(c) (Int) -> UnsafeRawPointer).self)
      let type = unsafeBitCast(metadata(0), to: Any.Type.self) as! any Coded.Type
      // The modules of the tests and the simulator are in the same program.
      if !["About", "Simulator."].contains(where: Self.name(of: type).hasPrefix) { concrete.append(type) }
    }
  }

  /// With the module, but without the address that stands for the file of a private type.
  static func name(of type: Any.Type) -> String {
    String(reflecting: type).split(separator: ".").filter { !$0.hasPrefix("(unknown") }.joined(separator: ".")
      .filter { $0 != " " }
  }

  private static func conformances() -> [UnsafeRawPointer] {
    typealias Visit = @convention(c) (UnsafeRawPointer, UnsafeMutableRawPointer) -> Bool
    typealias Enumerate = @convention(c) (Visit, UnsafeMutableRawPointer) -> Void
    let enumerate = unsafeBitCast(dlsym(nil, "swift_enumerateAllMetadataSections")!, to: Enumerate.self)
    let visit: Visit = { sections, found in
      guard let start = sections.load(fromByteOffset: 48, as: UnsafeRawPointer?.self) else { return true }
      let length = sections.load(fromByteOffset: 56, as: Int.self)
      let records = stride(from: 0, to: length, by: 4).map { (start + $0).relative }
      found.assumingMemoryBound(to: [UnsafeRawPointer].self).pointee += records
      return true
    }
    var found: [UnsafeRawPointer] = []
    withUnsafeMutablePointer(to: &found) { enumerate(visit, $0) }
    return found
  }
}

extension UnsafeRawPointer {
  fileprivate var relative: UnsafeRawPointer { self + Int(load(as: Int32.self)) }

  /// Like `relative`, but an odd distance leads to a pointer.
  fileprivate var target: UnsafeRawPointer {
    load(as: Int32.self) & 1 == 0 ? relative : (relative - 1).load(as: UnsafeRawPointer.self)
  }

  /// Of the descriptor of a type or a protocol.
  fileprivate var name: String { String(cString: (self + 8).relative.assumingMemoryBound(to: CChar.self)) }
}
