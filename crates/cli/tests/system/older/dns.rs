//! The DNS sockets that systemd holds, after a downgrade to a release that knows nothing of them.

use crate::harness::booted::can_boot;
use crate::harness::has_programs;
use crate::harness::releases::V0_3;
use crate::harness::site::{Files, Site, files};

const ANSWERS: &str = "dig @127.0.0.1 -p 7353 +short +tries=1 b.cluster.internal | grep '^10'";

/// Release 0.3.0 cannot use stored sockets. Its unit has no store, so systemd closes them when it loads that unit.
#[test]
fn package_downgraded_to_0_3_gets_the_port() {
    let (Some(program), true) = (V0_3.binary(), has_programs(&["dig"]) && can_boot()) else { return };
    let dns = files([("etc/villein/dns.json", r#"{"dns_addr": "127.0.0.1:7353"}"#)]);
    let volume = format!("--volume={program}:/older:ro");
    let site = Site::boot("downgrade", &[&volume], vec![("a", dns), ("b", Files::new())]);
    site.until("a", ANSWERS);
    site.until("a", "[ $(systemctl show --value --property=NFileDescriptorStore villein) = 2 ]");

    site.on(
        "a",
        "sed -i '/^FileDescriptorStoreMax/d; s|=/villein |=/older |' /etc/systemd/system/villein.service
        rm /etc/villein/hosts.json; systemctl daemon-reload; systemctl restart villein",
    );
    site.until("a", ANSWERS);
    site.on("a", "grep -a ^/older /proc/$(systemctl show --value --property=MainPID villein)/cmdline");
}
