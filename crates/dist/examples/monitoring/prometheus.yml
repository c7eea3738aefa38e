# A complete Prometheus configuration that scrapes every agent and loads the alerts. The local agent supplies the targets.
# Every agent needs "http_addr": [":7381"] and an "http_read_token", which goes into both credentials below.
# The token crosses the network in clear text. Unless you trust everyone on that network, use prometheus-tls.yml.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - /usr/share/villein/examples/monitoring/villein.rules.yml

scrape_configs:
  - job_name: villein
    # Host tags become target labels. They must not override the agent's own labels, such as "version".
    honor_labels: true
    authorization: {type: Bearer, credentials: TOKEN}
    http_sd_configs:
      - url: http://127.0.0.1:7380/v1/targets?port=7381
        authorization: {type: Bearer, credentials: TOKEN}
        # With the default of 60 s, a host that has left stays a target long enough to raise VilleinHostDown.
        refresh_interval: 5s
