import Core
import Security
import Testing

@testable import Access

@Suite("Passwords")
struct PasswordTests {
  private let salt = Bytes((0..<16).map { UInt8($0) })

  @Test("Only the right password matches its hash, also after it was written to a file")
  func roundTrip() throws {
    let hash = PasswordHash(of: Bytes("correct horse"), salt: salt)
    #expect(hash.matches(Bytes("correct horse")))
    #expect(!hash.matches(Bytes("correct horse ")))
    #expect(!hash.matches(Bytes()))
    let file = try PasswordFile(parsing: "# users\n\nann:\(hash)\nb:c:\(hash)\n")
    #expect(file.users == ["ann", "b:c"])
    #expect(file.hash(of: "ann") == hash)
    #expect(file.hash(of: "eve") == nil)
  }

  @Test("Hashes of Mosquitto's password files are accepted")
  func mosquitto() throws {
    // Created with `mosquitto_passwd -b FILE ann secret`.
    let line =
      "ann:$7$101$wjVHFJtdEneohTGr$5Q1PKeYFDEGyVhUG/ZQq52i5Djaj0yLsvZ+JblfrlVt5wL9OvdmwnfmbXbslpnd/R5HvDeuS6oLouaIi2LZWRg=="
    let hash = try #require(try PasswordFile(parsing: line).hash(of: "ann"))
    #expect(hash.matches(Bytes("secret")))
    #expect(!hash.matches(Bytes("wrong")))
  }

  @Test(
    "Damaged lines and hashes that would exhaust the memory are refused",
    arguments: [
      "ann", ":x", "ann:plain", "ann:$scrypt$ln=30,r=8,p=1$AAAA$AAAA", "ann:$scrypt$ln=16,r=1,p=1$AAAA$AAAA",
      "ann:$scrypt$ln=15,r=8$AAAA$AAAA", "ann:$7$0$AAAA$AAAA",
      "ann:$7$101$AAAA$", "ann:$6$AAAA$AAAA",
    ])
  func damaged(line: String) { #expect(throws: AccessFileError.self) { _ = try PasswordFile(parsing: line) } }
}

@Suite("Tokens")
struct TokenTests {
  private let secret = Bytes("0123456789abcdef0123456789abcdef")
  private let now = WallTime(milliseconds: 1_800_000_000_000)

  private func token(_ claims: String) throws -> Bytes {
    Bytes(try #require(try TokenSigner(secret: secret).sign(claims: Bytes(claims))))
  }

  private func reason(_ token: Bytes, _ verifier: TokenVerifier) -> String {
    do throws(TokenError) {
      _ = try verifier.identity(from: token, at: now)
      return "accepted"
    } catch { return error.description }
  }

  @Test("A token says who the client is, until when, and what it may do")
  func claims() throws {
    let verifier = TokenVerifier(try TokenKeys(secret: secret), issuer: "app", audience: "tidings")
    let identity = try verifier.identity(
      from: try token(
        """
        {"sub":"ann","iss":"app","aud":["tidings","other"],"exp":1800000001,"iat":1799999999,"jti":"t1","groups":["staff"],
         "tidings":{"publish":["orders/{user}"],"subscribe":["orders/#"],"status":true,"admin":false}}
        """), at: now)
    #expect(identity.user == "ann" && identity.tokenID == "t1" && identity.claims[Bytes("groups")] == ["staff"])
    #expect(identity.expiresAt == WallTime(milliseconds: 1_800_000_001_000))
    let permissions = AccessPolicy(AccessFile()).permissions(of: identity)
    #expect(
      permissions.allows(.publish, "orders/ann") && permissions.allows(.subscribe, "orders/#")
        && permissions.allows(.status))
    #expect(!permissions.allows(.admin) && !permissions.allows(.publish, "orders/bob"))
  }

