# Three brokers, any number of edges, and a load balancer on http://127.0.0.1:8080, with MQTT on port 1883 and Redis pub/sub on 7379.
# In this folder, run:
#
#     docker compose up -d
#
# settings.json5 has the settings of the cluster. After you change them, or the nodes in this file, run ./upgrade instead of `up`, which
# would restart all nodes at once. After a disaster, run ./recover.
#
# Everyone who can reach the load balancer has access. compose.secure.yaml adds TLS and access rules.

x-tidings: &tidings
  image: ${TIDINGS_IMAGE:-tidings}
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

# Runs its arguments, unless that would open a cluster that has been secured. Compose forgets a file with one `-f`, or with a new .env, but
# the volume remembers: only compose.secure.yaml creates balancer.pem. Every node checks, because `start` and `--no-deps` skip `setup`.
x-guard: &guard |
  if [ "$$TIDINGS_AUTH" = none ] && [ -e /secrets/balancer.pem ] && [ ! -e /secrets/open-to-everyone ]; then
    echo "This cluster has been secured, so it does not start without compose.secure.yaml."
    echo "To keep it secured, leave out -f, and if .env does not name that file, run: cat secure/env >>.env"
    echo "To let everyone read and change everything, run: docker compose run --rm setup touch open-to-everyone"
    exit 2
  fi >&2
  # The data directory of a broker remembers it too. If this fails, the node refuses to start.
  if [ "$$TIDINGS_AUTH $$TIDINGS_ROLE $$2" = "none broker serve" ] && [ -e /secrets/open-to-everyone ]; then
    tidings access open --data /var/lib/tidings
  fi
  # `setup` names a new cluster. A cluster without that file keeps running without a name.
  if [ -z "$$TIDINGS_CLUSTER_NAME" ] && [ -e /secrets/cluster-name ]; then
    export TIDINGS_CLUSTER_NAME="$$(cat /secrets/cluster-name)"
  fi
  exec "$$@"

x-node: &node
  <<: *tidings
  environment: &environment
    TIDINGS_AUTH: none
    TIDINGS_CLUSTER: 0.0.0.0:7400 # Other nodes connect to the address that the container's host name resolves to.
    TIDINGS_JOIN: broker:7400 # This name resolves to all brokers.
    TIDINGS_CLUSTER_NAME: ${CLUSTER_NAME:-}
    TIDINGS_CLUSTER_SECRET_FILE: /secrets/cluster-secret
    TIDINGS_DRAIN_WINDOW: 15s
  command: [serve]
  mem_limit: ${NODE_MEMORY:-1g} # A node derives its limits from this. Without it, each would plan with all the memory of the machine.
  stop_grace_period: 40s # Longer than the drain window plus up to 20 s to close the log.
  restart: unless-stopped

x-broker: &broker
  <<: *node
  environment:
    <<: *environment
    TIDINGS_ROLE: broker
    TIDINGS_BOOTSTRAP: manual # Only the first run of `setup` creates a cluster. Brokers that lose their volumes later wait.
    TIDINGS_BOOTSTRAP_EXPECT: "3"
    TIDINGS_CONFIG: /secrets/settings.json5 # The first settings of a new cluster.
  entrypoint: [sh, -c, *guard, guard, tidings]
  networks:
    default:
      aliases: [broker]
  depends_on:
    setup: { condition: service_completed_successfully }

