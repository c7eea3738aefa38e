//! Traefik routes to nginx on two hosts, and each nginx calls the application of its own project.

use super::haproxy::{Client, front};
use super::host::Host;
use super::images::{Images, can_run};
use super::nginx;
use crate::harness::{available, has_programs};
use crate::support::run;
use serde_json::json;
use std::path::PathBuf;
use std::thread;

#[test]
fn nginx_in_front_of_an_application_loses_no_request() {
    let conda = PathBuf::from(std::env::var_os("VILLEIN_CONDA").unwrap_or_default());
    let [compose, traefik] = ["docker-compose", "traefik"].map(|program| conda.join(program));
    let has_conda = available("Compose and Traefik (VILLEIN_CONDA)", compose.exists() && traefik.exists());
    if !has_conda || !can_run() || !has_programs(&["nginx"]) {
        return;
    }
    let mut images = Images::new(44);
    images.import_program("traefik", &traefik.to_string_lossy());
    let nginx = nginx::image(&mut images);

    let [mut one, mut two] = [44, 45].map(|number| Host::new(number, &images, &compose));
    deploy(&mut one, &images, &nginx, "one-1");
    deploy(&mut two, &images, &nginx, "two-1");
    two.exits(0, &format!("villein join {}", one.ip));
    one.awaits(&format!("busybox wget -qO- http://{}/health", front(44)));
    let client = Client::start(44);
    client.loses_nothing(&["one-1", "two-1"]);

    // The application is recreated in place, replaced, and replaced together with nginx.
    for (variables, flags, name) in [
        ("NAME=two-2", "-recreate", "two-2"),
        ("NAME=two-3", "-shared-volumes", "two-3"),
        ("NAME=two-4\nFRONT=2", "-shared-volumes", "two-4"),
    ] {
        two.set(variables);
        let printed = two.exits(0, &format!("villein compose rollout -strict {flags}"));
        assert!(printed.contains("front: drained") && !printed.contains("gap"), "{printed}");
        client.loses_nothing(&["one-1", name]);
    }

    // If both hosts roll out at once, one may have to announce a gap. No drain stays behind.
    thread::scope(|scope| {
        for mut command in
            [&one, &two].map(|host| host.command("NAME=both villein compose rollout -recreate web"))
        {
            scope.spawn(move || {
                let printed = run(&mut command);
                println!("{}", printed.stdout);
                assert_eq!(printed.status, Some(0), "{}", printed.stderr);
            });
        }
    });
    client.served_by(&["both"]);
    one.exits(1, "villein services | grep drained");
    drop(client);

    two.set("NAME=two-5\nRESTART=false");
    let printed = two.exits(1, "villein compose rollout -shared-volumes -timeout=20s web");
    for words in ["front: it may lose web", "shop-front-2 was healthy before the rollout, and no longer is"] {
        assert!(printed.contains(words), "{printed}");
    }
}

fn deploy(host: &mut Host, images: &Images, image: &str, name: &str) {
    let mut front = nginx::service(host, image);
    front["environment"] = json!({"FRONT": "${FRONT:-1}"});
    front["depends_on"]["web"]["restart"] = "${RESTART:-true}".into();
    front["labels"] = json!({
        "traefik.enable": "true", "traefik.http.routers.site.rule": "PathPrefix(`/`)",
        "villein.service": "site", "villein.check": "/health",
    });
    let web = json!({
        "image": images.plain(), "environment": ["NAME"], "volumes": ["/data"], "ports": [format!("{}::80", host.ip)],
        "labels": {"villein.service": "web", "villein.check": "/health"},
    });
    let traefik = json!({"extends": {"file": "compose.yaml", "service": "traefik"}});
    host.write(
        "srv/shop/site.yaml",
        &json!({"services": {"front": front, "web": web, "traefik": traefik}}).to_string(),
    );

    host.set(&format!("COMPOSE_FILE=site.yaml\nNAME={name}"));
    host.start_agent();
    host.exits(0, "docker compose up -d");
}
