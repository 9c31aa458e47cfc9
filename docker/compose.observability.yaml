# Adds Prometheus and Grafana to the cluster of compose.yaml. In this folder, run:
#
#     cat observability/env >>.env && docker compose up -d
#
# Grafana shows the dashboard on http://127.0.0.1:3000, read-only and without a login, to everyone who can connect. Prometheus and its
# alerts are on http://127.0.0.1:9090.

services:
  prometheus:
    image: ${PROMETHEUS_IMAGE:-prom/prometheus:v3.5.0}
    command: [--config.file=/etc/prometheus/prometheus.yaml, --storage.tsdb.path=/prometheus, --storage.tsdb.retention.time=15d]
    ports: ["${PROMETHEUS_PUBLISH:-127.0.0.1:9090}:9090"]
    volumes:
      - ./observability:/etc/prometheus:ro
      - prometheus:/prometheus
      - secrets:/secrets:ro
    depends_on:
      setup: { condition: service_completed_successfully }
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]

  grafana:
    image: ${GRAFANA_IMAGE:-grafana/grafana:11.6.0}
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Viewer
      # Login is disabled, so there is no default password to change.
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_AUTH_BASIC_ENABLED: "false"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /var/lib/grafana/dashboards/tidings.json
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_ANALYTICS_CHECK_FOR_UPDATES: "false"
    ports: ["${GRAFANA_PUBLISH:-127.0.0.1:3000}:3000"]
    volumes:
      - ./observability/grafana/provisioning:/etc/grafana/provisioning:ro
      - ./observability/dashboard.json:/var/lib/grafana/dashboards/tidings.json:ro
    depends_on: [prometheus]
    restart: unless-stopped
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]

volumes:
  prometheus:
