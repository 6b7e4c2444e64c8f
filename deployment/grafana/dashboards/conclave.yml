# Loads docs/monitoring/dashboard.json, which docker-compose.yml mounts at /dashboards.
apiVersion: 1
providers:
  - name: Conclave
    type: file
    options:
      path: /dashboards
