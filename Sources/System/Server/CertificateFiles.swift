internal import Configuration
internal import Core
internal import Disks
internal import Linux
internal import TLS

/// The files of `--certificate` and `--key`, as pairs, and of `--client-ca`; and those for links.
struct CertificateFiles: Sendable {
  struct Pair: Sendable {
    let certificate: String
    let key: String
  }

  /// One certificate and the file that it comes from.
  struct Loaded: Sendable {
    let file: String
    let certificate: TLSCertificate
    let isForLinks: Bool

    var summary: CertificateSummary {
      CertificateSummary(
        file: file, names: certificate.names, validFrom: certificate.validFrom, expiresAt: certificate.expiresAt,
        isForLinks: isForLinks)
    }
  }

  static let maximumBytes = 1 << 20

  private let pairs: [Pair]
  private let clientAuthorities: String?
  private let links: (pair: Pair, authorities: String)?

  /// Has only the files that the node uses; nil if there are none. If there is no file for a key, the key is in the
  /// file of its certificate.
  init?(_ configuration: NodeConfiguration) {
    let keys = configuration.keyFiles
    let certificates = configuration.usesTLS ? configuration.certificateFiles : []
    pairs = certificates.enumerated().map { index, file in
      Pair(certificate: file, key: index < keys.count ? keys[index] : file)
    }
    clientAuthorities = configuration.usesTLS ? configuration.clientAuthorityFile : nil
    if configuration.isClustered, let file = configuration.clusterCertificateFile,
      let authorities = configuration.clusterAuthorityFile
    {
      links = (Pair(certificate: file, key: configuration.clusterKeyFile ?? file), authorities)
    } else {
      links = nil
    }
    if pairs.isEmpty, links == nil { return nil }
  }

  var allPairs: [Pair] { pairs + [links?.pair].compactMap(\.self) }

  /// The certificates for clients.
  func load() throws(UsageError) -> [Loaded] {
    var loaded: [Loaded] = []
    for pair in pairs { loaded.append(try load(pair, isForLinks: false)) }
    return loaded
  }

  func loadClientAuthorities() throws(UsageError) -> ClientAuthorities? {
    guard let clientAuthorities else { return nil }
    return try loadAuthorities(clientAuthorities, option: "--client-ca")
  }

  /// nil if links use the cluster secret.
  func loadLinks() throws(UsageError) -> (loaded: Loaded, context: TLSLinkContext)? {
    guard let links else { return nil }
    let loaded = try load(links.pair, isForLinks: true)
    let authorities = try loadAuthorities(links.authorities, option: "--cluster-ca")
    do throws(TLSError) {
      return (loaded, try TLSLinkContext(loaded.certificate, authorities: authorities))
    } catch {
      throw UsageError("--cluster-certificate \(loaded.file): \(error)")
    }
  }

  private func load(_ pair: Pair, isForLinks: Bool) throws(UsageError) -> Loaded {
    let (option, keyOption) = isForLinks ? ("--cluster-certificate", "--cluster-key") : ("--certificate", "--key")
    let chain = try read(pair.certificate, option: option)
    let key = pair.key == pair.certificate ? chain : try read(pair.key, option: keyOption)
    do throws(TLSError) {
      return Loaded(
        file: pair.certificate, certificate: try TLSCertificate(chain: chain, key: key), isForLinks: isForLinks)
    } catch {
      let files = pair.key == pair.certificate ? pair.certificate : "\(pair.certificate) with \(keyOption) \(pair.key)"
      throw UsageError(
        "\(option) \(files): \(error)", hint: "both are PEM files, such as fullchain.pem and privkey.pem of certbot")
    }
  }

  private func loadAuthorities(_ file: String, option: String) throws(UsageError) -> ClientAuthorities {
    let text = try read(file, option: option)
    do throws(TLSError) { return try ClientAuthorities(text) } catch { throw UsageError("\(option) \(file): \(error)") }
  }

  private func read(_ file: String, option: String) throws(UsageError) -> Bytes {
    do throws(FileReadError) {
      return try FileReader.read(file, atMost: CertificateFiles.maximumBytes)
    } catch {
      throw UsageError(
        "\(option) \(file) cannot be read: \(error.reason)",
        hint: "the user that runs the node needs permission to read it")
    }
  }

  /// Changes when any of the files is replaced or written.
  var version: [[Int]?] {
    (allPairs.flatMap { [$0.certificate, $0.key] } + [clientAuthorities, links?.authorities].compactMap(\.self)).map(
      LinuxFiles().version)
  }
}
