import Access
import Configuration
import Core
import Disks
import Glibc
import JSON
import Linux
import Terminal

/// `tidings passwd`: changes the password file of a node.
enum PasswordCommand {
  static let description = CommandDescription(
    name: "tidings passwd", synopsis: "FILE NAME", summary: "Set the password of a user in a password file.",
    options: [OptionDescription(switch: "delete", "delete the user"), Output.option], operands: 2...2,
    notes: [
      "The command asks for the password, or reads it from standard input. The file stores only a hash. A running node uses the new file within a "
        + "second, and disconnects clients whose password has changed."
    ],
    examples: [
      "tidings passwd users ann", "printf %s \"$PASSWORD\" | tidings passwd users sensor-7",
      "tidings passwd --delete users ann",
    ])

  private static let maximumBytes = 1024

  static func run(_ arguments: Arguments) throws -> Int32 {
    let path = arguments.operands[0]
    let name = arguments.operands[1]
    guard !name.isEmpty, !name.utf8.contains(UInt8(ascii: ":")), !name.contains(where: \.isNewline),
      name.utf8.first != UInt8(ascii: "#")
    else {
      throw UsageError(
        "'\(name)' cannot be a user name",
        hint: "use a name without colons and line breaks that does not begin with '#'")
    }
    if access(path, F_OK) != 0, access(name, F_OK) == 0 {
      throw UsageError(
        "there is no file '\(path)'; the file and the user name seem to be swapped",
        hint: "write 'tidings passwd FILE NAME'")
    }
    var lines = try readLines(path)
    // Compare bytes, as the node does. Two different names can be equal as Swift strings.
    let start = Array("\(name):".utf8)
    let index = lines.firstIndex { line in
      line.utf8.starts(with: start)
        && PasswordHash(parsing: String(decoding: line.utf8.dropFirst(start.count), as: UTF8.self)) != nil
    }
    if arguments.has("delete") {
      guard let index else { throw UsageError("there is no user '\(name)' in \(path)") }
      lines.remove(at: index)
    } else {
      let line = "\(name):\(PasswordHash(of: try readPassword(of: name), salt: salt))"
      if let index { lines[index] = line } else { lines.append(line) }
    }
    let text = lines.map { $0 + "\n" }.joined()
    // A file that the node would refuse is never written.
    do throws(AccessFileError) { _ = try PasswordFile(parsing: text) } catch { throw UsageError("\(path), \(error)") }
    try OutputFile.write(Bytes(text), to: path, isSecret: true)
    return Output.result("", arguments) { $0.member(arguments.has("delete") ? "deleted" : "user", name) }
  }

  private static func readLines(_ path: String) throws(UsageError) -> [String] {
    guard access(path, F_OK) == 0 else { return [] }
    do throws(FileReadError) {
      return try FileReader.read(path, atMost: 64 << 20).text.split(whereSeparator: \.isNewline).map(String.init)
    } catch { throw UsageError("\(path) cannot be read: \(error.reason)") }
  }

  private static func readPassword(of name: String) throws(UsageError) -> Bytes {
    if let first = try Console.askPassword("New password of \(name): ") {
      guard try Console.askPassword("Repeat it: ") == first else {
        throw UsageError("the passwords differ; nothing was changed")
      }
      return try checked(Bytes(first))
    }
    var password: Bytes
    do throws(FileReadError) { password = try FileReader.read(descriptor: 0, atMost: maximumBytes) } catch {
      throw UsageError("the password cannot be read: \(error.reason)")
    }
    if !password.isEmpty, password[password.count - 1] == UInt8(ascii: "\n") {
      password = password.slice(0..<password.count - 1)
    }
    return try checked(password)
  }

  private static func checked(_ password: Bytes) throws(UsageError) -> Bytes {
    guard !password.isEmpty else { throw UsageError("the password is empty; nothing was changed") }
    return password
  }

  private static var salt: Bytes {
    var generator = SystemRandomNumberGenerator()
    return Bytes((0..<16).map { _ in UInt8.random(in: 0...255, using: &generator) })
  }
}
