//! The guard's driver for addresses, routes and neighbours, against the real kernel.

use crate::harness::namespaces::{Hosts, can_create_namespaces};
use crate::support::{run, wait_until};
use nix::sched::{CloneFlags, setns};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::fs::File;
use std::net::IpAddr;
use std::process::Command;
use villein_host::net::floating::Kernel;
use villein_model::floating::KernelRequest::{
    AddRoute, Announce, Probe, Read, RemoveAddress, RemoveRoute, SetAddress,
};
use villein_model::floating::{AddressGroup, KernelEvent, KernelRequest, NetworkState};

const BOTH: [&str; 2] = ["10.60.0.100/24", "fd00::100/64"];
const OWN_MAC: &str = "02:00:00:00:00:01";
const PEER_MAC: [u8; 6] = [2, 0, 0, 0, 0, 2];

/// A driver on `eth0` of `node1`, whose namespace the test's thread has entered. Its peer is `br0` of `host`.
struct Lab {
    kernel: Kernel,
    group: AddressGroup,
    link: u32,
    hosts: Hosts,
    original_namespace: File,
}

impl Lab {
    fn new(test: &str, addresses: &[&str], routes: &[&str]) -> Option<Lab> {
        let hosts = can_create_namespaces().then(|| Hosts::new(test))?;
        hosts.shell(
            "host",
            "ip link set br0 address 02:00:00:00:00:02 && ip addr add fd00::1/64 dev br0 nodad",
        );
        let namespace = File::open(format!("/run/netns/{}", hosts.namespace("node1"))).expect("it exists");
        let original_namespace = File::open("/proc/thread-self/ns/net").expect("it exists");
        setns(namespace, CloneFlags::CLONE_NEWNET).expect("root may enter");
        // Without a link-local address, no late end of duplicate address detection changes the state.
        sh(&format!(
            "ip link set eth0 down; ip link set eth0 address {OWN_MAC} addrgenmode none; ip link set eth0 up"
        ));
        wait_for_output("ip link show eth0", |text| text.contains("state UP"));
        let port = format!("bridge -n {} link show dev port0", hosts.namespace("host"));
        wait_for_output(&port, |text| text.contains("forwarding"));
        let group = AddressGroup {
            addresses: addresses.iter().map(|text| text.parse().expect("an address")).collect(),
            routes: routes.iter().map(|text| text.parse().expect("a route")).collect(),
        };
        let mut lab = Lab {
            kernel: Kernel::open(&group).expect("netlink is available"),
            group,
            link: 0,
            hosts,
            original_namespace,
        };
        lab.link = lab.state().links.iter().find(|link| link.name == "eth0").expect("it is listed").index;
        Some(lab)
    }

    fn perform(&mut self, request: KernelRequest) -> Vec<KernelEvent> {
        let mut events = Vec::new();
        self.kernel.perform(request, &mut events);
        events
    }

    fn receive(&mut self) -> Vec<KernelEvent> {
        let mut events = Vec::new();
        self.kernel.receive(&mut events);
        events
    }

    fn state(&mut self) -> NetworkState {
        match self.perform(Read).pop() {
            Some(KernelEvent::State(state)) => state,
            other => panic!("{other:?}"),
        }
    }

    fn hold(&mut self, seconds: u32) {
        for address in self.group.addresses.clone() {
            assert_eq!(self.perform(SetAddress { link: self.link, address, seconds }), []);
        }
    }

    fn add_routes(&mut self) {
        for route in self.group.routes.clone() {
            assert_eq!(self.perform(AddRoute { link: route.dev.as_ref().map(|_| self.link), route }), []);
        }
    }

    fn release(&mut self) {
        for route in self.group.routes.clone() {
            assert_eq!(self.perform(RemoveRoute(route.key)), []);
        }
        for address in self.group.addresses.clone() {
            assert_eq!(self.perform(RemoveAddress { link: self.link, prefix: address.prefix }), []);
        }
    }

