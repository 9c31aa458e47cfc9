import OutgoingHTTP
import Configuration
import Core
import Disks
import HTTP
import JSON
import Linux
import Synchronization

/// The keys that sign requests to S3. Temporary keys are fetched again before they expire.
///
/// All threads share one instance, so that a restore with 16 connections does not ask for keys 16 times.
final class AWSCredentials: Sendable {
  struct Keys: Equatable {
    let id: String
    let secret: String
    var sessionToken: String?
    var expiry: WallTime?
  }

  /// Where the keys come from, in the order in which the AWS SDKs look.
  private enum Source {
    case variables(Keys)
    case webIdentity(tokenFile: String, role: String)
    case container(url: String)
    case instanceRole
  }

  private struct Fetched {
    let keys: Keys
    let renewAt: WallTime
  }

  static let shared = AWSCredentials(ProcessEnvironment.variables.filter { !$0.value.isEmpty })

  /// Keys are renewed this long before they expire, or after half of their life if that is later.
  private static let margin = TimeSpan.seconds(300)
  private static let shortestPause = TimeSpan.seconds(1)
  /// A machine outside of EC2 has no metadata service, and its command should say so soon.
  private static let timeout = (local: TimeSpan.seconds(2), remote: TimeSpan.seconds(10))
  private static let maximumBytes = 64 << 10
  /// The addresses of ECS and of EKS Pod Identity. Any other host could read the token of a request without TLS.
  private static let containerHosts = ["169.254.170.2", "169.254.170.23", "fd00:ec2::23"]

  let region: String
  private let variables: [String: String]
  private let source: Source
  private let fetched = Mutex<Fetched?>(nil)

  private init(_ variables: [String: String]) {
    self.variables = variables
    region = variables["AWS_REGION"] ?? variables["AWS_DEFAULT_REGION"] ?? "us-east-1"
    let containerPath = variables["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"]
    if let id = variables["AWS_ACCESS_KEY_ID"], let secret = variables["AWS_SECRET_ACCESS_KEY"] {
      source = .variables(Keys(id: id, secret: secret, sessionToken: variables["AWS_SESSION_TOKEN"]))
    } else if let file = variables["AWS_WEB_IDENTITY_TOKEN_FILE"], let role = variables["AWS_ROLE_ARN"] {
      source = .webIdentity(tokenFile: file, role: role)
    } else if let url = containerPath.map({ "http://\(Self.containerHosts[0])\($0)" })
      ?? variables["AWS_CONTAINER_CREDENTIALS_FULL_URI"]
    {
      source = .container(url: url)
    } else {
      source = .instanceRole
    }
  }

  /// Throws if the environment names no credentials, or only half of them, and the machine has no role either.
  func requireSource(for place: String) throws {
    guard case .instanceRole = source, fetched.withLock({ $0 == nil }) else { return }
    // The role of the machine can have other permissions than the operator has meant.
    for pair in [["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"], ["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"]]
    where pair.contains(where: variables.keys.contains) {
      throw UsageError("the credentials for \(place) are incomplete", hint: "set both \(pair[0]) and \(pair[1])")
    }
    do throws(BackupError) { _ = try current() } catch {
      // This is no usage error, because systemd must try again if the service was only away for a moment.
      throw BackupError(
        "there are no credentials for \(place); set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give the machine, the "
          + "container or the pod an IAM role (\(error))")
    }
  }

  /// While the source fails, the old keys are used until they expire.
  func current() throws(BackupError) -> Keys {
    try fetched.withLock { known throws(BackupError) in
      let now = SystemClock.wall()
      if let known, now < known.renewAt { return known.keys }
      let keys: Keys
      do throws(BackupError) { keys = try fetch() } catch {
        guard let old = known?.keys, old.expiry.map({ now < $0 }) == true else { throw error }
        keys = old
      }
      known = Fetched(keys: keys, renewAt: Self.renewal(of: keys, at: SystemClock.wall()))
      return keys
    }
  }

  /// The store has refused these keys, perhaps because its clock is ahead. The next request fetches new ones.
  func noteRefused(_ keys: Keys) {
    fetched.withLock { if $0?.keys == keys { $0 = nil } }
  }

  /// What to do if the store says that the keys have expired.
  var adviceOnExpiry: String {
    guard case .variables = source else { return "the keys were just fetched, so check the clock of this machine" }
    return "keys in AWS_ACCESS_KEY_ID cannot be renewed; restart the command with new keys, or use an IAM role instead"
  }

  private static func renewal(of keys: Keys, at now: WallTime) -> WallTime {
    guard let expiry = keys.expiry else { return WallTime(milliseconds: .max) }
    let life = expiry.milliseconds - now.milliseconds
    let delay = max(life - Int64(margin.milliseconds), life / 2, Int64(shortestPause.milliseconds))
    return WallTime(milliseconds: now.milliseconds + delay)
  }

  // MARK: The sources

  private func fetch() throws(BackupError) -> Keys {
    do {
      switch source {
      case .variables(let keys): return keys
      case .webIdentity(let file, let role): return try assume(role, withTokenIn: file)
      case .container(let url): return try askContainer(at: url)
      case .instanceRole: return try askInstance()
      }
    } catch {
      let name =
        switch source {
        case .variables: "AWS_ACCESS_KEY_ID"
        case .webIdentity(_, let role): "STS, for the role \(role),"
        case .container(let url): "the container's endpoint \(url)"
        case .instanceRole: "the instance metadata service of EC2"
        }
      throw BackupError("\(name) gives no keys: \(error)")
    }
  }

