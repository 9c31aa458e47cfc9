/// What the clients of each protocol share on one event loop.
struct ProtocolServices {
  fileprivate let webSockets = WebSocketService()
  fileprivate let http: HTTPService
  fileprivate let http2: HTTP2Service
  fileprivate let mqtt: MQTTService

  init(_ edge: EdgeReactor, _ registry: inout ProtocolRegistry) {
    (http, http2, mqtt) = (HTTPService(edge), HTTP2Service(edge), MQTTService(edge))
    http.install(in: &registry)
    http2.install(in: &registry)
    mqtt.install(in: &registry)
  }
}

extension EdgeReactor {
  var webSockets: WebSocketService { protocols.webSockets }
  var http: HTTPService { protocols.http }
  var http2: HTTP2Service { protocols.http2 }
  var mqtt: MQTTService { protocols.mqtt }
}
