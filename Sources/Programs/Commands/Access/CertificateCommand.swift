import Configuration
import Core
import Disks
import Glibc
import JSON
import Linux
import TLS

/// `tidings certificate`: creates a certificate for development, signed by an authority that the command creates first.
enum CertificateCommand {
  static let description = CommandDescription(
    name: "tidings certificate", synopsis: "[--out DIR] [HOST…] | --client NAME",
    summary:
      "Create a certificate for development. Use a public authority, such as Let's Encrypt, for nodes that others reach.",
    options: [
      OptionDescription("out", "DIR", default: "tidings-certificates", "directory for the files"),
      OptionDescription("client", "NAME", "create a certificate with which a client signs in as the user NAME"),
      Output.option,
    ],
    operands: 0...maximumHosts,
    notes: [
      "HOST is a host name or an IP address that clients connect to. Without it, the certificate is for localhost and the name of this machine.",
      "ca.pem is the certificate of the authority: clients must trust it. Keep ca-key.pem secret: anyone who has it can impersonate any server to "
        + "these clients. If the directory has an authority already, it signs the new certificate.",
    ],
    examples: [
      "tidings certificate", "tidings certificate --out certificates node.example 10.0.0.5",
      "tidings serve --https 127.0.0.1:8443 --certificate tidings-certificates/node.pem --key tidings-certificates/node-key.pem",
    ])

  private static let maximumHosts = 100

  static func run(_ arguments: Arguments) throws -> Int32 {
    let folder = arguments.text("out") ?? "tidings-certificates"
    if let client = arguments.text("client") {
      guard arguments.operands.isEmpty else {
        throw UsageError("--client takes no HOST", hint: "create the node's certificate separately")
      }
      return try createCertificate(ofClient: client, in: folder, arguments)
    }
    var hosts = arguments.operands
    if hosts.isEmpty {
      hosts = ["localhost", "127.0.0.1", "::1"]
      if ProcessEnvironment.hostName != "localhost" { hosts.append(ProcessEnvironment.hostName) }
    }
    for host in hosts where !host.utf8.allSatisfy({ isHostByte($0) }) {
      throw UsageError(
        "'\(host)' is not a host name or an IP address", hint: "write only the host, without scheme and port")
    }
    try create("node", in: folder) { authority throws(TLSError) in try authority.issue(for: hosts) }
    return report(
      """
      The certificate for \(hosts.joined(separator: ", ")) is valid for \(CertificateAuthority.certificateLifetimeDays) days.

        tidings serve --https 127.0.0.1:8443 --certificate \(folder)/node.pem --key \(folder)/node-key.pem
        curl --cacert \(folder)/ca.pem https://\(hosts[0].contains(":") ? "[\(hosts[0])]" : hosts[0]):8443/healthz

      """, of: "node", in: folder, arguments)
  }

  private static func createCertificate(ofClient name: String, in folder: String, _ arguments: Arguments) throws
    -> Int32
  {
    // The name is part of the files' names.
    guard !name.isEmpty, name.utf8.count <= 64, name.utf8.allSatisfy({ isHostByte($0) || $0 == UInt8(ascii: "@") }),
      name.utf8.first != UInt8(ascii: ".")
    else {
      throw UsageError(
        "--client '\(name)' is not allowed", hint: "use up to 64 letters, digits and '-', '_', '.' or '@'")
    }
    guard !["node", "ca"].contains(name), !name.hasSuffix("-key") else {
      throw UsageError("--client \(name) would replace another file", hint: "use another name")
    }
    try create(name, in: folder) { authority throws(TLSError) in try authority.issue(toClient: name) }
    return report(
      """
      The certificate of the user '\(name)' is valid for \(CertificateAuthority.certificateLifetimeDays) days.

        tidings serve … --client-ca \(folder)/ca.pem --access RULES
        curl --cacert \(folder)/ca.pem --cert \(folder)/\(name).pem --key \(folder)/\(name)-key.pem https://localhost:8443/v1/events?topic=a

      """, of: name, in: folder, arguments)
  }

  private static func report(_ text: String, of name: String, in folder: String, _ arguments: Arguments) -> Int32 {
    Output.result(text, arguments) {
      $0.member("certificate", "\(folder)/\(name).pem")
      $0.member("key", "\(folder)/\(name)-key.pem")
      $0.member("ca", "\(folder)/ca.pem")
      $0.member("days", Int(CertificateAuthority.certificateLifetimeDays))
    }
  }

  private static func create(
    _ name: String, in folder: String,
    _ issue: (CertificateAuthority) throws(TLSError) -> (certificate: Bytes, key: Bytes)
  ) throws {
    guard mkdir(folder, 0o755) == 0 || errno == EEXIST else {
      throw UsageError("\(folder) cannot be created: \(String(cString: strerror(errno)))")
    }
    let authority = try authority(in: folder)
    let (certificate, key): (Bytes, Bytes)
    do throws(TLSError) { (certificate, key) = try issue(authority) } catch {
      throw UsageError("no certificate was created: \(error)")
    }
    try OutputFile.write(key, to: "\(folder)/\(name)-key.pem", isSecret: true)
    try OutputFile.write(certificate, to: "\(folder)/\(name).pem")
  }

  private static func isHostByte(_ byte: UInt8) -> Bool {
    switch byte {
    case UInt8(ascii: "a")...UInt8(ascii: "z"), UInt8(ascii: "A")...UInt8(ascii: "Z"),
      UInt8(ascii: "0")...UInt8(ascii: "9"):
      true
    default: "-._:*".utf8.contains(byte)
    }
  }

  private static func authority(in folder: String) throws(UsageError) -> CertificateAuthority {
    let file = "\(folder)/ca.pem"
    let keyFile = "\(folder)/ca-key.pem"
    guard access(file, F_OK) == 0 || access(keyFile, F_OK) == 0 else {
      let authority = CertificateAuthority(name: "Tidings development on \(ProcessEnvironment.hostName)")
      try OutputFile.write(authority.keyText, to: keyFile, isSecret: true)
      try OutputFile.write(authority.certificateText, to: file)
      return authority
    }
    do {
      return try CertificateAuthority(
        certificate: try FileReader.read(file, atMost: 1 << 20), key: try FileReader.read(keyFile, atMost: 1 << 20))
    } catch {
      let reason = (error as? FileReadError)?.reason ?? "\(error)"
      throw UsageError(
        "the authority in \(folder) cannot be used: \(reason)", hint: "remove ca.pem and ca-key.pem to create a new one"
      )
    }
  }
}
