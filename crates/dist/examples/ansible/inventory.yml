# The hosts of the tutorial. Pass villein_package, villein_encrypt_key and site_metrics_token in a file of ansible-vault.
# Put these files beside this one:
#   tls/HOST.crt, tls/HOST.key  for each host, a certificate that names its IP address, and the private key
#   tls/ca.crt                  the certificate of their authority, for Prometheus
#   deploy.pub                  the public Ed25519 key of whoever may deploy
all:
  vars:
    villein_join: [10.1.0.11, 10.1.0.12, 10.1.0.13]
    villein_settings:
      lease_time: 3s
      http_addr: [":7381"]
      http_read_token: "{{ site_metrics_token }}"
    # With [], you need no certificates, and Prometheus sends its token in clear text.
    villein_tls_addresses: [":7381"]
    site_ca: "{{ inventory_dir }}/tls/ca.crt"
    site_examples: /usr/share/villein/examples

lb:
  hosts: {lb1: , lb2: }
  vars:
    site_packages: [haproxy, curl]
    villein_reloadable:
      files:
        - path: /etc/haproxy/haproxy.cfg
          template: "{{ site_examples }}/services/haproxy.cfg.j2"
          keep_last: true
          check: haproxy -c -f {}
          reload: systemctl try-reload-or-restart haproxy
      duties:
        - name: address
          addresses: [10.1.0.100]
          # The check of duties/address.json. HAProxy answers on its stats socket even if it is full.
          check: >-
            echo 'show stat -1 1 -1' | curl -s --unix-socket /var/lib/haproxy/stats telnet://localhost | grep -q ,FRONTEND,
            || curl -sS --noproxy '*' -o /dev/null -w '%{http_code}' http://127.0.0.1/haproxy-health | grep -qx 200
          every: 1s
          timeout: 2s
          failures: 2
          may_fail: true

web:
  hosts: {web1: , web2: , web3: }
  vars:
    site_packages: [busybox]
    villein_reloadable:
      services:
        - {name: web, port: 8080, check: "http://:8080/health", every: 2s}
      exec: {allow: ["{{ site_examples }}/tutorial/deploy *"]}
    # Without keys, every member may run what the allowlist has.
    villein_authorized_keys:
      - "{{ lookup('ansible.builtin.file', inventory_dir ~ '/deploy.pub') }}"

monitoring:
  hosts: {mon: }
  vars:
    site_packages: [prometheus]
    villein_reloadable:
      # Requests the site as its clients do, and then on each load balancer.
      site_checks:
        - {name: www, check: "http://10.1.0.100/", duty: address}
    # The other agents need root, to reload HAProxy and to restart the application.
    villein_hardening: true
