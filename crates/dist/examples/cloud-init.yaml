#cloud-config
# The same user data for every host. Replace the encryption key, the addresses and the URL of your package.
# Once the cluster runs, add "store_id" from "villein voters -format=json", so that no later host creates a second store.
# In an autoscaling group, add "away_time": "0", so that a host that shuts down leaves the cluster and is not reported as failed.
#
# Whoever can read the user data has the encryption key: usually every process on the host, and readers of your cloud account.
# To avoid that, delete the line with the key, and uncomment the second file. The agent then stays stopped until you deliver
# the key in /etc/villein/key.json and restart it; see docs/guides/provisioning.md.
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

#  - path: /etc/systemd/system/villein.service.d/key.conf
#    content: |
#      [Unit]
#      ConditionPathExists=/etc/villein/key.json

# This runs only at the first boot, so it must outlast a server that is not up yet, and automatic updates that hold dpkg's lock.
runcmd:
  - |
    url='https://packages.example.com/villein.deb'
    attempts=60
    until curl --fail --location --silent --show-error --connect-timeout 20 --speed-time 60 --output /root/villein.deb "$url" &&
      DEBIAN_FRONTEND=noninteractive apt-get install --yes -o DPkg::Lock::Timeout=300 /root/villein.deb
    do
      attempts=$((attempts - 1))
      [ "$attempts" -gt 0 ] || { echo "Giving up: Villein is not installed." >&2; exit 1; }
      sleep 10
    done
