//! The guide to containers and Traefik, on one host with a Docker daemon of its own. `docker/compose` runs the guide to Compose.

use super::guide::Guide;
use crate::consul::conda;
use crate::docker::images::{Images, can_run};
use crate::harness::has_programs;
use crate::harness::namespaces::can_create_namespaces;
use crate::harness::shells::quoted;
use crate::packaging::console::{Console, ROOT, Step};

/// Runs a command, which must succeed and print what the page shows.
#[track_caller]
fn follow(console: &mut Console, step: &Step) -> String {
    let (succeeded, printed) = console.execute(&step.command);
    assert!(succeeded && step.allows(&printed), "`{}` differs from the page:\n{printed}", step.command);
    printed
}

fn announce_and_replace(console: &mut Console) {
    let mut guide = Guide::open("guides/containers.md ## Announce a container", &[]);
    follow(console, &guide.next("docker.json"));
    follow(console, &guide.next("docker run"));
    console.await_success("villein services -state=healthy web | grep shop-1");
    let listing = guide.next("villein services");
    // Docker's first port depends on its release.
    let (_, port) = console.execute("docker port shop-1 80 | cut -d: -f2");
    let (_, printed) = console.execute(&listing.command);
    assert!(listing.allows(&printed.replace(port.trim(), "32768")), "{printed}");
    guide.finish();

    let mut guide = Guide::open("guides/containers.md ## Rolling replacement", &[]);
    follow(console, &guide.next("/replace "));
    console.paste("$ docker ps --all --format='{{.Names}} {{.Image}}'\nshop-2 shop:1.5");
    console.run("villein services -state=healthy web | grep shop-2 && docker rm --force shop-2");
    guide.finish();
}

fn route_with_traefik(console: &mut Console) {
    let mut guide = Guide::open("guides/containers.md ## Traefik", &[]);
    follow(console, &guide.next("consul_addr"));
    follow(console, &guide.next("systemctl restart"));
    let paths = ["/etc/traefik/traefik", "/etc/traefik/tls"].map(|start| guide.span(start));
    for (path, text) in paths.iter().zip(guide.blocks::<2>("yaml")) {
        console.run(&format!("printf %s {} >{path}", quoted(&text)));
    }
    follow(console, &guide.next("openssl"));
    console.run("$TRAEFIK >traefik.log 2>&1 & disown");

    follow(console, &guide.next("docker.json"));
    follow(console, &guide.next("docker run"));
    console.await_success("curl -fs http://10.0.0.11/cgi-bin/name | grep -x 1.4");
    let instances = follow(console, &guide.next("curl "));
    assert!(instances.contains("shop-1") && instances.contains("traefik.enable=true"), "{instances}");
    guide.finish();
}

#[test]
fn guides_to_containers_and_traefik_print_what_they_show() {
    let programs = ["dockerd", "iptables", "ip", "curl", "openssl"];
    let is_possible = || can_run() && can_create_namespaces() && has_programs(&programs);
    let Some(traefik) = conda("traefik").filter(|_| is_possible()) else { return };
    let (images, mut console) = (Images::new(60), Console::open(ROOT));
    for (name, value) in [
        ("TRAEFIK", &*traefik.to_string_lossy()),
        ("IMAGE", &images.root().to_string_lossy()),
        ("PACKAGE", concat!(env!("CARGO_MANIFEST_DIR"), "/../dist")),
    ] {
        console.run(&format!("{name}={}", quoted(value)));
    }
    console.run(include_str!("docker_host.sh"));

    announce_and_replace(&mut console);
    route_with_traefik(&mut console);
    console.run("docker rm --force shop-1 && kill $dockerd && wait $dockerd");
}
