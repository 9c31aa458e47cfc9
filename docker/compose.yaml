# Three brokers, any number of edges, and a load balancer on http://127.0.0.1:8080, with MQTT on 127.0.0.1:1883.
#
#     mkdir -m 700 docker/secrets && head -c 32 /dev/urandom | base64 >docker/secrets/cluster-secret
#     docker compose -f docker/compose.yaml up --build --scale edge=5
#
# The services can start in any order: nodes retry until they find each other. Every service has a health check.

x-node: &node
  image: tidings
  build:
    context: ..
    dockerfile: docker/Dockerfile
  environment: &environment
    TIDINGS_AUTH: none # Everyone who can reach the load balancer has access. Read docs/operate/security.md before you open it to other machines.
    TIDINGS_CLUSTER: 0.0.0.0:7400 # Other nodes connect to the address that the container's host name resolves to.
    TIDINGS_JOIN: broker:7400 # This name resolves to all brokers.
    TIDINGS_CLUSTER_SECRET_FILE: /run/secrets/cluster-secret
    TIDINGS_DRAIN_WINDOW: 15s
  secrets: [cluster-secret]
  stop_grace_period: 40s # Longer than the drain window plus up to 20 s to close the log.
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-broker: &broker
  <<: *node
  environment:
    <<: *environment
    TIDINGS_ROLE: broker
    TIDINGS_BOOTSTRAP_EXPECT: "3"
  networks:
    default:
      aliases: [broker]

services:
  broker-1:
    <<: *broker
    hostname: broker-1
    volumes: ["broker-1:/var/lib/tidings"]
  broker-2:
    <<: *broker
    hostname: broker-2
    volumes: ["broker-2:/var/lib/tidings"]
  broker-3:
    <<: *broker
    hostname: broker-3
    volumes: ["broker-3:/var/lib/tidings"]

  edge:
    <<: *node
    environment:
      <<: *environment
      TIDINGS_ROLE: edge
    deploy:
      replicas: 2
    # Edges stop before the brokers, so that their clients can finish.
    depends_on: [broker-1, broker-2, broker-3]

  balancer:
    image: tidings-balancer
    build: balancer
    ports: ["${TIDINGS_PUBLISH:-127.0.0.1:8080}:8080", "${TIDINGS_PUBLISH_MQTT:-127.0.0.1:1883}:1883"]
    depends_on: [edge]
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]

volumes:
  broker-1:
  broker-2:
  broker-3:

secrets:
  cluster-secret:
    file: ${TIDINGS_SECRET:-./secrets/cluster-secret}
