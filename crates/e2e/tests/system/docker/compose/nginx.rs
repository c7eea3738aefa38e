//! nginx in front of the service `web`, whose name it resolves only once.

use super::host::Host;
use crate::docker::images::Images;
use crate::support::run;
use serde_json::{Value, json};
use std::process::Command;

const CONFIG: &str = "daemon off; pid /dev/shm/pid; events {}
http {
    access_log off;
    client_body_temp_path /dev/shm/a; proxy_temp_path /dev/shm/b; fastcgi_temp_path /dev/shm/c;
    uwsgi_temp_path /dev/shm/d; scgi_temp_path /dev/shm/e;
    server { listen 8080; location / { proxy_connect_timeout 5s; proxy_pass http://web; } }
}";

pub(super) fn image(images: &mut Images) -> String {
    images.import_program("nginx", run(Command::new("sh").args(["-c", "command -v nginx"])).stdout.trim())
}

/// Writes its configuration, and returns its definition.
pub(super) fn service(host: &Host, image: &str) -> Value {
    host.write("srv/shop/nginx.conf", CONFIG);
    host.exits(0, "chmod 644 nginx.conf");
    json!({
        "image": image, "command": ["-e", "stderr", "-c", "/nginx.conf"], "user": "65534", "environment": {},
        "volumes": ["./nginx.conf:/nginx.conf:ro"], "ports": [format!("{}::8080", host.ip)],
        "depends_on": {"web": {"condition": "service_started", "restart": true}},
    })
}
