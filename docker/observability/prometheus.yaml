# Scrapes all nodes of the compose cluster, which it finds by service name. If your machines have host names, use this instead:
#
#     static_configs:
#       - targets: [broker-1.example:8080, broker-2.example:8080, edge-1.example:8080]
global:
  scrape_interval: 5s
  evaluation_interval: 15s
  # With the web address of the folder docs in your copy of the repository, each alert links to its remedy:
  # external_labels: {tidings_docs: "https://git.example.com/tidings/blob/main/docs"}

rule_files: [alerts.yaml]

scrape_configs:
  - job_name: tidings # The rules and the dashboard identify a cluster by its job.
    # For nodes with access rules. This user needs `status`.
    basic_auth: {username: prometheus, password_file: /secrets/prometheus-password}
    dns_sd_configs:
      - {names: [broker, edge], type: A, port: 8080, refresh_interval: 5s}
  - job_name: tidings-backup # The service `setup` lists it if compose.backup.yaml is in use.
    file_sd_configs:
      - {files: [/secrets/backup-targets.json], refresh_interval: 30s}
  - job_name: tidings-balancer # For the expiry of its certificate.
    static_configs:
      - targets: ["balancer:8404"]
