import Client
import Configuration
import Core
import Disks
import HTTP
import Linux

/// A backup in an S3-compatible store. libcurl signs the requests.
///
/// Each file is one object. A plain backup needs only GET, PUT and DELETE. A continuous one also lists objects, and
/// creates them with `If-None-Match`.
struct ObjectStore: BackupStore {
  private let place: String
  private let client: HTTPClient
  /// The path of the bucket in a request, and the beginning of the keys within the bucket.
  private let bucketPath: String
  private let keyPrefix: String
  private let prefix: String
  private let sessionToken: String?
  private let timeout: TimeSpan

  init(_ place: String, endpoint: String?, timeout: TimeSpan) throws(UsageError) {
    let variables = ProcessEnvironment.variables.filter { !$0.value.isEmpty }
    let levels = place.dropFirst("s3://".count).split(separator: "/").map(String.init)
    guard let bucket = levels.first, !levels.contains("."), !levels.contains("..") else {
      throw UsageError("'\(place)' is not the address of a bucket", hint: "write s3://BUCKET/PATH")
    }
    guard let key = variables["AWS_ACCESS_KEY_ID"], let secret = variables["AWS_SECRET_ACCESS_KEY"] else {
      throw UsageError("there are no credentials for \(place)", hint: "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
    }
    let region = variables["AWS_REGION"] ?? variables["AWS_DEFAULT_REGION"] ?? "us-east-1"
    let endpoint = endpoint ?? variables["AWS_ENDPOINT_URL_S3"] ?? variables["AWS_ENDPOINT_URL"]
    // Amazon's certificates do not cover a bucket with a dot in its name.
    let isInHost = endpoint == nil && !bucket.contains(".")
    var server: ServerURL
    do throws(TextParseError) {
      server = try ServerURL(reading: endpoint ?? "https://\(isInHost ? bucket + "." : "")s3.\(region).amazonaws.com")
    } catch { throw UsageError("the store's address: \(error)") }
    if let file = variables["AWS_CA_BUNDLE"] {
      do throws(FileReadError) { server.trustedAuthorities = try FileReader.read(file, atMost: 16 << 20) } catch {
        throw UsageError("AWS_CA_BUNDLE \(file) cannot be read: \(error.reason)")
      }
    }
    self.place = place
    self.timeout = timeout
    prefix = levels.dropFirst(isInHost ? 1 : 0).map { "/" + RequestTarget.percentEncoded($0) }.joined()
    bucketPath = isInHost ? "/" : "/" + RequestTarget.percentEncoded(bucket)
    keyPrefix = levels.dropFirst().map { $0 + "/" }.joined()
    sessionToken = variables["AWS_SESSION_TOKEN"]
    client = HTTPClient(
      server: server, credentials: .s3(key: key, secret: secret, region: region), timeout: timeout,
      maximumResponse: BackupOptions.maximumFileBytes)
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
    try perform(.put, name, content, checksum: BackupManifest.checksum(of: content), ifAbsent: true).isSuccess
  }

  /// S3 has no locks. A second writer is found when `create` fails.
  func lock() -> Bool { true }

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
          name: String(Self.element("Key", in: item)?.split(separator: "/").last ?? ""),
          size: Self.element("Size", in: item).flatMap { Int($0) } ?? 0)
      }
      let wanted = page.prefix { file in before.map { file.name < $0 } ?? true }
      files += wanted
      let isTruncated = Self.element("IsTruncated", in: text)
      if isTruncated == "false" || wanted.count < page.count { return files }
      guard isTruncated == "true", let last = page.last?.name, last > after else {
        throw BackupError("the store at \(client.server) has sent an invalid list of \(place)")
      }
      after = last
    }
  }

  /// Returns a success, or the answer that the object does not exist. With `ifAbsent`, the answer can be that it does.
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
    if let sessionToken { request.headers.append(("x-amz-security-token", sessionToken)) }
    do {
      return try retrying(for: timeout) {
        let response = try client.perform(request)
        if response.isSuccess || (ifAbsent && response.status == 412) { return response }
        let text = response.body.slice(0..<min(response.body.count, 4096)).text
        let code = ObjectStore.element("Code", in: text)
        if response.status == 404, method != .put, code == "NoSuchKey" { return response }
        let detail = ObjectStore.element("Message", in: text) ?? "check the store's address"
        throw ClientError.rejected(
          ResponseProblem(status: response.status, title: code ?? "without an error code of S3", detail: detail))
      }
    } catch {
      let reason = error as? ClientError == .disconnected ? "it closed the connection" : "\(error)"
      throw BackupError("the store at \(client.server) has failed for '\(name)' in \(place): \(reason)")
    }
  }

  private static func element(_ name: String, in text: some StringProtocol) -> String? {
    guard let tag = text.firstRange(of: "<\(name)>") else { return nil }
    return String(text[tag.upperBound...].prefix { $0 != "<" })
  }
}
