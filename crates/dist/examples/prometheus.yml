  - job_name: hosts
    file_sd_configs:
      - files: [/etc/prometheus/villein.json]
    relabel_configs:
      - source_labels: [name]
        target_label: instance
