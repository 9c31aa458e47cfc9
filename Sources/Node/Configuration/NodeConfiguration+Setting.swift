import Core
import EdgeKit
import HTTPServer
import Logging
import Security

extension NodeConfiguration {
  /// Parses `text` and sets `option` to it. `location` says in error messages where the text was written.
  mutating func set(_ option: Option, to text: String, at location: String) throws(UsageError) {
    if option.mustAgree { sharedOptions[option.name] = text }
    if let setting = Setting(rawValue: option.name) {
      try setting.set(text, in: &settings, at: location)
      givenSettings.append(setting)
      return
    }
    switch option.name {
    case "role": role = try NodeConfiguration.choice(text, option, at: location)
    case "node": name = try NodeConfiguration.name(text, at: location)
    case "http": http = try NodeConfiguration.endpoints(text, at: location)
    case "https": https = text == "off" ? [] : try NodeConfiguration.endpoints(text, at: location)
    case "access": access.rules = try NodeConfiguration.fileName(text, at: location)
    case "password-file": access.passwords = try NodeConfiguration.fileName(text, at: location)
    case "applications": access.applications = try NodeConfiguration.fileName(text, at: location)
    case "jwt-secret-file": access.tokenSecret = try NodeConfiguration.fileName(text, at: location)
    case "jwt-keys": access.tokenKeys = NodeConfiguration.splitList(text)
    case "access-url": access.application = text
    case "access-cookie": access.cookie = try NodeConfiguration.cookieName(text, at: location)
    case "jwt-issuer": access.issuer = text
    case "jwt-audience": access.audience = text
    case "certificate": certificateFiles = NodeConfiguration.splitList(text)
    case "client-ca": clientAuthorityFile = try NodeConfiguration.fileName(text, at: location)
    case "key": keyFiles = NodeConfiguration.splitList(text)
    case "cluster":
      isClusterOff = text == "off"
      cluster = isClusterOff ? nil : try OptionValue.endpoint(text, of: location)
    case "join": join = try NodeConfiguration.endpoints(text, at: location)
    case "cluster-name":
      clusterName = try NodeConfiguration.name(text, at: location, longest: ServeOption.Bounds.clusterName)
    case "bootstrap": needsInit = try OptionValue.choice(text, of: ["auto", "manual"], for: location) == "manual"
    case "bootstrap-expect":
      bootstrapExpect = try OptionValue.number(text, in: ServeOption.Bounds.brokers, of: location)
    case "rack": rack = try NodeConfiguration.name(text, at: location, longest: ServeOption.Bounds.rack)
    case "cluster-secret-file":
      guard !text.isEmpty else { throw UsageError("\(location) is empty", hint: "give the name of a file") }
      clusterSecretFile = text
    case "cluster-certificate": clusterCertificateFile = try NodeConfiguration.fileName(text, at: location)
    case "cluster-key": clusterKeyFile = try NodeConfiguration.fileName(text, at: location)
    case "cluster-ca": clusterAuthorityFile = try NodeConfiguration.fileName(text, at: location)
    case "advertise": advertise = try OptionValue.endpoint(text, of: location)
    case "data":
      guard !text.isEmpty else { throw UsageError("\(location) is empty", hint: "give the name of a directory") }
      dataDirectory = text
    case "shards": shardMap = ShardMap(try OptionValue.number(text, in: ServeOption.Bounds.shards, of: location))
    case "memory": memoryBytes = try OptionValue.size(text, in: ServeOption.Bounds.memoryBytes, of: location)
    case "event-loops": loopCount = try OptionValue.number(text, in: ServeOption.Bounds.loopCount, of: location)
    case "auth":
      authentication = try NodeConfiguration.choice(text, option, at: location)
      isAuthenticationExplicit = true
    case "origins": origins = try NodeConfiguration.origins(text, at: location)
    case "user-memory":
      userMemoryBytes = try OptionValue.size(text, in: ServeOption.Bounds.userMemoryBytes, of: location)
    case "hosts":
      do throws(TextParseError) { hosts = try HostPolicy(reading: NodeConfiguration.splitList(text)) } catch {
        throw UsageError("\(location): \(error)")
      }
    case "trusted-proxies": trustedProxies = try NodeConfiguration.addressRanges(text, at: location)
    case "proxy-header": forwardedHeader = try NodeConfiguration.choice(text, option, at: location)
    case "proxy-protocol":
      let names = listenerProtocols.flatMap { [$0.option, $0.tlsOption] }
      proxyProtocol = try NodeConfiguration.splitList(text).map { name throws(UsageError) in
        try OptionValue.choice(name, of: names, for: location)
      }
    case "write-timeout":
      writeTimeout = try OptionValue.duration(text, in: ServeOption.Bounds.writeTimeout, of: location)
    case "http-idle-timeout":
      httpIdleTimeout = try OptionValue.duration(text, in: ServeOption.Bounds.httpIdleTimeout, of: location)
    case "heartbeat": heartbeat = try OptionValue.duration(text, in: ServeOption.Bounds.heartbeat, of: location)
    case "drain-window": drainWindow = try OptionValue.duration(text, in: ServeOption.Bounds.drainWindow, of: location)
    case "max-connections":
      explicitMaximumConnections = try OptionValue.number(text, in: ServeOption.Bounds.connections, of: location)
    case "diagnostics": diagnostics = try OptionValue.flag(text, of: location)
    case "log-format": logFormat = try NodeConfiguration.choice(text, option, at: location) as LogFormat
    case "log-level": logLevel = try NodeConfiguration.choice(text, option, at: location)
    default: try setForPlugin(option, to: text, at: location)
    }
  }

