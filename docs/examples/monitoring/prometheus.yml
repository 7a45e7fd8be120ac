global:
  scrape_interval: 30s

scrape_configs:
  - job_name: skep
    static_configs:
      # The addresses of your nodes.
      - targets: ["192.168.1.11:7379", "192.168.1.12:7379", "192.168.1.13:7379"]
