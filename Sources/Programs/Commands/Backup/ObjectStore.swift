import OutgoingHTTP
import Configuration
import Core
import HTTP
import Restore
import Terminal

/// A backup in an S3-compatible store. libcurl signs the requests.
///
/// Each file is one object. A plain backup needs only GET, PUT and DELETE. A continuous one also lists objects, and
/// creates them with `If-None-Match`.
final class ObjectStore: BackupStore {
  /// A request is sent again after it has been silent for this long, at least.
  private static let shortestPatience = TimeSpan.seconds(2)
  /// The error codes for temporary keys that have run out.
  private static let expiryCodes = ["ExpiredToken", "InvalidToken", "TokenRefreshRequired"]

  private let place: String
  private let server: ServerURL
  private let credentials = AWSCredentials.shared
  private var connection: (client: HTTPClient, keys: AWSCredentials.Keys)?
  /// The path of the bucket in a request, and the beginning of the keys within the bucket.
  private let bucketPath: String
  private let keyPrefix: String
  private let prefix: String
  private let timeout: TimeSpan
  /// How long the next request may be silent. It follows the speed of the store, so a slow store is not asked twice.
  private var patience = ObjectStore.shortestPatience
  /// False once the store has refused `If-None-Match`.
  private var hasConditions = true

  init(_ place: String, endpoint: String?, timeout: TimeSpan) throws {
    let variables = ProcessEnvironment.variables.filter { !$0.value.isEmpty }
    let levels = place.dropFirst("s3://".count).split(separator: "/").map(String.init)
    guard let bucket = levels.first, !levels.contains("."), !levels.contains("..") else {
      throw UsageError("'\(place)' is not the address of a bucket", hint: "write s3://BUCKET/PATH")
    }
    let credentials = AWSCredentials.shared
    try credentials.requireSource(for: place)
    let endpoint = endpoint ?? variables["AWS_ENDPOINT_URL_S3"] ?? variables["AWS_ENDPOINT_URL"]
    // Amazon's certificates do not cover a bucket with a dot in its name.
    let isInHost = endpoint == nil && !bucket.contains(".")
    let amazon = "https://\(isInHost ? bucket + "." : "")s3.\(credentials.region).amazonaws.com"
    do throws(BackupError) { server = try credentials.server(at: endpoint ?? amazon) } catch {
      throw UsageError("the store's address: \(error)")
    }
    self.place = place
    self.timeout = timeout
    prefix = levels.dropFirst(isInHost ? 1 : 0).map { "/" + RequestTarget.percentEncoded($0) }.joined()
    bucketPath = isInHost ? "/" : "/" + RequestTarget.percentEncoded(bucket)
    keyPrefix = levels.dropFirst().map { $0 + "/" }.joined()
  }

  func read(_ name: String) throws(BackupError) -> Bytes? {
    let response = try perform(.get, name)
    return response.isSuccess ? response.body : nil
  }

  func write(_ name: String, _ content: Bytes, checksum: String) throws(BackupError) {
    _ = try perform(.put, name, content, checksum: checksum)
  }

  func remove(_ name: String) throws(BackupError) { _ = try perform(.delete, name) }

  func create(_ name: String, _ content: Bytes) throws(BackupError) -> Bool {
    let checksum = BackupManifest.checksum(of: content)
    if hasConditions {
      let response = try perform(.put, name, content, checksum: checksum, ifAbsent: true)
      // If the file is the same, an answer was lost and the request was repeated.
      if response.status == 412 { return try read(name) == content }
      if response.isSuccess { return true }
      hasConditions = false
      Console.show(
        warning: "the store at \(server) does not support If-None-Match, so a second writer can go unnoticed",
        hint: "make sure that only one continuous backup writes to \(place)")
    }
    if let found = try read(name) { return found == content }
    try write(name, content, checksum: checksum)
    return true
  }

  /// S3 has no locks. A second writer is found when `create` fails.
  func lock() -> LogArchiver.Lock { .unsupported }

  /// Some stores accept `If-None-Match` and ignore it, so only an attempt tells.
  func refusesOverwriting(_ name: String, _ content: Bytes) throws(BackupError) -> Bool {
    try perform(.put, name, content, checksum: BackupManifest.checksum(of: content), ifAbsent: true).status == 412
  }

