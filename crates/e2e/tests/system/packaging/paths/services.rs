//! The guide to `/etc/hosts`, and the path "Services and load balancers".

use super::cluster::{Cluster, HOSTS, LB, script};
use crate::harness::sorted;
use crate::packaging::tutorial_reader::installation;
use serde_json::Value;
use villein_model::drain::FINAL_PAUSE;

pub(super) const WEB: [&str; 2] = ["web1", "web2"];

pub(super) fn list_hosts(cluster: &Cluster) {
    let mut guide = cluster.guide("guides/members.md ## Host names");
    let [file] = guide.blocks("json");
    let result = guide.next("/etc/hosts");
    cluster.configure(&result.host, &guide.span("/etc/villein/"), &file);
    cluster.await_output(&result);
    guide.finish();
}

pub(super) fn declare_service(cluster: &Cluster) {
    let (site, mut guide) =
        (&cluster.site, cluster.guide("guides/service-discovery.md ## Declare the service"));
    let [file] = guide.blocks("json");
    for host in WEB {
        site.on(host, "mkdir /shop && touch /shop/health && echo shop >/shop/index.html");
        cluster.install_service(host, "shop", "/bin/busybox httpd -f -p 8080 -h /shop");
        cluster.configure(host, &guide.span("/etc/villein/web"), &file);
    }
    cluster.await_output(&guide.next("villein services"));

    site.on("web2", "systemctl stop shop");
    cluster.await_output(&guide.next("villein services web"));
    site.until("web3", "villein status | grep 'web2.*connection refused'");
    site.on("web2", "systemctl start shop");
    site.on("web3", "villein wait -service=web -count=2");
    guide.finish();
}

pub(super) fn balance(cluster: &Cluster) {
    const TEMPLATE: &str = "/etc/villein/haproxy.cfg.j2";
    let (site, mut guide) = (&cluster.site, cluster.guide("guides/load-balancers.md ## HAProxy"));
    site.on(LB, &installation("haproxy"));
    let previous = site.on(LB, "cat /etc/haproxy/haproxy.cfg");
    cluster.follow(&guide.next("cp "));
    cluster.follow(&guide.next("villein reload"));
    assert_eq!(site.on(LB, &format!("cat /etc/haproxy/{}", guide.span(".haproxy.cfg"))), previous);

    let ([entry], [template]) = (guide.blocks("json"), guide.blocks("jinja"));
    let parse = |text: &str| serde_json::from_str::<Value>(text).expect("it is JSON");
    assert_eq!(parse(&site.on(LB, "grep -v '^ *//' /etc/villein/haproxy.json")), parse(&entry));
    assert!(site.on(LB, &format!("cat {TEMPLATE}")).contains(&template));
    cluster.follow(&guide.next("grep "));
    let serves = format!("{} | grep -x shop", guide.span("curl "));
    site.until(LB, &serves);
    guide.finish();

    let guide = cluster.guide("guides/load-balancers.md ## Check the site");
    let [site_check] = guide.blocks("json");
    let path = guide.span("/etc/villein/site");
    cluster.configure(
        "web1",
        &path,
        &site_check.replace(&format!("{}10", site.subnet()), &cluster.address(LB)),
    );
    let answers = format!("villein status | grep -F '{}'", guide.span("Sites: "));
    site.until("web2", &answers);
    site.on(LB, "systemctl stop haproxy");
    site.until("web2", "villein status | grep '^critical  *site www'");
    site.on(LB, "systemctl start haproxy");
    site.until("web2", &answers);
    site.on("web1", &format!("rm {path} && villein reload"));
    guide.finish();

    let mut guide = cluster.guide("guides/load-balancers.md ## If the configuration is rejected");
    site.host(LB).put(TEMPLATE, &template.replace("roundrobin", "roundrobbin"));
    let complaint = cluster.type_on(LB, &guide.next("-dry-run"), 1);
    assert!(complaint.contains("[ALERT]") && complaint.contains("balance only supports"), "{complaint}");

    cluster.install_service(LB, "squatter", "/bin/busybox httpd -f -p 81");
    site.until(LB, "curl 127.0.0.1:81");
    site.host(LB).put(TEMPLATE, &template.replace("in {'web': 80}.", "in {'web': 81}."));
    let printed = cluster.type_on(LB, &guide.next("villein reload"), 1);
    assert!(printed.contains("rejected") && printed.contains("restored"), "{printed}");
    site.until(LB, &serves);
    cluster.configure(LB, TEMPLATE, &template);
    guide.finish();
}

