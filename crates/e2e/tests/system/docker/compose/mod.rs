//! The Compose guide, with real Compose, Traefik in a container, and a client that counts lost requests.

mod daemon;
mod differential;
mod failures;
mod host;
mod mounted_file;
mod nginx;
mod serving;

use self::host::Host;
use super::haproxy::Client;
use super::images::{Images, can_run};
use crate::consul::conda;
use crate::support::{Agent, Program};
use std::path::PathBuf;

/// The images of the guide, and the Compose plugin. Each application answers with its tag.
fn prepare(number: u8) -> Option<(Images, PathBuf)> {
    let (compose, traefik) = (conda("docker-compose")?, conda("traefik").filter(|_| can_run())?);
    let mut images = Images::new(number);
    for tag in ["1.4", "1.5", "1.6", "db"] {
        images.import_with(tag, &[format!("ENV NAME={tag}")], &[]);
    }
    images.import_with("broken", &["ENV NAME=broken UNHEALTHY=1".to_owned()], &[]);
    images.import_program("traefik", &traefik.to_string_lossy());
    Some((images, compose))
}

fn deploy(host: &Host) {
    host.follows_guide("villein compose publish");
    host.follows_guide("docker compose up -d");
}

/// Waits until exactly these versions answer. No request since the last call was lost, or has reached another application.
#[track_caller]
fn serves(client: &Client, versions: &[&str]) {
    let strays: Vec<_> =
        client.answers().into_iter().flatten().filter(|name| !name.starts_with("1.")).collect();
    assert_eq!(strays, [""; 0]);
    client.loses_nothing(versions);
}

fn client(number: u8, host: &Host) -> Client {
    host.awaits(&format!("busybox wget -qO- http://{}/health", super::haproxy::front(number)));
    Client::start(number)
}

#[test]
fn guide_loses_no_request() {
    let Some((images, compose)) = prepare(31) else { return };
    let [mut one, mut two] = [31, 32].map(|number| Host::new(number, &images, &compose));
    one.start_agent();
    one.set("COMPOSE_PROFILES=db");
    deploy(&one);
    let client = client(31, &one);

    one.set("VERSION=1.5");
    one.follows_guide("villein compose rollout");
    serves(&client, &["1.5"]);

    one.set("VERSION=broken");
    let failed = one.exits(1, "villein compose rollout -timeout=8s");
    assert!(failed.contains("shop: failed: shop-shop-3 is"), "{failed}");
    assert_eq!(one.exits(0, "docker compose ps --all --format={{.Name}} shop"), "shop-shop-2\n");
    serves(&client, &["1.5"]);

    // Traefik finds the other host only if its mount leads to the new agent.
    one.stop_agent();
    one.start_agent();
    two.start_agent();
    two.exits(0, &format!("villein join {}", one.ip));
    deploy(&two);
    serves(&client, &["1.4", "1.5"]);
    assert_eq!(
        two.exits(0, "docker compose exec -T shop sh -c 'wget -qO- http://$DATABASE/cgi-bin/name'"),
        "db"
    );

    // The tests share Docker, so only this host's containers are restarted.
    two.follows_guide("villein drain");
    two.set("VERSION=1.6");
    let refused = two.exits(1, "villein compose rollout");
    assert!(
        refused.contains("shop: refused: this host is drained: run 'villein drain -off' first"),
        "{refused}"
    );
    two.exits(0, "docker compose restart");
    two.follows_guide("villein drain -off");
    serves(&client, &["1.4", "1.5"]);

    one.set("VERSION=1.6");
    one.follows_guide("villein exec -service=shop -at-once=1 -- villein compose rollout -dir=/srv/shop");
    serves(&client, &["1.6"]);

    change_route([&one, &two]);
    serves(&client, &["1.6"]);

    drop(client);
    for host in [&one, &two] {
        host.exits(0, "docker compose down");
    }
    two.awaits("! villein services | grep . && villein status");
}