    fn wait_for_state(&mut self, what: &str, test: impl Fn(&NetworkState) -> bool) {
        let is_wanted = |event: &KernelEvent| matches!(event, KernelEvent::State(state) if test(state));
        wait_until(what, || self.receive().iter().any(is_wanted), || sh("ip addr; ip route"));
    }

    /// Probes until the peer answers, and checks that nobody else is reported.
    fn wait_for_claim(&mut self, ip: IpAddr) {
        let is_claimed = || {
            self.hold(10);
            assert_eq!(self.perform(Probe { link: self.link, ip }), []);
            let events = self.receive();
            assert!(
                !events.iter().any(|event| matches!(event, KernelEvent::Claimed(_, mac) if *mac != PEER_MAC))
            );
            events.contains(&KernelEvent::Claimed(ip, PEER_MAC))
        };
        wait_until("the peer answers", is_claimed, || ip.to_string());
    }

    fn is_readable(&self) -> bool {
        let mut fds: Vec<_> =
            self.kernel.fds().map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN)).collect();
        poll(&mut fds, Some(&Timespec::default())).expect("the descriptors are open") > 0
    }

    /// Makes the peer look up this host's permanent address, with an ARP request from `source`.
    fn receive_arp_from(&self, source: &str) {
        sh("ip neigh flush dev eth0");
        let route = format!("ip route replace 10.60.0.11 dev br0 src {source}");
        self.hosts.shell(
            "host",
            &format!("{route}; ip neigh flush dev br0; bash -c 'echo >/dev/udp/10.60.0.11/9'"),
        );
        wait_for_output(&format!("ip neigh show {source}"), |text| text.contains("lladdr"));
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        setns(&self.original_namespace, CloneFlags::CLONE_NEWNET).expect("root may return");
    }
}

fn sh(script: &str) -> String {
    let printed = run(Command::new("sh").args(["-ec", script]));
    assert_eq!(printed.status, Some(0), "{script}: {}", printed.stderr);
    printed.stdout
}

fn wait_for_output(script: &str, test: impl Fn(&str) -> bool) {
    wait_until(script, || test(&sh(script)), || sh(script));
}

fn floating(state: &NetworkState) -> usize {
    state.addresses.iter().filter(|address| address.is_floating).count()
}

fn ip(text: &str) -> IpAddr {
    text.parse().expect("an address")
}

#[test]
fn addresses_and_routes_are_added_and_removed() {
    let addresses = ["10.61.0.9/24 brd + label eth0:vip", "10.62.0.9/24 noprefixroute", "fd01::9/64"];
    let routes = [
        "default via fd01::1 src fd01::9",
        "default via 10.61.0.1 src 10.61.0.9",
        "10.70.0.0/16 dev eth0 table 1000 metric 7",
        "10.71.0.0/16 via 10.99.0.1 dev eth0 onlink",
        "blackhole 10.72.0.0/16",
        "blackhole fd72::/32 table 9",
    ];
    let Some(mut lab) = Lab::new("kernel-add", &addresses, &routes) else { return };
    let before = lab.state();
    assert_eq!(before.missing_capability, None);
    lab.release();
    lab.hold(10);
    lab.add_routes();
    let shown = sh("ip addr; ip route show table all");
    for line in [
        "10.61.0.9/24 brd 10.61.0.255 scope global deprecated dynamic eth0:vip",
        "default via fd01::1 dev eth0 proto 86 src fd01::9 metric 1024",
        "default via 10.61.0.1 dev eth0 proto 86 src 10.61.0.9",
        "10.70.0.0/16 dev eth0 table 1000 proto 86 scope link metric 7",
        "10.71.0.0/16 via 10.99.0.1 dev eth0 proto 86 onlink",
        "blackhole 10.72.0.0/16 proto 86",
    ] {
        assert!(shown.contains(line), "{line} in {shown}");
    }
    assert!(!shown.contains("10.62.0.0/24"), "{shown}");
    let state = lab.state();
    assert_eq!((floating(&state), state.routes.len()), (3, 6));
    for route in &lab.group.routes {
        assert!(
            state
                .routes
                .iter()
                .any(|found| (found.key, found.src, found.is_floating) == (route.key, route.src, true))
        );
    }
    lab.release();
    lab.wait_for_state("all is removed", |state| *state == before);
}

