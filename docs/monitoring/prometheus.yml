# A configuration for Prometheus. Adapt the address to `gateway.http` in cluster.yaml.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: raftcache
    static_configs:
      - targets: ["127.0.0.1:7480"]
      # For standalone nodes, list the address of `--http` of each node instead:
      # - targets: ["n1.example:7490", "n2.example:7490", "n3.example:7490"]