  func list(_ prefix: String, after: String, before: String?) throws(BackupError) -> [StoredFile] {
    var files: [StoredFile] = []
    var after = max(after, prefix)
    while true {
      // Older versions of libcurl sign the parameters in the given order, and S3 expects them sorted.
      let query =
        "?delimiter=%2F&list-type=2&prefix=\(RequestTarget.percentEncoded(keyPrefix + prefix))"
        + "&start-after=\(RequestTarget.percentEncoded(keyPrefix + after))"
      let text = try perform(.get, prefix + "*", target: bucketPath + query).body.text
      let page = text.split(separator: "<Contents>").dropFirst().map { item in
        StoredFile(
          name: String(item.xmlElement("Key")?.split(separator: "/").last ?? ""),
          size: item.xmlElement("Size").flatMap { Int($0) } ?? 0)
      }
      let wanted = page.prefix { file in before.map { file.name < $0 } ?? true }
      files += wanted
      let isTruncated = text.xmlElement("IsTruncated")
      if isTruncated == "false" || wanted.count < page.count { return files }
      guard isTruncated == "true", let last = page.last?.name, last > after else {
        throw BackupError("the store at \(server) has sent an invalid list of \(place)")
      }
      after = last
    }
  }

  /// Returns a success, or the answer that the object does not exist. With `ifAbsent`, the answer can be that it does,
  /// or that the store has no such condition.
  private func perform(
    _ method: HTTPMethod, _ name: String, _ body: Bytes? = nil, checksum: String? = nil, ifAbsent: Bool = false,
    target: String? = nil
  ) throws(BackupError) -> ClientResponse {
    var request = ClientRequest(method, target ?? "\(prefix)/\(name)")
    request.body = body
    request.isRepeatable = true
    // The store compares the content with this checksum.
    request.headers = [("x-amz-content-sha256", checksum ?? BackupManifest.checksum(of: Bytes()))]
    if body != nil { request.headers.append(("Content-Type", "application/octet-stream")) }
    if ifAbsent { request.headers.append(("If-None-Match", "*")) }
    do {
      return try retrying(for: timeout) {
        let response = try send(request)
        if response.isSuccess || (ifAbsent && [412, 501].contains(response.status)) { return response }
        let problem = ResponseProblem(ofAWS: response)
        if response.status == 404, method != .put, problem.title == "NoSuchKey" { return response }
        guard Self.expiryCodes.contains(problem.title) else { throw ClientError.rejected(problem) }
        throw BackupError("the credentials have expired (\(problem.title)); \(credentials.adviceOnExpiry)")
      }
    } catch {
      let reason = error as? ClientError == .disconnected ? "it closed the connection" : "\(error)"
      throw BackupError("the store at \(server) has failed for '\(name)' in \(place): \(reason)")
    }
  }

  /// Sends the request a second time if the store refuses keys that can be renewed.
  private func send(_ request: ClientRequest) throws -> ClientResponse {
    let keys = try credentials.current()
    let response = try send(request, signedWith: keys)
    // MinIO forgets expired keys, so it calls them invalid.
    guard !response.isSuccess,
      (Self.expiryCodes + ["InvalidAccessKeyId"]).contains(ResponseProblem(ofAWS: response).title)
    else { return response }
    credentials.noteRefused(keys)
    let renewed = try credentials.current()
    return renewed == keys ? response : try send(request, signedWith: renewed)
  }

  private func send(_ unsigned: ClientRequest, signedWith keys: AWSCredentials.Keys) throws -> ClientResponse {
    let client =
      connection.flatMap { $0.keys == keys ? $0.client : nil }
      ?? HTTPClient(
        server: server, credentials: .s3(key: keys.id, secret: keys.secret, region: credentials.region),
        timeout: timeout, maximumResponse: BackupOptions.maximumFileBytes)
    connection = (client, keys)
    var request = unsigned
    // A proxy can accept a body at once, and need a second for each MiB to pass it on.
    request.maximumSilence = .milliseconds(patience.milliseconds + (request.body?.count ?? 0) >> 10)
    if let token = keys.sessionToken { request.headers.append(("x-amz-security-token", token)) }
    let began = ClientClock.now
    defer { patience = max(Self.shortestPatience, .milliseconds(2 * (ClientClock.now - began).milliseconds)) }
    return try client.perform(request)
  }
}
