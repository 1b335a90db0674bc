global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: ["*.rules.yaml"]

scrape_configs:
  - job_name: consigner
    static_configs:
      - targets: ["node1:9002", "node2:9002", "node3:9002"]
