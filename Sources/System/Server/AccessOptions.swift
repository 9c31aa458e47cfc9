public import Access
public import Configuration
public import Core
internal import Disks
internal import Linux
internal import Node

/// Reads the files of a node's access options, for command-line tools.
public enum AccessOptions {
  /// The first secret of the file, with which new tokens are signed.
  public static func secret(in file: String) throws(UsageError) -> Bytes {
    try AccessFiles.secrets(in: file, option: "--secret-file", of: LinuxFiles())[0]
  }

  /// The rules for an ACL file of Mosquitto.
  public static func rules(fromMosquitto file: String) throws(UsageError) -> String {
    let text = try AccessFiles.text(of: file, "the file", in: LinuxFiles())
    do throws(AccessFileError) { return try MosquittoRules.convert(text) } catch {
      throw AccessFiles.error("", file, error)
    }
  }

  /// The rules in `file`.
  public static func policy(_ file: String) throws(UsageError) -> AccessPolicy {
    var files = AccessFiles()
    files.rules = file
    return try files.loadOnce(on: LinuxHost()).policy
  }

  public static func identity(of token: String, secretFile: String?, keyFiles: [String]) throws(UsageError) -> Identity
  {
    guard secretFile != nil || !keyFiles.isEmpty else {
      throw UsageError("--jwt needs a key", hint: "add --jwt-secret-file or --jwt-keys, as on the node")
    }
    var files = AccessFiles()
    files.tokenSecret = secretFile
    files.tokenKeys = keyFiles
    switch try files.loadOnce(on: LinuxHost()).examine(.token(Bytes(token)), at: SystemClock.wall()) {
    case .identity(let identity): return identity
    case .refused(let reason): throw UsageError("--jwt: \(reason)")
    case .check, .notReady: preconditionFailure("a token is no password, and its keys were loaded")
    }
  }
}
