import Configuration
import Core
import Disks
import Glibc
import JSON
import Linux

/// The address of a cluster and the credentials for it, as far as options, variables or a saved context give them.
struct Context {
  var url: String?
  var ca: String?
  var token: String?
  var user: String?
  var password: String?

  init(_ value: (String) -> String?) {
    url = value("url")
    ca = value("ca")
    token = value("token")
    user = value("user")
    password = value("password")
  }

  init(options: Arguments) { self.init(options.text) }

  static var variables: Context { Context { ProcessEnvironment.setting("TIDINGS_" + $0.uppercased()) } }

  /// Fills in what is missing. Credentials are taken as a whole.
  func completed(by other: Context) -> Context {
    var context = token != nil || user != nil ? self : other
    context.url = url ?? other.url
    context.ca = ca ?? other.ca
    return context
  }
}

/// The saved contexts, in a file that only its owner can read.
struct ContextFile {
  private static let maximumSize = 16 << 20

  /// Nil if there is no home directory.
  private let folder: String?
  var contexts: [String: Context] = [:]
  var current: String?

  init() throws(UsageError) {
    folder =
      (ProcessEnvironment.setting("XDG_CONFIG_HOME") ?? ProcessEnvironment.setting("HOME").map { $0 + "/.config" }).map
    { $0 + "/tidings" }
    guard let path, access(path, F_OK) == 0 else { return }
    let document: JSONValue
    do {
      let text = try FileReader.read(path, atMost: ContextFile.maximumSize)
      document = try JSONValue(parsing: text.bytes)
    } catch {
      throw UsageError(
        "\(path) cannot be read: \((error as? FileReadError)?.reason ?? "\(error)")",
        hint: "correct the file, or delete it")
    }
    current = document["current"]?.string
    for entry in document["contexts"]?.array ?? [] {
      contexts[entry["name"]?.string ?? ""] = Context { entry[$0]?.string }
    }
  }

  private var path: String? { folder.map { $0 + "/contexts.json" } }

  var currentContext: Context? { current.flatMap { contexts[$0] } }
  var sorted: [(key: String, value: Context)] { contexts.sorted { $0.key < $1.key } }

  func context(named name: String) throws(UsageError) -> Context {
    guard let context = contexts[name] else {
      throw UsageError("there is no context '\(name)'", hint: "'tidings context' lists them")
    }
    return context
  }

  func write() throws {
    guard let folder, let path else {
      throw UsageError("there is no home directory to save the context in", hint: "set HOME or XDG_CONFIG_HOME")
    }
    let text = Bytes.object { json in
      if let current { json.member("current", current) }
      json.array("contexts") { json in
        for (name, context) in sorted {
          let fields: [(StaticString, String?)] = [
            ("name", name), ("url", context.url), ("ca", context.ca), ("token", context.token), ("user", context.user),
            ("password", context.password),
          ]
          json.object { for case (let field, let value?) in fields { $0.member(field, value) } }
        }
      }
    }
    try Folder.create(folder)
    try OutputFile.write(text, to: path, isSecret: true)
  }
}