#[test]
fn routes_of_others_are_neither_replaced_nor_removed() {
    let routes = ["10.70.0.0/16 via 10.60.0.1", "fd70::/32 dev eth0", "10.71.0.0/16 via 10.99.0.1 dev eth0"];
    let Some(mut lab) = Lab::new("kernel-foreign", &[], &routes) else { return };
    sh(
        "ip route add 10.70.0.0/16 dev eth0; ip route add fd70::/32 dev eth0; ip route add 10.70.0.0/16 dev eth0 metric 5 proto 86",
    );
    let before = sh("ip route; ip -6 route");
    let reasons = ["File exists", "File exists", "Nexthop has invalid gateway"];
    for (route, reason) in lab.group.routes.clone().into_iter().zip(reasons) {
        let request = AddRoute { link: Some(lab.link), route };
        assert_eq!(lab.perform(request.clone()), [KernelEvent::Failed(request, reason.to_owned())]);
    }
    lab.release();
    assert_eq!(sh("ip route; ip -6 route"), before);
    assert_eq!(lab.state().routes.iter().map(|route| route.is_floating).collect::<Vec<_>>(), [false; 2]);
}

#[test]
fn permanent_addresses_survive_removal_and_expiry() {
    let Some(mut lab) = Lab::new("kernel-permanent", &BOTH, &[]) else { return };
    for expires in [true, false] {
        sh(
            "ip addr flush dev eth0; for dev in all eth0; do echo 0 >/proc/sys/net/ipv4/conf/$dev/promote_secondaries; done",
        );
        lab.hold(10);
        sh("ip addr add 10.60.0.11/24 dev eth0; ip addr add fd00::11/64 dev eth0 nodad");
        lab.hold(1);
        if !expires {
            lab.release();
        }
        lab.wait_for_state("the addresses are gone", |state| floating(state) == 0);
        let shown = sh("ip addr; ip -6 route");
        assert!(
            shown.contains("10.60.0.11/24")
                && shown.contains("fd00::/64 dev eth0 proto kernel metric 256 pref"),
            "{shown}"
        );
    }
}

#[test]
fn ipv6_subnet_route_is_renewed_with_its_address() {
    let Some(mut lab) = Lab::new("kernel-subnet", &["fd01::9/64"], &[]) else { return };
    let lookup = "ip route get fd01::1 2>&1 || true";
    lab.hold(3600);
    assert!(sh(lookup).contains("dev eth0"));
    lab.hold(1);
    wait_for_output(lookup, |text| text.contains("unreachable"));
    lab.hold(3600);
    assert!(sh(lookup).contains("dev eth0"));
}

#[test]
fn changes_are_reported_but_renewals_are_not() {
    let Some(mut lab) = Lab::new("kernel-changes", &BOTH, &["default via 10.60.0.1 src 10.60.0.100"]) else {
        return;
    };
    lab.hold(10);
    lab.add_routes();
    lab.wait_for_state("all is held", |state| floating(state) == 2 && state.routes.len() == 1);
    sh(
        "ip route add 10.70.0.0/16 dev eth0; ip addr replace 10.60.0.100/24 dev eth0 valid_lft 9 preferred_lft 0",
    );
    lab.hold(10);
    assert_eq!(lab.receive(), []);

    // The socket overflows, so the notification of the removal is lost.
    for _ in 0..5000 {
        lab.hold(10);
    }
    sh("ip addr del 10.60.0.100/24 dev eth0");
    lab.wait_for_state("the route went with its source", |state| {
        floating(state) == 1 && state.routes.is_empty()
    });

    lab.hosts.shell("host", "ip link set port0 down");
    lab.hold(10);
    assert!(lab.is_readable());
    let is_down = |state: &NetworkState| state.links.iter().any(|link| link.name == "eth0" && !link.is_up);
    assert!(
        matches!(&lab.receive()[..], [KernelEvent::State(state)] if is_down(state)),
        "a renewal checks the carrier"
    );
    lab.hosts.shell("host", "ip link set port0 up");
    lab.wait_for_state("the carrier is back", |state| !is_down(state));
    sh("ip link del eth0");
    lab.wait_for_state("no link", |state| state.links.iter().all(|link| link.name != "eth0"));
    lab.release();
}

