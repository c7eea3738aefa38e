# Runs in a booted host, which has Debian's packages unpacked in /firewalls. Each firewall starts with its default rules.
set -e

# What the packages and their scripts put in place.
unpack() {
    cp -r /firewalls/etc /firewalls/usr /
    [ ! -d /firewalls/lib ] || cp -r /firewalls/lib /usr
    mkdir -p /var/log
}

start_ufw() {
    unpack
    cp /usr/share/ufw/iptables/*.rules /usr/share/ufw/ufw.conf /etc/ufw
    cp /package/ufw.ini /etc/ufw/applications.d/villein
    # These links lead through /etc/alternatives.
    for program in iptables ip6tables; do
        for suffix in '' -restore -save; do ln -sf xtables-nft-multi "/usr/sbin/$program$suffix"; done
    done
    # A container has no IPv6, and may not change the kernel's settings.
    sed -i 's/^IPV6=.*/IPV6=no/; /^IPT_SYSCTL=/d' /etc/default/ufw
    ufw --force enable
}

stop_ufw() { ufw disable; }

start_firewalld() {
    unpack
    # Where polkit is installed, firewalld asks it about every request.
    (cd /usr/share/polkit-1/actions && cp org.fedoraproject.FirewallD1.server.policy.choice org.fedoraproject.FirewallD1.policy)
    systemctl daemon-reload
    systemctl reload dbus
    systemctl start firewalld
    firewall-cmd --state
    # A running firewalld does not know of a definition that a package has added.
    cp /package/firewalld.xml /usr/lib/firewalld/services/villein.xml
}

stop_firewalld() { systemctl stop firewalld; }
