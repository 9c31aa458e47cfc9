# Adds TLS and access rules to the cluster of compose.yaml. In this folder, run:
#
#     cat secure/env >>.env && docker compose up -d
#
# The load balancer then accepts only encrypted connections: https://localhost:8443, MQTT on port 8883, and Redis pub/sub on 7380.

x-node: &node
  environment:
    TIDINGS_AUTH: # Removes `none`.
    TIDINGS_ACCESS: /etc/tidings/rules
    TIDINGS_PASSWORD_FILE: /secrets/passwords
    TIDINGS_JWT_SECRET_FILE: /secrets/token-secret
    TIDINGS_APPLICATIONS: /secrets/applications
  volumes: ["./secure:/etc/tidings:ro"]

services:
  setup:
    environment:
      TIDINGS_AUTH:
      TIDINGS_NAMES: ${TIDINGS_NAMES:-localhost 127.0.0.1}
  broker-1: *node
  broker-2: *node
  broker-3: *node
  broker-4: *node
  broker-5: *node
  edge: *node
  balancer:
    environment:
      CERTIFICATE: /secrets/balancer.pem
    volumes: ["secrets:/secrets:ro"]
