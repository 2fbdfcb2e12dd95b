# Scrapes the cluster of `riftmesh up`. For other machines, see ../operating/monitoring.md.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: riftmesh
    # Every voter is scraped directly, so that the alerts do not depend on one of them.
    static_configs:
      - targets: ["127.0.0.1:7700", "127.0.0.1:7701", "127.0.0.1:7702"]
    # The workers are scraped through one voter.
    http_sd_configs:
      - url: http://127.0.0.1:7700/v1/metrics/targets?role=worker
        refresh_interval: 15s