  private mutating func setForPlugin(_ option: Option, to text: String, at location: String) throws(UsageError) {
    if listenerProtocols.contains(where: { option.name == $0.option || option.name == $0.tlsOption }) {
      pluginAddresses[option.name] = text == "off" ? [] : [try OptionValue.endpoint(text, of: location)]
      return
    }
    precondition(
      pluginTypes.contains { $0.options.contains { $0.name == option.name } }, "nothing sets --\(option.name)")
    let value: any Sendable
    switch option.kind {
    case .text: value = text
    case .flag: value = try OptionValue.flag(text, of: location)
    case .choice(let words): value = try OptionValue.choice(text, of: words, for: location)
    case .number(let range): value = try OptionValue.number(text, in: range, of: location)
    case .duration(let range): value = try OptionValue.duration(text, in: range, of: location)
    case .size(let range): value = try OptionValue.size(text, in: range, of: location)
    case .endpoint: value = text == "off" ? text : try OptionValue.endpoint(text, of: location).description
    case .endpoints: value = try NodeConfiguration.endpoints(text, at: location).map(\.description)
    case .list: value = NodeConfiguration.splitList(text)
    }
    do { try option.check(text) } catch { throw UsageError("\(location) cannot be '\(text)'", hint: error.description) }
    pluginOptions[option.name] = value
  }

  private static func choice<T: RawRepresentable>(_ text: String, _ option: Option, at location: String)
    throws(UsageError) -> T
  where T.RawValue == String {
    guard case .choice(let words) = option.kind else {
      preconditionFailure("--\(option.name) is not a choice of words")
    }
    let word = try OptionValue.choice(text, of: words, for: location)
    guard let value = T(rawValue: word) else { preconditionFailure("'\(word)' of --\(option.name) has no meaning") }
    return value
  }

  private static func addressRanges(_ text: String, at location: String) throws(UsageError) -> [AddressRange] {
    try splitList(text).map { entry throws(UsageError) in
      if let range = AddressRange(entry) { return range }
      throw UsageError(
        "\(location): '\(entry)' is not an IP address or a network",
        hint: "for example 10.0.0.5, 10.0.0.0/8 or fd00::/64")
    }
  }

  private static func fileName(_ text: String, at location: String) throws(UsageError) -> String {
    guard !text.isEmpty else { throw UsageError("\(location) is empty", hint: "give the name of a file") }
    return text
  }

  /// The maximum length of a node's name, in bytes.
  static let maximumNameBytes = 128

  static func name(_ text: String, at location: String, longest: Int = maximumNameBytes) throws(UsageError)
    -> String
  {
    let isPlain = text.unicodeScalars.allSatisfy { $0.value >= 0x20 && !(0x7f..<0xa0).contains($0.value) }
    guard !text.isEmpty, text.utf8.count <= longest, isPlain else {
      throw UsageError(
        "\(location) cannot be '\(LogText.escaped(text))'",
        hint: "a name has 1 to \(longest) bytes and no control characters")
    }
    return text
  }

  /// The maximum number of addresses in one option.
  static let maximumAddresses = 64

  private static func endpoints(_ text: String, at location: String) throws(UsageError) -> [Endpoint] {
    let parts = splitList(text)
    guard !parts.isEmpty, parts.count <= maximumAddresses else {
      throw UsageError(
        "\(location) cannot be '\(text)'", hint: "it must be 1 to \(maximumAddresses) addresses, separated by commas")
    }
    var endpoints: [Endpoint] = []
    for part in parts {
      let endpoint = try OptionValue.endpoint(part, of: location)
      if endpoint.port != 0, endpoints.contains(endpoint) { throw UsageError("\(location) contains \(endpoint) twice") }
      endpoints.append(endpoint)
    }
    return endpoints
  }

  /// The error does not repeat the text, because somebody may have pasted a whole cookie with its value.
  private static func cookieName(_ text: String, at location: String) throws(UsageError) -> String {
    let separators = #"()<>@,;:\"/[]?={}"#.utf8
    guard !text.isEmpty, text.utf8.allSatisfy({ $0 > 0x20 && $0 < 0x7f && !separators.contains($0) }) else {
      throw UsageError("\(location) is not the name of a cookie", hint: "write one name without a value: sessionid")
    }
    return text
  }

  private static func origins(_ text: String, at location: String) throws(UsageError) -> OriginPolicy {
    do throws(TextParseError) {
      return try OriginPolicy(reading: text)
    } catch {
      throw UsageError("\(location): \(error)")
    }
  }

  package static func splitList(_ text: String) -> [String] {
    text.split(separator: ",").map { part in
      var word = part[...]
      while word.first == " " { word.removeFirst() }
      while word.last == " " { word.removeLast() }
      return String(word)
    }.filter { !$0.isEmpty }
  }
}