services:
  # Prepares a new cluster at the first start, creates the secrets that are missing, checks and copies the settings, and exits.
  setup:
    <<: *tidings
    # Only if the image is missing. The other services have no build, because parallel builds of one image can collide.
    build: { context: .., dockerfile: docker/Dockerfile }
    user: root
    cap_add: [CHOWN, DAC_OVERRIDE, FOWNER]
    environment:
      TIDINGS_AUTH: none
      CLUSTER_NAME: ${CLUSTER_NAME:-}
      PROJECT: ${COMPOSE_PROJECT_NAME:-tidings}
    entrypoint: [env]
    command: [sh, -c, *guard, guard, sh, /setup]
    working_dir: /secrets
    healthcheck: { disable: true }
    volumes: ["./setup:/setup:ro", "./settings.json5:/settings.json5:ro", "secrets:/secrets", "broker-1:/var/lib/tidings"]

  broker-1:
    <<: *broker
    hostname: broker-1
    volumes: ["broker-1:/var/lib/tidings", "secrets:/secrets:ro"]
  broker-2:
    <<: *broker
    hostname: broker-2
    volumes: ["broker-2:/var/lib/tidings", "secrets:/secrets:ro"]
  broker-3:
    <<: *broker
    hostname: broker-3
    volumes: ["broker-3:/var/lib/tidings", "secrets:/secrets:ro"]
  # Only with COMPOSE_PROFILES=five-brokers in .env.
  broker-4:
    <<: *broker
    profiles: [five-brokers]
    hostname: broker-4
    volumes: ["broker-4:/var/lib/tidings", "secrets:/secrets:ro"]
  broker-5:
    <<: *broker
    profiles: [five-brokers]
    hostname: broker-5
    volumes: ["broker-5:/var/lib/tidings", "secrets:/secrets:ro"]

  edge:
    <<: *node
    environment:
      <<: *environment
      TIDINGS_ROLE: edge
      # Only the load balancer may say where a client is.
      TIDINGS_TRUSTED_PROXIES: &balancer ${CLUSTER_NETWORK:-10.74.0}.2
      TIDINGS_PROXY_PROTOCOL: mqtt,redis
    # Replicas cannot have host names of their own, and the default is the container's ID. So an edge asks Docker's DNS for the name that
    # `docker compose ps` shows, such as tidings-edge-1.
    entrypoint:
      - sh
      - -c
      - *guard
      - guard
      - sh
      - -c
      - |
        name=$$(getent -s dns hosts $$(hostname -i) | sed -n '1s/^[^ ]* *\([^. ]*\).*/\1/p')
        TIDINGS_NODE=$${name:-$$(hostname)} exec tidings "$$@"
      - tidings
    volumes: ["secrets:/secrets:ro"]
    deploy:
      replicas: 2
    # Edges stop before the brokers, so that their clients can finish.
    depends_on: [broker-1, broker-2, broker-3]

  balancer:
    image: tidings-balancer
    build: balancer
    ports:
      - "${TIDINGS_PUBLISH:-127.0.0.1:8080}:8080"
      - "${TIDINGS_PUBLISH_MQTT:-127.0.0.1:1883}:1883"
      - "${TIDINGS_PUBLISH_REDIS:-127.0.0.1:7379}:6379" # On many hosts, a Redis has port 6379.
    networks:
      default: { ipv4_address: *balancer }
    depends_on:
      edge: { condition: service_healthy }
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]

  # The command line, signed in as the user admin: docker compose run --rm cli status
  cli:
    <<: *tidings
    profiles: [tools]
    init: true # As process 1, a command would ignore Ctrl-C.
    entrypoint: [sh, -c, 'TIDINGS_PASSWORD="$$(cat admin-password)" exec tidings "$$@"', tidings]
    command: [status]
    environment: { TIDINGS_URL: "http://edge:8080", TIDINGS_USER: admin }
    working_dir: /secrets
    healthcheck: { disable: true }
    volumes: ["secrets:/secrets"]

  # Reads and changes the volumes for ./recover.
  recovery:
    <<: *tidings
    profiles: [tools]
    init: true
    user: root
    cap_add: [CHOWN, DAC_OVERRIDE, FOWNER]
    environment:
      CLUSTER_NAME: ${CLUSTER_NAME:-}
    entrypoint: [env]
    working_dir: /volumes
    healthcheck: { disable: true }
    volumes:
      - ./:/compose:ro
      - secrets:/volumes/secrets
      - broker-1:/var/lib/tidings
      - broker-1:/volumes/broker-1
      - broker-2:/volumes/broker-2
      - broker-3:/volumes/broker-3
      - broker-4:/volumes/broker-4
      - broker-5:/volumes/broker-5

networks:
  default:
    ipam:
      config:
        # Docker assigns addresses from the upper half. The lower half is for proxies, which need fixed ones.
        - subnet: ${CLUSTER_NETWORK:-10.74.0}.0/24
          ip_range: ${CLUSTER_NETWORK:-10.74.0}.128/25
          gateway: ${CLUSTER_NETWORK:-10.74.0}.1

volumes:
  broker-1:
  broker-2:
  broker-3:
  broker-4:
  broker-5:
  secrets:
