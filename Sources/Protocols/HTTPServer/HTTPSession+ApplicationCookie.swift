internal import Access
internal import Core
internal import EdgeKit
internal import HTTP
internal import Security

/// Signing in with the session cookie of the operator's application (`--access-cookie`).
///
/// The node does not control this cookie's attributes. It is often valid for a whole domain, so browsers add it to the
/// requests of every subdomain, whatever `SameSite` says. The cookie therefore counts only if the browser itself names
/// a trusted page as the sender. Any other request is anonymous, and the application is not asked about it.
extension HTTPSession {
  func applicationCookie(_ client: Client) -> Credentials? {
    guard let name = http.settings.applicationCookie, isFromApplicationPage(client) else { return nil }
    // Another subdomain can add a cookie of the same name with its own session, and make the browser send that one
    // first. The user would then publish into the attacker's account.
    let values = cookieValues(name)
    guard let value = values.first, values.allSatisfy({ $0 == value }) else { return nil }
    guard value.array.allSatisfy({ $0 >= 0x20 && $0 < 0x7f }) else { return nil }
    return .cookie("\(name)=\(value.text)")
  }

  private func isFromApplicationPage(_ client: Client) -> Bool {
    let span = headSpan
    let site = head.first(.secFetchSite).map { span.text($0) }
    guard let field = head.first(.origin) else {
      // Only scripts count. A link or an image can be the content of another user, even on the application's own page.
      guard let destination = head.fields.first(named: "sec-fetch-dest", in: span) else { return site == "same-origin" }
      return site == "same-origin" && span.text(destination) == "empty"
    }
    let origin = span.text(field)
    if http.settings.origins.names(origin) { return true }
    guard let host = head.authority, OriginPolicy.isOwn(origin, host: span.text(host)) else { return false }
    // `Host` has no scheme, so http://app.example looks like the own origin of https://app.example. Anybody on the
    // network can forge that page. Browsers send no `Sec-Fetch-Site` with a WebSocket, so the scheme is compared too.
    let isDowngraded = !origin.utf8.starts(with: "https:".utf8) && usesHTTPS(client)
    return !isDowngraded && (site == nil || site == "same-origin")
  }
}
