# Traefik 3.7 in front of Tidings, for its "file" provider. Define the entry points in the static configuration:
#
#     entryPoints:
#       web: {address: ":80", transport: {respondingTimeouts: {readTimeout: 0s, idleTimeout: 180s}}}
#       mqtt: {address: ":1883", transport: {respondingTimeouts: {readTimeout: 0s}}}
#     providers: {file: {filename: /etc/traefik/tidings.yaml}}
#
# No settings are needed to disable buffering or to forward WebSockets. With a readTimeout, streamed publishes would end after that time.
http:
  routers:
    tidings:
      entryPoints: [web]
      rule: PathPrefix(`/`)
      service: tidings
    streams:
      entryPoints: [web]
      rule: HeaderRegexp(`Accept`, `^(text/event-stream|application/x-ndjson)`)
      service: streams
    event-source:
      entryPoints: [web]
      rule: Header(`Accept`, `text/event-stream`) && HeaderRegexp(`User-Agent`, `^Mozilla/`)
      middlewares: [event-stream, hide-errors]
      service: streams
  # A browser's EventSource gives up for good at an error status, but reconnects when a stream ends. So it gets an empty stream.
  middlewares:
    event-stream:
      headers: {customResponseHeaders: {Content-Type: text/event-stream}}
    hide-errors:
      errors: {status: ["502-504"], statusRewrites: {"502-504": 200}, service: noop@internal}
  serversTransports:
    tidings:
      forwardingTimeouts: {dialTimeout: 2s, readIdleTimeout: 10s, pingTimeout: 15s, idleConnTimeout: 60s}
  services:
    tidings:
      loadBalancer: &nodes
        serversTransport: tidings
        responseForwarding: {flushInterval: -1ms}
        healthCheck: {path: /readyz, interval: 1s, timeout: 2s}
        servers:
          - url: http://10.0.0.11:8080
          - url: http://10.0.0.12:8080
    # Over HTTP/2 (h2c), Traefik pings a silent node, and so notices a lost machine. WebSockets need HTTP/1.1.
    streams:
      loadBalancer:
        <<: *nodes
        servers:
          - url: h2c://10.0.0.11:8080
          - url: h2c://10.0.0.12:8080
tcp:
  routers:
    mqtt:
      entryPoints: [mqtt]
      rule: HostSNI(`*`)
      service: mqtt
  serversTransports:
    mqtt:
      dialTimeout: 2s
      # Passes on the client's address. The nodes then need --trusted-proxies and --proxy-protocol mqtt.
      # proxyProtocol: {version: 2}
  services:
    mqtt:
      loadBalancer:
        serversTransport: mqtt
        servers:
          - address: 10.0.0.11:1883
          - address: 10.0.0.12:1883