  /// The token is read each time, because Kubernetes replaces its file.
  private func assume(_ role: String, withTokenIn file: String) throws -> Keys {
    let fields = [
      ("Action", "AssumeRoleWithWebIdentity"), ("Version", "2011-06-15"), ("RoleArn", role),
      ("RoleSessionName", variables["AWS_ROLE_SESSION_NAME"] ?? "tidings"), ("WebIdentityToken", try token(in: file)),
    ]
    let url =
      variables["AWS_ENDPOINT_URL_STS"] ?? variables["AWS_ENDPOINT_URL"] ?? "https://sts.\(region).amazonaws.com"
    let server = try server(at: url)
    var request = ClientRequest(.post, server.target(of: url))
    request.headers = [("Content-Type", "application/x-www-form-urlencoded")]
    request.body = Bytes(fields.map { "\($0)=\(RequestTarget.percentEncoded($1))" }.joined(separator: "&"))
    let response = try client(of: server, timeout: Self.timeout.remote).perform(request)
    guard response.isSuccess else { throw ClientError.rejected(ResponseProblem(ofAWS: response)) }
    let document = response.body.text
    return try Self.keys(tokenField: "SessionToken") { document.xmlElement($0) }
  }

  private func askContainer(at url: String) throws -> Keys {
    let address = String(url.prefix { $0 != "?" })
    let server = try server(at: address)
    guard server.isSecure || server.isLoopback || Self.containerHosts.contains(server.host) else {
      throw BackupError("an address without https:// must be on this machine, or belong to ECS or EKS")
    }
    var request = ClientRequest(.get, server.target(of: address) + url.dropFirst(address.count))
    request.usesProxy = server.isSecure
    let file = variables["AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"]
    if let token = try file.map(token) ?? variables["AWS_CONTAINER_AUTHORIZATION_TOKEN"] {
      request.headers = [("Authorization", token)]
    }
    return try Self.keys(in: client(of: server, timeout: Self.timeout.remote).performExpectingSuccess(request))
  }

  /// Uses version 2 of the service, which every instance offers.
  private func askInstance() throws -> Keys {
    guard variables["AWS_EC2_METADATA_DISABLED"]?.lowercased() != "true" else {
      throw BackupError("AWS_EC2_METADATA_DISABLED is set")
    }
    let usesIPv6 = variables["AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE"]?.lowercased() == "ipv6"
    let url =
      variables["AWS_EC2_METADATA_SERVICE_ENDPOINT"] ?? (usesIPv6 ? "http://[fd00:ec2::254]" : "http://169.254.169.254")
    let service = client(of: try server(at: url), timeout: Self.timeout.local)
    func ask(_ method: HTTPMethod, _ path: String, _ header: (String, String)) throws -> ClientResponse {
      var request = ClientRequest(method, path)
      (request.headers, request.usesProxy) = ([header], false)
      if method == .put { request.body = Bytes() }
      return try service.performExpectingSuccess(request)
    }
    let session = try ask(.put, "/latest/api/token", ("X-aws-ec2-metadata-token-ttl-seconds", "60")).body.text
    let (roles, header) = ("/latest/meta-data/iam/security-credentials/", ("X-aws-ec2-metadata-token", session))
    let role = try ask(.get, roles, header).body.text.prefix { !$0.isNewline }
    return try Self.keys(in: ask(.get, roles + role, header))
  }

  /// The address of a service, with the authorities in `AWS_CA_BUNDLE`.
  func server(at url: String) throws(BackupError) -> ServerURL {
    var server: ServerURL
    do throws(TextParseError) { server = try ServerURL(reading: url) } catch { throw BackupError("\(error)") }
    if let file = variables["AWS_CA_BUNDLE"] {
      do throws(FileReadError) { server.trustedAuthorities = try FileReader.read(file, atMost: 16 << 20) } catch {
        throw BackupError("AWS_CA_BUNDLE \(file) cannot be read: \(error.reason)")
      }
    }
    return server
  }

  private func client(of server: ServerURL, timeout: TimeSpan) -> HTTPClient {
    HTTPClient(server: server, timeout: timeout, maximumResponse: Self.maximumBytes)
  }

  private func token(in file: String) throws(BackupError) -> String {
    do throws(FileReadError) {
      return String(try FileReader.read(file, atMost: Self.maximumBytes).text.prefix { !$0.isNewline })
    } catch { throw BackupError("the token file \(file) cannot be read: \(error.reason)") }
  }

  private static func keys(in response: ClientResponse) throws -> Keys {
    let document = try response.document()
    return try keys(tokenField: "Token") { document[$0]?.string }
  }

  private static func keys(tokenField: String, _ field: (String) -> String?) throws(BackupError) -> Keys {
    let expiry = field("Expiration").map { WallTime(timestamp: $0) }
    guard let id = field("AccessKeyId"), let secret = field("SecretAccessKey"), expiry != .some(nil) else {
      throw BackupError(field("Message") ?? "its answer lacks a valid AccessKeyId, SecretAccessKey or Expiration")
    }
    return Keys(id: id, secret: secret, sessionToken: field(tokenField), expiry: expiry ?? nil)
  }
}

extension StringProtocol {
  /// The text of the first element with this name. It is enough for the flat documents of S3 and STS.
  func xmlElement(_ name: String) -> String? {
    firstRange(of: "<\(name)>").map { String(self[$0.upperBound...].prefix { $0 != "<" }) }
  }
}

extension ResponseProblem {
  /// The title is the error code, such as `NoSuchKey`.
  init(ofAWS response: ClientResponse) {
    let text = response.body.slice(0..<min(response.body.count, 4096)).text
    self.init(
      status: response.status, title: text.xmlElement("Code") ?? "without an error code of S3",
      detail: text.xmlElement("Message") ?? "check the store's address")
  }
}
