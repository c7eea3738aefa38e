# The inventory must set these:
#   villein_package      a .deb or .rpm file on the control machine
#   villein_encrypt_key  from "villein keygen"; after a rotation, the new key
#   villein_join         the join addresses: the same list for all hosts

villein_bootstrap_expect: 3

# Further settings. A change of the first restarts the agent, and a change of the second reloads it.
villein_settings: {}
villein_reloadable: {}

# The entries of http_addr and consul_addr that speak TLS. A change restarts the agent.
villein_tls_addresses: []
# PEM files on the control machine, which ansible-vault may encrypt. New contents reload the agent.
villein_tls_cert: "{{ inventory_dir }}/tls/{{ inventory_hostname }}.crt"
villein_tls_key: "{{ inventory_dir }}/tls/{{ inventory_hostname }}.key"
# If you name a file, clients need a certificate from one of the authorities in it.
villein_tls_client_ca: null

# A list of the public keys that may sign requests of "villein exec". An empty list admits nobody.
villein_authorized_keys: null
# To turn signatures off again, empty that list and set this to false.
villein_require_signature: true

# The settings encrypted_prefixes, for all hosts, and kv_keys, only for the hosts that need those values.
# Keep the keys in a variables file that ansible-vault encrypts. A change reloads the agent.
villein_encrypted_prefixes: []
villein_kv_keys: []

# Runs the agent unprivileged and sandboxed, with the package's hardening.conf. A change restarts the agent.
# A generated file for HAProxy or nginx then needs the steps in the package's examples/hardened/haproxy-reload.path.
villein_hardening: false
# Further lines for its [Service] section, such as ReadWritePaths=/srv/www.
villein_hardening_grants: []

# The first run writes this file. Keep it with the inventory: with it, rebuilt hosts never create a second store.
villein_store_file: "{{ inventory_dir }}/villein-store-id"

# How long to wait for the store, and for its voters during an upgrade.
villein_wait_seconds: 200

# reboot.yml ends only a drain with this reason.
villein_reboot_reason: reboot by Ansible

villein_copy: "/root/{{ villein_package | basename }}"
villein_tool: "{{ villein_tools[villein_package | splitext | last] }}"
villein_tools:
  .deb:
    install: apt-get install --yes --allow-downgrades --allow-change-held-packages --no-remove -o DPkg::Lock::Timeout=60 -o DPkg::Options::=--force-confold
    installed: dpkg-query -W villein
    offered: dpkg-deb -W
    archive: dpkg-deb --fsys-tarfile
    extract: tar -x
  .rpm:
    install: rpm -U --oldpackage
    installed: rpm -q villein
    offered: rpm -qp
    archive: rpm2cpio
    extract: cpio -id

# Whether to reload although "villein reload" finds harm, as when you retire an address. Pass it for one run, with -e.
villein_force_reload: false
