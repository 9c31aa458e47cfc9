# Adds Caddy to the cluster of compose.secure.yaml, for HTTP/3 and certificates that renew themselves. In this folder, run:
#
#     cat caddy/env >>.env && docker compose up -d

services:
  caddy:
    # Caddy 2.6 passes on an HTTP/3 POST without Content-Length as an empty message.
    image: ${CADDY_IMAGE:-caddy:2.11}
    environment:
      CADDY_NAME: ${CADDY_NAME:?set it in .env to the name that clients connect to}
    ports:
      - "${CADDY_PUBLISH_HTTP:-127.0.0.1:80}:80"
      - "${CADDY_PUBLISH:-127.0.0.1:443}:443"
      - "${CADDY_PUBLISH:-127.0.0.1:443}:443/udp"
    networks:
      default:
        ipv4_address: &caddy ${CLUSTER_NETWORK:-10.74.0}.3
    volumes: ["./caddy:/etc/caddy:ro", "caddy:/data"]
    depends_on: [balancer]
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]
    cap_add: [NET_BIND_SERVICE]
    security_opt: ["no-new-privileges:true"]

  balancer:
    environment:
      CADDY: *caddy

volumes:
  caddy:
