# One node on http://127.0.0.1:8080, with MQTT on port 1883 and Redis pub/sub on 7379: docker compose -f compose.single.yaml up -d
services:
  tidings:
    image: ${TIDINGS_IMAGE:-tidings}
    build: { context: .., dockerfile: docker/Dockerfile }
    command: serve --auth none
    environment:
      TIDINGS_CLUSTER_NAME: ${CLUSTER_NAME:-single}
    ports: ["127.0.0.1:8080:8080", "127.0.0.1:1883:1883", "127.0.0.1:7379:6379"]
    volumes: ["data:/var/lib/tidings"]
    read_only: true
    mem_limit: ${NODE_MEMORY:-1g}
    stop_grace_period: 60s
volumes: { data: {} }
