# Traefik 3 in front of Tidings, for its "file" provider. Define the entry points in the static configuration:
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
  services:
    tidings:
      loadBalancer:
        responseForwarding: {flushInterval: -1ms}
        healthCheck: {path: /readyz, interval: 1s, timeout: 2s}
        servers:
          - url: http://10.0.0.11:8080
          - url: http://10.0.0.12:8080
tcp:
  routers:
    mqtt:
      entryPoints: [mqtt]
      rule: HostSNI(`*`)
      service: mqtt
  services:
    mqtt:
      loadBalancer:
        servers:
          - address: 10.0.0.11:1883
          - address: 10.0.0.12:1883
