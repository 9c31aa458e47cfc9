# Adds a PostgreSQL database whose transactions can publish. In this folder, run:
#
#     cat postgres/env >>.env && docker compose up -d
#     docker compose exec -T broker-1 tidings postgres schema | docker compose exec -T postgres psql -U postgres --single-transaction
#
# Your application connects to 127.0.0.1:5432 as postgres. `docker compose exec postgres cat /secrets/postgres-password` prints the password.

x-reader: &reader
  environment:
    TIDINGS_POSTGRES_FILE: /secrets/postgres-url
    TIDINGS_POSTGRES_TOPICS: ${POSTGRES_TOPICS:-#}

services:
  setup:
    environment:
      WITH_POSTGRES: "yes"
  # Two are enough to survive the failure of one.
  broker-1: *reader
  broker-2: *reader
  postgres:
    image: ${POSTGRES_IMAGE:-postgres:15}
    environment:
      POSTGRES_PASSWORD_FILE: /secrets/postgres-password
    ports: ["${POSTGRES_PUBLISH:-127.0.0.1:5432}:5432"]
    volumes: ["postgres:/var/lib/postgresql/data", "secrets:/secrets:ro"]
    depends_on:
      setup: { condition: service_completed_successfully }
    restart: unless-stopped

volumes:
  postgres:
