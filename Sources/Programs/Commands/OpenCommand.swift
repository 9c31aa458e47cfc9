public import Configuration
import Core
import Disks
import Glibc
import JSON
import Linux
import Terminal

/// `tidings access open`: allows a node that has had access control to start without it.
///
/// It needs the data directory and no token, so it also works for an operator who has lost the secrets.
public enum OpenCommand {
  public static func run(_ arguments: Arguments) throws -> Int32 {
    guard let path = arguments.text("data"), !path.isEmpty else {
      throw UsageError("--data is missing", hint: "stop the node, and name its directory with --data DIR")
    }
    // The state is replaced by new files, which the node must be able to read.
    var file = stat()
    if stat("\(path)/\(DataDirectory.stateNames[0])", &file) == 0, file.st_uid != geteuid() {
      throw UsageError(
        "\(path) belongs to another user: nothing was changed", hint: "run this command as the node's user")
    }
    try DataDirectory.removeAccessControl(
      at: path, in: LinuxFiles(), holder: "tidings access open, process \(getpid())")
    return Output.done(
      "a node can start with \(path) and no access control; everyone who reaches it then has full access", arguments
    ) {
      $0.member("data", path)
    }
  }
}
