# Scrapes three nodes and evaluates the rules in alerts.yml.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: conclave
    static_configs:
      - targets: [node-1:8202, node-2:8202, node-3:8202]
