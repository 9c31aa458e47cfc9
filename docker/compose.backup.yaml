# Adds a continuous backup to the cluster of compose.yaml. In this folder, run:
#
#     cat backup/env >>.env && docker compose up -d
#
# BACKUP_PLACE in .env chooses an S3 bucket. Without it, the backup is in the folder `backups`. That is no volume, so `down -v` keeps it.

x-store: &store
  BACKUP_PLACE: ${BACKUP_PLACE:-/backups}
  # Compose takes these from .env or from your shell.
  AWS_ACCESS_KEY_ID:
  AWS_SECRET_ACCESS_KEY:
  AWS_SESSION_TOKEN:
  AWS_REGION:
  AWS_ENDPOINT_URL:

x-command: &command
  image: ${TIDINGS_IMAGE:-tidings}
  init: true # As process 1, a restore or a verification would ignore Ctrl-C.
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  healthcheck: { test: [NONE] }
  depends_on:
    setup: { condition: service_completed_successfully }

services:
  setup:
    environment:
      WITH_BACKUP: "yes"
    volumes: ["${BACKUP_FOLDER:-./backups}:/backups"]

  backup:
    <<: *command
    entrypoint: [sh, -c, 'TIDINGS_PASSWORD="$$(cat /secrets/backup-password)" exec tidings backup "$$@" "$$BACKUP_PLACE"', tidings]
    command: [--continuous, --keep, "${BACKUP_KEEP:-7d}", --metrics, "0.0.0.0:9464"]
    environment:
      <<: *store
      TIDINGS_URL: http://edge:8080
      TIDINGS_USER: backup
    volumes: ["${BACKUP_FOLDER:-./backups}:/backups", "secrets:/secrets:ro"]
    restart: unless-stopped

  # Fills the empty volume of the first broker. It takes the options of `tidings restore`: docker compose run --rm restore
  restore:
    <<: *command
    profiles: [tools]
    entrypoint: [sh, -c, 'exec tidings restore --data /var/lib/tidings "$$@" "$$BACKUP_PLACE"', tidings]
    environment: *store
    volumes: ["${BACKUP_FOLDER:-./backups}:/backups:ro", "broker-1:/var/lib/tidings"]
