# Adds a continuous backup to the cluster of compose.yaml. In this folder, run:
#
#     cat backup/env >>.env && docker compose up -d
#
# BACKUP_PLACE in .env chooses an S3 bucket. Without it, the backup is in the folder `backups`. That is no volume, so `down -v` keeps it.

x-place: &place
  env_file: ${BACKUP_KEYS:-.env} # The variables for S3.
  environment: &environment
    BACKUP_PLACE: ${BACKUP_PLACE:-/backups}
  volumes: ["${BACKUP_FOLDER:-./backups}:/backups"]

services:
  setup: *place
  recovery: *place

  backup:
    <<: *place
    image: ${TIDINGS_IMAGE:-tidings}
    init: true # As process 1, a verification would ignore Ctrl-C.
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    healthcheck: { test: [NONE] }
    entrypoint: [sh, -c, 'TIDINGS_PASSWORD="$$(cat /secrets/backup-password)" exec tidings backup "$$@" "$$BACKUP_PLACE"', tidings]
    command: [--continuous, --keep, "${BACKUP_KEEP:-7d}", --metrics, "0.0.0.0:9464"]
    environment:
      <<: *environment
      TIDINGS_URL: http://edge:8080
      TIDINGS_USER: backup
    volumes: ["${BACKUP_FOLDER:-./backups}:/backups", "secrets:/secrets:ro"]
    restart: unless-stopped
    depends_on:
      setup: { condition: service_completed_successfully }
