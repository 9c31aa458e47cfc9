package import Access
package import Configuration
package import Core
package import Disks

extension AccessFiles {
  static let maximumBytes = 64 << 20

  var keyURLs: [String] { tokenKeys.filter(KeyDownloads.isURL) }

  func version(in files: any FileSystem) -> [[Int]?] { all.filter { !KeyDownloads.isURL($0) }.map(files.version) }

  func fingerprints(in files: any FileSystem) throws(UsageError) -> [Fingerprint] {
    var digests: [String: UInt64] = [:]
    for file in all where !KeyDownloads.isURL(file) {
      // The order of lines has no meaning, and neither have comments. A secret can begin like a comment.
      let lines = try Self.read(file, "the file", in: files).array.split(separator: UInt8(ascii: "\n"))
      let meant = lines.filter { file == tokenSecret || $0.first != UInt8(ascii: "#") }
      digests[file] = meant.reduce(0) { sum, line in sum &+ line.withUnsafeBytes { StableHash.of($0) } }
    }
    return fingerprints(of: digests)
  }

  /// A file counts by its content, and a URL as it is written.
  func fingerprints(of digests: [String: UInt64]) -> [Fingerprint] {
    func text(_ places: [String?]) -> String {
      places.map { place in place.map { digests[$0]?.description ?? $0 } ?? "-" }.joined(separator: " ")
    }
    return [
      Fingerprint("--access", of: text([rules])), Fingerprint("--password-file", of: text([passwords])),
      Fingerprint("--access-url", of: text([application])), Fingerprint("--applications", of: text([applications])),
      Fingerprint("the keys for tokens", of: text([tokenSecret, issuer, audience] + tokenKeys)),
    ]
  }

  /// Loads all files and keys once, for command-line tools.
  package func loadOnce(on host: any Host) throws(UsageError) -> AccessControl {
    _ = try applicationServer(on: host)
    return try load(from: host.files) { url throws(UsageError) in try KeyDownloads.download(url, on: host) }
  }

  func applicationServer(on host: any Host) throws(UsageError) -> (any WebServer)? {
    guard let application else { return nil }
    do throws(UsageError) { return try host.webServer(at: application) } catch {
      throw UsageError("--access-url: \(error.problem)")
    }
  }

  /// `keysAt` returns the keys of a URL; nil if they are not there yet.
  func load(from files: any FileSystem, isReload: Bool = false, keysAt: (String) throws(UsageError) -> TokenKeys?)
    throws(UsageError)
    -> AccessControl
  {
    let access = try rules.map { file throws(UsageError) in
      let text = try Self.text(of: file, "--access", in: files)
      do throws(AccessFileError) { return try AccessFile(parsing: text) } catch {
        throw AccessFiles.error("--access", file, error)
      }
    }
    let users = try passwords.map { file throws(UsageError) in
      let text = try Self.text(of: file, "--password-file", in: files)
      do throws(AccessFileError) { return try PasswordFile(parsing: text) } catch {
        throw AccessFiles.error("--password-file", file, error)
      }
    }
    let applications = try applications.map { file throws(UsageError) in
      let text = try Self.text(of: file, "--applications", in: files)
      do throws(AccessFileError) { return try Applications(parsing: text, for: applicationProtocols) } catch {
        throw AccessFiles.error("--applications", file, error)
      }
    }
    var keys = TokenKeys()
    if let tokenSecret {
      for secret in try AccessFiles.secrets(in: tokenSecret, option: "--jwt-secret-file", of: files) {
        keys =
          keys
          + (try tokenKeys(from: tokenSecret, "--jwt-secret-file") { () throws(TokenError) in
            try TokenKeys(secret: secret)
          })
      }
    }
    var isWaitingForKeys = false
    for file in tokenKeys {
      if KeyDownloads.isURL(file) {
        let found = try keysAt(file)
        keys = keys + (found ?? TokenKeys())
        isWaitingForKeys = isWaitingForKeys || found == nil
        continue
      }
      let text = try Self.read(file, "--jwt-keys", in: files)
      keys =
        keys
        + (try tokenKeys(from: file, "--jwt-keys") { () throws(TokenError) in
          try TokenKeys(parsing: text, isReplacement: isReload)
        })
    }
    let verifier = keys.isEmpty ? nil : TokenVerifier(keys, issuer: issuer, audience: audience)
    return AccessControl(
      AccessPolicy(access ?? AccessFile()), passwords: users ?? PasswordFile(), tokens: verifier,
      isWaitingForKeys: isWaitingForKeys, asksApplication: application != nil,
      applications: applications ?? Applications())
  }

  /// The secrets of a file: one in each line, or a single one of arbitrary bytes.
  package static func secrets(in file: String, option: String, of files: any FileSystem) throws(UsageError) -> [Bytes] {
    let bytes = try read(file, option, in: files)
    let isText = bytes.withUnsafeBytes {
      $0.allSatisfy { (0x20..<0x7f).contains($0) || $0 == UInt8(ascii: "\n") || $0 == UInt8(ascii: "\r") }
    }
    guard isText else { return [bytes] }
    let lines = bytes.text.split(whereSeparator: \.isNewline).map { Bytes(String($0)) }
    return lines.isEmpty ? [Bytes()] : lines
  }

  private func tokenKeys(from file: String, _ option: String, _ make: () throws(TokenError) -> TokenKeys)
    throws(UsageError) -> TokenKeys
  {
    do throws(TokenError) { return try make() } catch { throw UsageError("\(option) \(file): \(error)") }
  }

  package static func error(_ option: String, _ file: String, _ error: AccessFileError) -> UsageError {
    UsageError("\(option.isEmpty ? "" : "\(option) ")\(file), line \(error.line): \(error.problem)", hint: error.hint)
  }

  package static func text(of file: String, _ option: String, in files: any FileSystem) throws(UsageError) -> String {
    let bytes = try read(file, option, in: files)
    guard let text = bytes.withUnsafeBytes({ String(validating: $0, as: UTF8.self) }) else {
      throw UsageError("\(option) \(file) is not UTF-8 text")
    }
    return text
  }

  private static func read(_ file: String, _ option: String, in files: any FileSystem) throws(UsageError) -> Bytes {
    do throws(FileReadError) { return try files.contents(of: file, atMost: AccessFiles.maximumBytes) } catch {
      throw UsageError(
        "\(option) \(file) cannot be read: \(error.reason)",
        hint: "the user that runs the node needs permission to read it")
    }
  }
}