/// Changes the rule as the guide says, in a service that has to be recreated in place.
fn change_route(hosts: [&Host; 2]) {
    for (number, host) in hosts.into_iter().enumerate() {
        host.exits(0, "sed -i 's,PathPrefix(`/`),& || Path(`/a`),' compose.yaml");
        if number == 0 {
            let refused = host.exits(1, "villein compose rollout -recreate");
            assert!(
                refused.contains("traefik.http.routers.shop has another rule than on villein-"),
                "{refused}"
            );
        }
        host.exits(
            0,
            r"sed -i 's/routers.shop./routers.shop-v2./; s,^  shop:,&\n    volumes: [/data],' compose.yaml",
        );
        let printed = host.exits(0, "villein compose rollout -recreate shop");
        assert!(printed.starts_with("shop: draining"), "{printed}");
    }
}

#[test]
fn agent_container_is_recreated_and_a_killed_rollout_is_finished() {
    let Some((mut images, compose)) = prepare(33) else { return };
    images.import_program("villein", Program::Villein.path());
    let host = Host::new(33, &images, &compose);
    host.exits(0, "cd ../villein && docker compose up -d");
    host.awaits_agent();
    deploy(&host);
    host.exits(0, "docker compose up -d --scale shop=2");
    let client = client(33, &host);

    host.exits(0, "cd ../villein && docker compose up -d --force-recreate");
    host.awaits_agent();
    host.set("VERSION=1.5");
    for step in ["shop: starting", "shop: draining"] {
        let mut rollout = Agent::spawn(host.command("exec villein compose rollout -grace=1h"), step);
        rollout.wait_for(step);
        rollout.signal("KILL");
        rollout.wait();
    }
    host.exits(0, "villein compose rollout");
    serves(&client, &["1.5"]);
    assert_eq!(
        host.exits(0, "docker compose ps --all --format={{.Name}} shop"),
        "shop-shop-3\nshop-shop-4\n"
    );
}

#[test]
fn the_users_files_and_exclusive_services_are_left_alone() {
    let Some(compose) = conda("docker-compose").filter(|_| can_run()) else { return };
    let images = Images::new(34);
    let mut host = Host::new(34, &images, &compose);
    host.start_agent();
    let service = |name, rest| {
        format!(
            "  {name}:\n    image: {}\n    env_file: app.env\n    labels: [villein.service={name}, villein.port=80, 'x=$$1']\n    {rest}\n",
            images.plain()
        )
    };
    let (first, own) = (format!("services:\n{}", service("a", "")), "services: {a: {hostname: mine}}\n");
    host.write(
        "srv/shop/compose.yaml",
        &format!("{first}{}", service("b", "volumes: [/data]\n    depends_on: [a]")),
    );
    host.write("srv/shop/compose.override.yaml", own);
    host.write("srv/shop/app.env", "NAME=1\n");

    let advice = host.exits(1, "villein compose publish");
    host.set(advice.lines().last().expect("it says what to add").trim());
    host.exits(0, "villein compose publish && docker compose up -d");
    assert_eq!(host.dir.read("srv/shop/compose.override.yaml"), own);
    assert_eq!(host.exits(0, "villein compose rollout"), "a: up to date\nb: up to date\n");

    host.write("srv/shop/app.env", "NAME=2\n");
    let containers = || host.exits(0, "docker compose ps --all --format={{.Name}}");
    assert!(
        host.exits(1, "villein compose rollout").starts_with("b: refused: it has the writable volume /data")
    );
    assert_eq!(containers(), "shop-a-1\nshop-b-1\n");
    host.exits(0, "villein compose rollout a");
    assert_eq!(containers(), "shop-a-2\nshop-b-1\n");

    host.write("srv/shop/compose.yaml", &first);
    host.exits(0, "villein compose publish && docker compose config --quiet");
}
