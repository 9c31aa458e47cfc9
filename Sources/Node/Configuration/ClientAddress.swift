package import EdgeKit
internal import HTTPServer

/// An address on which the node listens for clients.
package struct ClientAddress {
  package let speaks: ListenerProtocol
  package let isEncrypted: Bool
  package var endpoint: Endpoint
  /// True for a default address that the operator did not request. If it is in use, the node starts without it.
  package var isOptional = false

  package var option: String { isEncrypted ? speaks.tlsOption : speaks.option }
  package var flag: String { "--" + option }
  /// The end of an error hint that says how to turn off a listener that is on by default. Empty for other listeners.
  package var hintToTurnOff: String { isEncrypted || speaks.defaultPort == nil ? "" : ", or use \(flag) off" }
}

extension ListenerProtocol {
  var defaultEndpoint: Endpoint? { defaultPort.map { Endpoint(host: "127.0.0.1", port: $0) } }
}

extension NodeConfiguration {
  /// All client addresses, in the order in which the node binds them. Optional addresses come last, so that they cannot
  /// take a port that the operator has requested.
  package var clientAddresses: [ClientAddress] {
    var chosen = pluginAddresses
    chosen[ListenerProtocol.http.option] = http
    chosen[ListenerProtocol.http.tlsOption] = https
    var addresses: [ClientAddress] = []
    for listener in listenerProtocols {
      addresses += chosen[listener.option, default: []].map {
        ClientAddress(speaks: listener, isEncrypted: false, endpoint: $0)
      }
      addresses += chosen[listener.tlsOption, default: []].map {
        ClientAddress(speaks: listener, isEncrypted: true, endpoint: $0)
      }
    }
    for listener in listenerProtocols where chosen[listener.option] == nil {
      guard let endpoint = listener.defaultEndpoint else { continue }
      addresses.append(ClientAddress(speaks: listener, isEncrypted: false, endpoint: endpoint, isOptional: true))
    }
    return addresses
  }
}
