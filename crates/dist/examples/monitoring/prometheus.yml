# Scrapes all agents of a cluster. The agent on this host lists them. Replace TOKEN with their http_read_token.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - /usr/share/villein/examples/monitoring/villein.rules.yml

scrape_configs:
  - job_name: villein
    # Tags of hosts become labels, and must not replace those of the agent's metrics, such as "version".
    honor_labels: true
    authorization: {type: Bearer, credentials: TOKEN}
    http_sd_configs:
      - url: http://127.0.0.1:7380/v1/targets?port=7381
        authorization: {type: Bearer, credentials: TOKEN}
        # With the default of 60 s, a host that has left stays a target long enough to raise VilleinHostDown.
        refresh_interval: 5s
