internal import COpenSSL
public import Core

/// The stored form of a password, from which the password cannot be computed.
///
/// Tidings writes `$scrypt$ln=15,r=8,p=1$SALT$HASH`. It also accepts the hashes of Mosquitto's password files,
/// `$7$ITERATIONS$SALT$HASH`.
public struct PasswordHash: Hashable, Sendable, CustomStringConvertible {
  private enum Method: Hashable, Sendable {
    /// The cost is 2 to the power of `logarithm`.
    case scrypt(logarithm: Int, blockSize: Int, parallelism: Int)
    case pbkdf2(iterations: Int)
  }

  /// One check takes about 70 ms and 32 MiB, which is what an attacker needs for each guess.
  private static let newMethod = Method.scrypt(logarithm: 15, blockSize: 8, parallelism: 1)
  private static let maximumMemory = 64 << 20
  private static let maximumIterations = 1_000_000

  private let method: Method
  let salt: Bytes
  private let hash: Bytes
  /// As in the file.
  private let text: String

  /// Hashes a new password. `salt` has 16 new random bytes.
  public init(of password: Bytes, salt: Bytes) {
    method = PasswordHash.newMethod
    self.salt = salt
    hash = PasswordHash.compute(method, password, salt, count: 32)
    text = "$scrypt$ln=15,r=8,p=1$\(PasswordHash.encoded(salt))$\(PasswordHash.encoded(hash))"
  }

  /// Parses a hash from a file; nil if the format is not supported.
  public init?(parsing text: String) {
    let parts = text.split(separator: "$", omittingEmptySubsequences: false)
    guard parts.count == 5, parts[0].isEmpty, let salt = PasswordHash.decoded(parts[3]),
      let hash = PasswordHash.decoded(parts[4]), !hash.isEmpty
    else { return nil }
    switch parts[1] {
    case "scrypt":
      var numbers: [Substring: Int] = [:]
      for setting in parts[2].split(separator: ",") {
        let sides = setting.split(separator: "=")
        guard sides.count == 2, let number = Int(sides[1]), (1...32).contains(number) else { return nil }
        numbers[sides[0]] = number
      }
      guard let logarithm = numbers["ln"], let blockSize = numbers["r"], let parallelism = numbers["p"],
        logarithm < min(24, 16 * blockSize), 128 * blockSize << logarithm <= PasswordHash.maximumMemory
      else { return nil }
      method = .scrypt(logarithm: logarithm, blockSize: blockSize, parallelism: parallelism)
    case "7":
      guard let iterations = Int(parts[2]), (1...PasswordHash.maximumIterations).contains(iterations) else {
        return nil
      }
      method = .pbkdf2(iterations: iterations)
    default: return nil
    }
    self.salt = salt
    self.hash = hash
    self.text = text
  }

  /// Whether this is the password. It takes long on purpose: never call this on an event loop.
  public func matches(_ password: Bytes) -> Bool {
    let computed = PasswordHash.compute(method, password, salt, count: hash.count)
    return CRYPTO_memcmp(computed.readPointer, hash.readPointer, hash.count) == 0
  }

  public var description: String { text }

  private static func compute(_ method: Method, _ password: Bytes, _ salt: Bytes, count: Int) -> Bytes {
    var buffer = ByteBuffer(capacity: count)
    let target = buffer.reserve(count).assumingMemoryBound(to: UInt8.self)
    let text = password.readPointer.assumingMemoryBound(to: CChar.self)
    let saltBytes = salt.readPointer.assumingMemoryBound(to: UInt8.self)
    let isDone =
      switch method {
      case .scrypt(let logarithm, let blockSize, let parallelism):
        EVP_PBE_scrypt(
          text, password.count, saltBytes, salt.count, 1 << UInt64(logarithm), UInt64(blockSize), UInt64(parallelism),
          UInt64(maximumMemory * 2), target, count)
      case .pbkdf2(let iterations):
        PKCS5_PBKDF2_HMAC(
          text, Int32(password.count), saltBytes, Int32(salt.count), Int32(iterations), EVP_sha512(), Int32(count),
          target)
      }
    precondition(isDone == 1, "OpenSSL cannot hash a password")
    buffer.advance(count)
    return buffer.freeze()
  }

  private static func encoded(_ bytes: Bytes) -> String {
    var buffer = ByteBuffer()
    Base64.append(encoded: bytes.bytes, into: &buffer)
    return buffer.freeze().text
  }

  private static func decoded(_ text: Substring) -> Bytes? {
    var buffer = ByteBuffer()
    let isValid = Base64.append(decoded: Bytes(Array(text.utf8)).bytes, into: &buffer)
    return isValid ? buffer.freeze() : nil
  }
}

/// The users and their passwords: lines `NAME:HASH`.
public struct PasswordFile: Sendable {
  private var hashes: [Bytes: PasswordHash] = [:]
  /// nil if there are no users.
  private(set) var firstHash: PasswordHash?

  public init() {}

  public init(parsing text: String) throws(AccessFileError) {
    for (index, line) in text.split(omittingEmptySubsequences: false, whereSeparator: \.isNewline).enumerated() {
      guard !line.allSatisfy(\.isWhitespace), !line.hasPrefix("#") else { continue }
      // A hash contains no colon, but a name could.
      guard let colon = line.lastIndex(of: ":"), colon > line.startIndex else {
        throw AccessFileError(
          index + 1, "the line is not in the form NAME:HASH", hint: "add users with 'tidings passwd FILE NAME'")
      }
      guard let hash = PasswordHash(parsing: String(line[line.index(after: colon)...])) else {
        throw AccessFileError(
          index + 1, "the hash of user '\(line[..<colon])' has an unsupported format",
          hint: "set the password again with 'tidings passwd FILE NAME'")
      }
      guard hashes.updateValue(hash, forKey: Bytes(String(line[..<colon]))) == nil else {
        throw AccessFileError(index + 1, "user '\(line[..<colon])' is listed twice")
      }
      firstHash = firstHash ?? hash
    }
  }

  public func hash(of user: String) -> PasswordHash? { hashes[Bytes(user)] }

  public var users: [String] { hashes.keys.map(\.text).sorted() }
}
