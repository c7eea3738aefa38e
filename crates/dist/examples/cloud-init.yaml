#cloud-config
# The same user data for every host. Replace the encryption key, the addresses and the URL of your package.
# Once the cluster runs, add "store_id" from "villein voters -format=json", so that no later host creates a second store.
# Whoever can read a host's user data has the encryption key.
write_files:
  - path: /etc/villein/cluster.json
    permissions: "0600"
    content: |
      {
        "encrypt_key": "YOUR-KEY",
        "keyring_file": "/var/lib/villein/keyring.json",
        "retry_join": ["10.0.0.11", "10.0.0.12", "10.0.0.13"],
        "bootstrap_expect": 3
      }

runcmd:
  - [curl, --fail, --retry, "10", --output, /root/villein.deb, "https://packages.example.com/villein.deb"]
  - [dpkg, -i, /root/villein.deb]
