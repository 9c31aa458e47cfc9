import COpenSSL
import Core

/// Why a backup cannot be made or read, as a sentence for the operator.
struct BackupError: Error, CustomStringConvertible {
  let description: String

  init(_ description: String) { self.description = description }
}

/// The list of a backup's files. It is written last, so a backup without it is incomplete.
///
/// ```
/// tidings backup 5
/// release 0.2.0
/// time 2026-01-31T12:00:00.000Z
/// shards BASE64            the encoded `ShardMap`
/// shard START              one for each shard, in order; retention had deleted the messages up to START
/// state NAME SHA-256       the parts of its snapshot
/// messages NAME SHA-256    the parts of its records
/// expiry NAME SHA-256      what had expired when the last record was read
/// checksum SHA-256         of all lines before
/// ```
struct BackupManifest {
  struct Part {
    let name: String
    let checksum: String
  }

  struct Shard {
    var start = Offset.zero
    var state: [Part] = []
    var messages: [Part] = []
    var expiry: [Part] = []
  }

  static let name = "manifest"
  private static let format = 7

  /// The release of the node from which the backup was taken.
  var release: String
  var time: String
  var shardMap = ShardMap.blank
  var shards: [Shard] = []

  static func checksum(of bytes: Bytes) -> String {
    var digest = [UInt8](repeating: 0, count: 32)
    let result = bytes.withUnsafeBytes { EVP_Digest($0.baseAddress, $0.count, &digest, nil, EVP_sha256(), nil) }
    precondition(result == 1, "OpenSSL has no SHA-256")
    return digest.map { ($0 < 16 ? "0" : "") + String($0, radix: 16) }.joined()
  }

  var encoded: Bytes {
    var map = ByteBuffer()
    shardMap.encodedWithinLimits().withUnsafeBytes { Base64.append(encoded: $0, into: &map) }
    var text = "tidings backup \(BackupManifest.format)\nrelease \(release)\ntime \(time)\n"
    text += "shards \(map.freeze().text)\n"
    for shard in shards {
      text += "shard \(shard.start)\n"
      for part in shard.state { text += "state \(part.name) \(part.checksum)\n" }
      for part in shard.messages { text += "messages \(part.name) \(part.checksum)\n" }
      for part in shard.expiry { text += "expiry \(part.name) \(part.checksum)\n" }
    }
    return Bytes(text + "checksum \(BackupManifest.checksum(of: Bytes(text)))\n")
  }
}

extension BackupManifest {
  /// Refuses the backup of a release after `ownRelease`, whose messages and state can mean more than this one knows.
  init(decoding bytes: Bytes, ownRelease: String) throws(BackupError) {
    let damaged = BackupError("the file '\(BackupManifest.name)' is damaged; use another backup")
    let lines = bytes.text.split(separator: "\n").map {
      $0.split(separator: " ", omittingEmptySubsequences: false).map(String.init)
    }
    guard lines.count > 4, lines[0].count == 3, lines[1].count == 2, lines[2].count == 2, let format = Int(lines[0][2])
    else { throw damaged }
    self.init(release: lines[1][1], time: lines[2][1])
    func numbers(_ release: String) -> [Int] {
      release.split(separator: ".").map { Int($0.prefix(while: \.isNumber)) ?? 0 }
    }
    guard format <= BackupManifest.format, !numbers(ownRelease).lexicographicallyPrecedes(numbers(release)) else {
      throw BackupError(
        "the backup is from a newer release, \(release.prefix(40)), and this is \(ownRelease); restore it with that release"
      )
    }
    guard format == BackupManifest.format else {
      throw BackupError("the backup has the format of an older version that was never released")
    }
    var map = ByteBuffer()
    guard lines[3].count == 2, Bytes(lines[3][1]).withUnsafeBytes({ Base64.append(decoded: $0, into: &map) }) else {
      throw damaged
    }
    do throws(CodingError) { shardMap = try ShardMap(decoding: map.freeze()) } catch { throw damaged }
    for words in lines[4..<lines.count - 1] {
      if words.count == 2, words[0] == "shard", let start = UInt64(words[1]) {
        shards.append(Shard(start: Offset(start)))
        continue
      }
      // A name must not lead out of the backup.
      guard words.count == 3, !shards.isEmpty,
        words[1].allSatisfy({ $0.isASCII && ($0.isLetter || $0.isNumber || $0 == "-") })
      else { throw damaged }
      let part = Part(name: words[1], checksum: words[2])
      switch words[0] {
      case "state": shards[shards.count - 1].state.append(part)
      case "expiry": shards[shards.count - 1].expiry.append(part)
      default: shards[shards.count - 1].messages.append(part)
      }
    }
    // This compares the checksum, and everything that was not read.
    guard shards.count == shardMap.count, encoded == bytes else { throw damaged }
  }
}
