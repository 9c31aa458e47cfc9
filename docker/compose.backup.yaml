# Adds a continuous backup to the cluster of compose.yaml. In this folder, run:
#
#     cat backup/env >>.env && docker compose up -d
#
# BACKUP_PLACE in .env chooses an S3 bucket. Without it, the backup is in the folder `backups`. That is no volume, so `down -v` keeps it.

x-command: &command
  image: ${TIDINGS_IMAGE:-tidings}
  init: true # As process 1, a restore or a verification would ignore Ctrl-C.
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  healthcheck: { test: [NONE] }
  env_file: ${BACKUP_KEYS:-.env} # The variables for S3.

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
      BACKUP_PLACE: &place ${BACKUP_PLACE:-/backups}
      TIDINGS_URL: http://edge:8080
      TIDINGS_USER: backup
    volumes: ["${BACKUP_FOLDER:-./backups}:/backups", "secrets:/secrets:ro"]
    restart: unless-stopped
    depends_on:
      setup: { condition: service_completed_successfully }

  # Fills the volume of the first broker. It takes the options of `tidings restore`: docker compose run --rm restore --replace
  restore:
    <<: *command
    profiles: [tools]
    entrypoint:
      - sh
      - -ec
      - |
        # However the command fails, neither `setup` nor the broker may create an empty cluster afterwards.
        touch /var/lib/tidings/lock
        rm -f /var/lib/tidings/init
        exec tidings restore --data /var/lib/tidings "$$@" "$$BACKUP_PLACE"
      - tidings
    environment:
      BACKUP_PLACE: *place
    volumes: ["${BACKUP_FOLDER:-./backups}:/backups:ro", "broker-1:/var/lib/tidings"]