#[test]
fn announcement_updates_neighbour_caches() {
    let Some(mut lab) = Lab::new("kernel-announce", &BOTH, &[]) else { return };
    lab.hold(10);
    assert_eq!(lab.perform(Announce { link: 1, ip: ip("10.60.0.100") }), []);
    assert_eq!(lab.kernel.fds().count(), 1, "loopback needs no packet socket");
    let neighbours = format!("ip -n {} neigh", lab.hosts.namespace("host"));
    for (address, forwarding, flags) in
        [("10.60.0.100", 0, "STALE"), ("fd00::100", 0, "STALE"), ("fd00::100", 1, "router")]
    {
        sh(&format!("echo {forwarding} >/proc/sys/net/ipv6/conf/eth0/forwarding"));
        sh(&format!("{neighbours} replace {address} dev br0 lladdr 02:00:00:00:00:99 nud stale"));
        assert_eq!(lab.perform(Announce { link: lab.link, ip: ip(address) }), []);
        wait_for_output(&format!("{neighbours} show {address}"), |text| {
            text.contains(&format!("{OWN_MAC} {flags}"))
        });
    }
}

#[test]
fn probe_finds_another_owner_but_not_this_host() {
    let Some(mut lab) = Lab::new("kernel-probe", &BOTH, &[]) else { return };
    // A second card on the same segment answers for all IPv4 addresses of this host.
    sh(&format!("ip link add eth1 up type veth peer name second netns {}", lab.hosts.namespace("host")));
    lab.hosts.shell("host", "ip link set second master br0 up");
    wait_for_output("ip link show eth1", |text| text.contains("state UP"));
    lab.hosts.shell("host", "ip addr add 10.60.0.100/24 dev br0 && ip addr add fd00::100/64 dev br0 nodad");
    lab.wait_for_claim(ip("10.60.0.100"));
    lab.wait_for_claim(ip("fd00::100"));
    sh("ip addr add fe80::11/64 dev eth0 nodad");
    lab.state();
    lab.receive();
    lab.wait_for_claim(ip("fd00::100"));
}

#[test]
fn arp_wakes_only_the_holder_of_its_address() {
    let Some(mut lab) = Lab::new("kernel-filter", &["10.60.0.100"], &[]) else { return };
    lab.hosts.shell("host", "ip addr add 10.60.0.100/24 dev br0");
    lab.wait_for_claim(ip("10.60.0.100"));
    lab.hold(3600);
    lab.receive();
    lab.receive_arp_from("10.60.0.1");
    assert!(!lab.is_readable());
    lab.release();
    lab.receive();
    lab.receive_arp_from("10.60.0.100");
    assert!(!lab.is_readable());
}

/// Runs itself again without each capability.
#[test]
fn missing_capability_is_named() {
    const EXPECTED: &str = "VILLEIN_TEST_MISSING_CAPABILITY";
    if let Ok(expected) = std::env::var(EXPECTED) {
        let group =
            AddressGroup { addresses: vec![BOTH[0].parse().expect("an address")], routes: Vec::new() };
        let mut events = Vec::new();
        Kernel::open(&group).expect("it needs no privileges").perform(Read, &mut events);
        assert!(
            matches!(&events[..], [KernelEvent::State(state)] if state.missing_capability == Some(&*expected))
        );
    } else if can_create_namespaces() {
        for (dropped, expected) in [("-net_admin", "CAP_NET_ADMIN"), ("-net_raw", "CAP_NET_RAW")] {
            let mut command = Command::new("unshare");
            command.args(["--net", "setpriv", "--bounding-set", dropped, "--inh-caps", dropped]);
            command.arg(std::env::current_exe().expect("it runs")).env(EXPECTED, expected);
            let printed = run(command.args(["--exact", "network::kernel::missing_capability_is_named"]));
            assert!(printed.stdout.contains(" 1 passed"), "{printed:?}");
        }
    }
}