pub(super) fn deploy(cluster: &Cluster) {
    let (site, mut guide) = (&cluster.site, cluster.guide("guides/load-balancers.md ## Rolling deployment"));
    let [allow, reload, deployment] =
        ["exec.json", "villein reload", "villein exec"].map(|it| guide.next(it));
    let [deploy] = guide.blocks("sh");
    for host in WEB {
        // The hosts have no repository. The application's page shows what was to be installed.
        cluster.install_program(host, "/usr/local/bin/apt-get", "#!/bin/sh\necho \"$3\" >/shop/index.html\n");
        cluster.install_program(host, &guide.span("/usr/local/bin/"), &deploy);
        cluster.type_on(host, &allow, 0);
        cluster.type_on(host, &reload, 0);
    }

    let printed = cluster.type_on(LB, &deployment, 0);
    assert!(!printed.contains(FINAL_PAUSE), "{printed}");
    let release = deployment.command.rsplit(' ').next().expect("the last argument is the release");
    for host in WEB {
        assert_eq!(site.on(host, "curl -fsS 127.0.0.1:8080"), format!("shop={release}\n"));
    }
    site.until(LB, &format!("curl -fsS 127.0.0.1 | grep -x shop={release}"));
    guide.finish();
}

pub(super) fn resolve(cluster: &Cluster) {
    let (site, mut guide) = (&cluster.site, cluster.guide("guides/service-discovery.md ## Find it with DNS"));
    cluster.follow(&guide.next("dns_addr"));
    cluster.follow(&guide.next("systemctl restart"));
    let lookup = guide.next("dig ");
    let host = &*lookup.host;
    site.on(host, "villein wait -service=web -count=2");
    let addresses = site.on(host, &script(&lookup));
    assert!(lookup.allows(&sorted(&addresses).join("\n")), "{addresses}");

    site.on("web2", "villein tags -set role=db");
    let (dig, _) = lookup.command.rsplit_once(' ').expect("the last argument is the name");
    let names = guide.table("Name");
    let answers = [&WEB[..], &HOSTS[..1], &HOSTS[1..2]];
    assert_eq!(names.len(), answers.len(), "each name needs a test");
    for (row, hosts) in names.iter().zip(answers) {
        let addresses: Vec<String> = hosts.iter().map(|host| cluster.address(host)).collect();
        site.until(host, &format!("test \"$({dig} {} | sort | xargs)\" = '{}'", row[0], addresses.join(" ")));
    }

    let examples = guide.span("/usr/share/villein/");
    for row in guide.table("Resolver") {
        let (file, target) = (&row[1], &row[2]);
        let (directory, _) = target.rsplit_once('/').expect("it is a path");
        site.on(host, &format!("mkdir -p {directory} && cp {examples}/{file} {target}"));
    }
    let dnsmasq = "/usr/sbin/dnsmasq --no-daemon --no-resolv --no-hosts --conf-dir=/etc/dnsmasq.d";
    cluster.install_service(host, "resolver", dnsmasq);
    site.host(host).put("/etc/resolv.conf", "nameserver 127.0.0.1\n");
    let mut result = guide.next("getent ");
    host.clone_into(&mut result.host);
    cluster.await_output(&result);
    guide.finish();
}
