//! nginx in a container has its generated configuration as a mount of its own.

use super::client;
use super::differential::{host, write_project};
use super::host::Host;
use super::nginx;
use crate::docker::haproxy::front;
use crate::harness::has_programs;
use serde_json::json;

const NUMBER: u8 = 48;

const TEMPLATE: &str = "daemon off; pid /dev/shm/pid; events {}
http {
    access_log off;
    client_body_temp_path /dev/shm/a; proxy_temp_path /dev/shm/b; fastcgi_temp_path /dev/shm/c;
    uwsgi_temp_path /dev/shm/d; scgi_temp_path /dev/shm/e;
    upstream web {
        {% for one in services.web %}server {{ one.addr }}:{{ one.port }};{% else %}server 127.0.0.1:1 down;{% endfor %}
    }
    server { listen 8080; location / { proxy_pass http://web; } }
}";

fn generate(host: &mut Host) {
    let reload =
        format!("! docker inspect {0}-lb-1 >/dev/null 2>&1 || docker kill -s HUP {0}-lb-1", host.name);
    let file = json!({
        "path": host.path("srv/shop/lb.conf"), "template": host.path("srv/shop/lb.j2"), "reload": reload,
    });
    host.write("etc/lb.json", &json!({"files": [file]}).to_string());
    host.reload_agent();
}

#[test]
fn rollout_loses_no_request_and_is_refused_once_the_copy_is_detached() {
    let Some((mut images, mut host)) = host(NUMBER).filter(|_| has_programs(&["nginx"])) else { return };
    let lb = json!({
        "image": nginx::image(&mut images), "command": ["-e", "stderr", "-c", "/nginx.conf"], "user": "65534", "environment": {},
        "volumes": ["./lb.conf:/nginx.conf:ro"], "ports": [format!("{}:8080", front(NUMBER))],
    });
    write_project(&host, &images, json!({"services": {"web": {"environment": {"NAME": "${V}"}}, "lb": lb}}));
    host.write("srv/shop/lb.j2", TEMPLATE);
    host.set("V=1");
    host.exits(0, "docker compose up -d web");
    generate(&mut host);
    host.awaits(&format!("grep {} lb.conf", host.ip));
    host.exits(0, "docker compose up -d lb");
    let client = client(NUMBER, &host);

    host.set("V=2");
    host.exits(0, "villein compose rollout web");
    client.loses_nothing(&["2"]);
    host.exits(0, "villein status");

    // Another program replaces the file. The container keeps the old server, so that must not be stopped.
    host.exits(0, "cp -p lb.conf lb.new && mv lb.new lb.conf");
    host.set("V=3");
    let printed = host.exits(1, "villein compose rollout -timeout=10s web 2>&1");
    assert!(printed.contains("lb.conf is outdated in container shop-lb-1"), "{printed}");
    client.loses_nothing(&["2"]);
}
