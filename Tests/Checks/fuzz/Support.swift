import Core
import Glibc

// Shared by all targets: checks, seed inputs, and helpers.

/// Ends the run if the condition is false. The fuzzer then stores the input.
func insist(_ isSo: Bool, _ what: @autoclosure () -> String) {
  guard !isSo else { return }
  let words = Array("check failed: \(what())\n".utf8)
  _ = words.withUnsafeBytes { Glibc.write(2, $0.baseAddress, $0.count) }
  abort()
}

/// Writes the seed inputs into the folder in `FUZZ_SEEDS`, where the fuzzer reads its first inputs.
func plant(_ inputs: () -> [[UInt8]]) {
  guard let folder = getenv("FUZZ_SEEDS") else { return }
  for (number, input) in inputs().enumerated() {
    guard let file = fopen("\(String(cString: folder))/seed-\(number)", "w") else { continue }
    _ = input.withUnsafeBytes { fwrite($0.baseAddress, 1, $0.count, file) }
    fclose(file)
  }
}

/// Returns the bytes that `write` appends.
func written<E: Error>(_ write: (inout ByteBuffer) throws(E) -> Void) throws(E) -> [UInt8] {
  var buffer = ByteBuffer()
  try write(&buffer)
  return buffer.freeze().array
}

/// Writes correct checksums into the consecutive entries from `start` on. Otherwise the checksum would reject nearly
/// every input.
func seal(_ bytes: inout [UInt8], from start: Int) {
  let end = bytes.count
  bytes.withUnsafeMutableBytes { memory in
    var at = start
    while at >= 0, end - at >= RecordLayout.entryHeaderSize {
      let length = Int(UInt32(littleEndian: memory.loadUnaligned(fromByteOffset: at, as: UInt32.self)))
      guard length >= RecordLayout.entryHeaderSize, length <= end - at else { return }
      let sum = CRC32C.of(UnsafeRawBufferPointer(rebasing: memory[at + RecordLayout.kind..<at + length]))
      memory.storeBytes(of: sum.littleEndian, toByteOffset: at + RecordLayout.checksum, as: UInt32.self)
      at += length
    }
  }
}

/// Returns a copy with exactly the size of the input, so that the sanitizer detects reads past its end.
func copied(_ start: UnsafePointer<UInt8>?, _ count: Int) -> [UInt8] {
  Array(UnsafeBufferPointer(start: start, count: count))
}