  @Test("Expired, foreign and changed tokens are refused with the reason")
  func refusals() throws {
    let verifier = TokenVerifier(try TokenKeys(secret: secret), issuer: "app", audience: "tidings")
    let valid = #""iss":"app","aud":"tidings""#
    #expect(reason(try token("{\(valid)}"), verifier) == "accepted")
    #expect(
      reason(try token("{\(valid),\"exp\":1800000000}"), verifier) == "the token expired at 2027-01-15T08:00:00.000Z")
    #expect(reason(try token("{\(valid),\"exp\":\"soon\"}"), verifier) == "'exp' is not a time")
    #expect(reason(try token("{\(valid),\"nbf\":1800000100}"), verifier).hasPrefix("the token is not valid before"))
    #expect(reason(try token(#"{"aud":"tidings"}"#), verifier) == "the token is from another issuer")
    #expect(reason(try token(#"{"iss":"app","aud":"bank"}"#), verifier) == "the token is for another audience")
    #expect(
      reason(try token("{\(valid),\"tidings\":{\"publish\":\"a\"}}"), verifier)
        == "permissions must be lists of filters")
    #expect(
      reason(try token("{\(valid),\"tidings\":{\"delete\":[\"a\"]}}"), verifier) == "'delete' is not a permission")
    let other = try TokenSigner(secret: Bytes("another secret with 32 bytes and more"))
    #expect(
      reason(Bytes(try #require(other.sign(claims: Bytes("{\(valid)}")))), verifier)
        == "the signature of the token is not valid")
    #expect(reason(Bytes("a.b"), verifier) == "it is not a JSON Web Token (JWT)")
    #expect(reason(Bytes(String(repeating: "a", count: 20_000)), verifier).hasPrefix("the token is larger"))
    // Somebody exchanges the claims but keeps the signature.
    let parts = try token("{\(valid)}").text.split(separator: ".")
    let forged = "\(parts[0]).\(TokenText.encode(Array("{\(valid),\"sub\":\"root\"}".utf8))).\(parts[2])"
    #expect(reason(Bytes(forged), verifier) == "the signature of the token is not valid")
  }

  @Test("A token cannot choose the algorithm: neither 'none', nor a public key as a secret")
  func algorithms() throws {
    // The example of RFC 8037, appendix A.
    let keySet =
      #"{"keys":[{"kty":"OKP","crv":"Ed25519","kid":"k1","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}"#
    let keys = try TokenKeys(parsing: Bytes(keySet))
    let verifier = TokenVerifier(keys)
    for algorithm in ["none", "HS256", "RS256", "hs256", ""] {
      let header = TokenText.encode(Array("{\"alg\":\"\(algorithm)\"}".utf8))
      #expect(reason(Bytes("\(header).e30."), verifier).hasPrefix("this node has no key for the algorithm"))
    }
    let unknown = TokenText.encode(Array(#"{"alg":"EdDSA","kid":"k2"}"#.utf8))
    #expect(reason(Bytes("\(unknown).e30.AAAA"), verifier) == "the token was signed with an unknown key")
    let critical = TokenText.encode(Array(#"{"alg":"EdDSA","crit":["x"]}"#.utf8))
    #expect(reason(Bytes("\(critical).e30.AAAA"), verifier) == "the token requires an unsupported extension")
  }

  @Test("The signature of RFC 8037 is valid")
  func publishedVector() throws {
    let keySet = #"{"keys":[{"kty":"OKP","crv":"Ed25519","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}"#
    let key = try #require(try TokenKeys(parsing: Bytes(keySet)).keys.first)
    let signature = try #require(
      TokenText.decode("hgyY0il_MGCjP0JzlnLWG1PPOt7-09PGcvMg3AIbQR6dWbhijcNR4ki4iylGjg5BhVsPt9g7sVvpAr_MuM0KAg"))
    let text = Array("eyJhbGciOiJFZERTQSJ9.RXhhbXBsZSBvZiBFZDI1NTE5IHNpZ25pbmc".utf8)
    #expect(text.withUnsafeBytes { key.verifies(signature, of: $0) })
    #expect(!text.dropLast().withUnsafeBytes { key.verifies(signature, of: $0) })
  }

  @Test("Tokens that another library has signed with RS256 or ES256 are valid, and no longer with another user")
  func publicKeys() throws {
    // Created with Python's package `cryptography`.
    let keySet = """
      {"keys":[{"kty":"RSA","e":"AQAB","n":"zGL-oJwtPu_uLkstnOcliQGjY12mbzd0TFBoBwB8G7vyypEX5EYkqk41bsWok023vdWsGQ\
      mUACiWPQ8bknnpU3AVJ_dbm8XA71r8FEq53DJT-OEJ6LRRNWBWqb40Trjzik4zIwqpQQap2iUKXyrb5DeOpzMXVxkn87aXgkRKEDAbgE1S-S\
      34iTQaZ-XqEbf8wD2Sj5A5iV8TFuSkQjdT91k-EsVYu9Ye4sKwXBO5vbShZycJfGH-SSorUS5uuZAR4DU5fwVt8r3BX_NY4I11P_F0mfdjYf\
      guQBEG8ILQrQkjSvxw8Ev_Gig92J_fsQxNbty_Ob1FgqR1mkQjSkjsgw"},{"kty":"EC","crv":"P-256","x":"zV74ZJznaxDU4a3SUb\
      miZboKbDe1eQOLiQzgW_2d8lw","y":"bxDxCHgBhchFYldn2ABUiKOuT1qWEm271lK63FyOUmY"}]}
      """
    let tokens = [
      """
      eyJhbGciOiJSUzI1NiJ9.eyJzdWIiOiJhbm4iLCJleHAiOjE4MDAwMDAwMDF9.QeE4wBAm2ctsrJRHUtjjXND-8etJ8gsF3ZdjrTQbh1ExHA\
      89B1LMOxe6tZqTVW8H1DXMKSBvSjeD_pPSIqKGN_bvoIWyDt-GEtHflILmkMtOsCOzZZWyz-TnQD5R4lfRtgHUggSAx8VLraIOBUtNBODEOl\
      ima4nGx-k7YPh3Zw8pfuAKtrNKqbZZ7qFJQf7ESo5c3-2mmBfvfxscpU_GQnOePWKsyakOVqWMdUMHaifasaWb2352ySUC9_33w_I_hMOhQI\
      jKzs8AbqVdP7sQeJugoOGa_7JL_wiwvr3Mt2hBC2Z9Jpo3JeuupLDxEktusKMdcDRi7Rek47Y97Dec1w
      """,
      """
      eyJhbGciOiJFUzI1NiJ9.eyJzdWIiOiJhbm4iLCJleHAiOjE4MDAwMDAwMDF9.aD2TCa6AdZ29eQl6t_IdwmU9Bi_f6Xse49c9rm3mEZUHzL\
      0qCdkSMIlIWfn1-0bGnUp2l1rQz0n0tVLwyS6uUQ
      """,
    ]
    let verifier = TokenVerifier(try TokenKeys(parsing: Bytes(keySet)))
    let claimsOfEve = "eyJzdWIiOiJldmUiLCJleHAiOjE4MDAwMDAwMDF9"
    for token in tokens {
      #expect(try verifier.identity(from: Bytes(token), at: now).user == "ann")
      let parts = token.split(separator: ".")
      #expect(reason(Bytes("\(parts[0]).\(claimsOfEve).\(parts[2])"), verifier).contains("signature"))
    }
  }

  @Test("A token can set the limits of its user, and a limit that makes no sense is refused with the reason")
  func limits() throws {
    let verifier = TokenVerifier(try TokenKeys(secret: secret))
    func limited(_ members: String) throws -> Bytes {
      try token(#"{"sub":"ann","exp":1800000001,"tidings":{\#(members)}}"#)
    }
    let valid = try limited(#""connections":1,"messages":20,"writes":"unlimited""#)
    let expected: [Permission] = [.limit(.connections(1)), .limit(.messages(20)), .limit(.writes(nil))]
    #expect(try verifier.identity(from: valid, at: now).permissions == expected)
    for (members, expected) in [
      (#""connections":0"#, "'connections' must be at least 1"), (#""messages":"20""#, "'messages' must be a number"),
      (#""writes":100"#, "'writes' must be a text"), (#""admin":1"#, "'admin' cannot be a number"),
    ] {
      #expect(reason(try limited(members), verifier).contains(expected))
    }
  }

  @Test("Secrets that are too short, and files without a usable key, are refused")
  func unusableKeys() {
    #expect(throws: TokenError.self) { _ = try TokenKeys(secret: Bytes("short")) }
    let publicForms = [
      "\u{feff}-----BEGIN PUBLIC KEY-----", #"{"kty":"OKP""#, "https://idp.example/jwks.json", "MCowBQYDK2VwAyEA",
      "MIIBIjANBgkqhkiG", "MIGfMA0GCSqGSIb3",
    ]
    for form in publicForms {
      #expect(throws: TokenError.self) { _ = try TokenKeys(secret: Bytes(form + String(repeating: "A", count: 40))) }
    }
    for text in ["", "text", "{}", #"{"keys":[]}"#, #"{"keys":[{"kty":"oct","k":"AAAA"}]}"#] {
      #expect(throws: TokenError.self) { _ = try TokenKeys(parsing: Bytes(text)) }
    }
  }
}

@Suite("Certificates")
struct CertificateTests {
  @Test("A certificate identifies its user until the moment at which it expires")
  func expiry() {
    let control = AccessControl(AccessPolicy(AccessFile()))
    let (start, end) = (WallTime(milliseconds: 1000), WallTime(milliseconds: 2000))
    let certificate = Credentials.certificate(user: "ann", issuedAt: start, expiresAt: end)
    guard case .identity(let identity) = control.examine(certificate, at: WallTime(milliseconds: 1999)),
      case .refused(let refusal) = control.examine(certificate, at: end)
    else {
      Issue.record("the certificate must be accepted at 1999, and refused at 2000")
      return
    }
    #expect(identity.user == "ann" && identity.issuedAt == start && identity.expiresAt == end)
    #expect(refusal.answer == "Your certificate has expired." && refusal.user == "ann")
  }
}
