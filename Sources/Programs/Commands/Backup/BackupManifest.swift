import COpenSSL
import Core

/// Why a backup cannot be made or read, as a sentence for the operator.
struct BackupError: Error, Equatable, CustomStringConvertible {
  let description: String

  init(_ description: String) { self.description = description }
}

/// The list of a backup's files. It is written last, so a backup without it is incomplete.
///
/// ```
/// tidings backup 5         the `FormatLevel` of the cluster; every later format begins with these two lines
/// release 0.7.0
/// time 2026-01-31T12:00:00.000Z
/// shards BASE64            the encoded `ShardMap`
/// cluster ID
/// name BASE64              the name of the cluster, in a single backup
/// access on                if the cluster had access control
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
  static let damage = BackupError("the file '\(name)' is damaged; use another backup")

  var level: FormatLevel
  var time: String
  var shardMap = ShardMap.blank
  var cluster = ClusterID.blank
  var clusterName: String?
  var hadAccessControl = false
  var shards: [Shard] = []

  static func checksum(of bytes: Bytes) -> String {
    var digest = [UInt8](repeating: 0, count: 32)
    let result = bytes.withUnsafeBytes { EVP_Digest($0.baseAddress, $0.count, &digest, nil, EVP_sha256(), nil) }
    precondition(result == 1, "OpenSSL has no SHA-256")
    return digest.map { ($0 < 16 ? "0" : "") + String($0, radix: 16) }.joined()
  }

  var encoded: Bytes {
    var map = ByteBuffer()
    Base64.append(encoded: shardMap.encodedWithinLimits().bytes, into: &map)
    var text = "tidings backup \(level.number)\nrelease \(level.release)\ntime \(time)\n"
    text += "shards \(map.freeze().text)\n"
    text += "cluster \(cluster)\n"
    if let clusterName {
      var name = ByteBuffer()
      Base64.append(encoded: Bytes(clusterName).bytes, into: &name)
      text += "name \(name.freeze().text)\n"
    }
    if hadAccessControl, level >= .baseline { text += "access on\n" }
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
  init(decoding bytes: Bytes) throws(BackupError) {
    let damaged = BackupManifest.damage
    let lines = bytes.text.split(separator: "\n").map {
      $0.split(separator: " ", omittingEmptySubsequences: false).map(String.init)
    }
    guard lines.count > 1, lines[0].count == 3, lines[1].count == 2, let number = UInt32(lines[0][2]),
      lines[1][1].utf8.count <= FormatLevel.maximumReleaseLength
    else { throw damaged }
    let level = FormatLevel(number, since: lines[1][1])
    do throws(FormatLevelError) { try level.requireSupport() } catch { throw BackupError("the backup \(error)") }
    guard lines.count > 4, lines[2].count == 2 else { throw damaged }
    self.init(level: level, time: lines[2][1])
    var map = ByteBuffer()
    guard lines[3].count == 2, Base64.append(decoded: Bytes(lines[3][1]).bytes, into: &map) else {
      throw damaged
    }
    do throws(CodingError) { shardMap = try ShardMap(decoding: map.freeze()) } catch { throw damaged }
    for words in lines[4..<lines.count - 1] {
      if words.count == 2, words[0] == "cluster", let id = ClusterID(words[1]) {
        cluster = id
        continue
      }
      if words == ["access", "on"] {
        hadAccessControl = true
        continue
      }
      if words.count == 2, words[0] == "name" {
        var name = ByteBuffer()
        guard Base64.append(decoded: Bytes(words[1]).bytes, into: &name) else { throw damaged }
        clusterName = name.freeze().text
        continue
      }
      if words.count == 2, words[0] == "shard", let start = UInt64(words[1]) {
        shards.append(Shard(start: Offset(start)))
        continue
      }
      // A name must not lead out of the backup.
      guard words.count == 3, !shards.isEmpty,
        words[1].allSatisfy({ $0.isASCII && ($0.isLetter || $0.isNumber || $0 == "-") })
      else { throw damaged }
      let part = Part(name: words[1], checksum: words[2])
      // Release 0.6.0 has an empty part with this name in place of the line `access on`.
      if part.name.hasSuffix("-secured") { hadAccessControl = true }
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
