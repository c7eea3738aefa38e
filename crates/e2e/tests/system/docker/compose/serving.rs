//! What answers after `docker compose up -d` answers after a rollout. The extended tier counts the requests in between.

use super::differential::{host, write_project};
use super::host::Host;
use super::nginx;
use crate::harness::has_programs;
use crate::support::Agent;
use serde_json::json;

/// Waits until a project's nginx answers with this version.
fn answers(host: &Host, project: &str, version: u8) {
    let address = format!("$(docker port {project}-front-1 8080)");
    host.awaits(&format!("busybox wget -qO- http://{address}/cgi-bin/name | grep -x {version}"));
}

/// Waits until the first container of a service is announced and healthy.
fn await_in_service(host: &Host, service: &str) {
    host.awaits(&format!("villein drain -off -instance={}-{service}-1", host.name));
}

/// Kills a rollout during the grace period that follows these words.
fn interrupt(host: &Host, flags: &str, words: &str) {
    let mut rollout =
        Agent::spawn(host.command(&format!("exec villein compose rollout -grace=1h {flags}")), "rollout");
    rollout.wait_for(words);
    rollout.signal("KILL");
    rollout.wait();
}

#[track_caller]
fn rollout(host: &Host, status: i32, flags: &str, expected: &[&str]) -> String {
    let printed = host.exits(status, &format!("villein compose rollout -grace=0s {flags} 2>&1"));
    for words in expected {
        assert!(printed.contains(words), "{words:?} is missing in:\n{printed}");
    }
    printed
}

#[test]
fn site_answers_as_after_compose_up_and_its_twin_is_left_alone() {
    let Some((mut images, mut host)) = host(41).filter(|_| has_programs(&["nginx"])) else { return };
    host.show_to_agent(&images.label());
    let own = &host.name;
    let twin = &format!("{own}-twin");

    // The name of `wiki` is a prefix of all its twin's names. No release is on the host before it is deployed.
    let image = "${COMPOSE_PROJECT_NAME}:${V}";
    let build = json!({"context": ".", "args": ["V=${V}"]});
    host.write("srv/shop/Dockerfile", &format!("FROM {}\nARG V\nENV NAME=$V", images.plain()));
    let services = json!({
        "job": {"image": image, "pull_policy": "never", "command": ["test", "1"], "volumes": ["./nginx.conf:/settings:ro"]},
        "web": {"image": image, "pull_policy": "build", "build": build, "depends_on": {"job": {"condition": "service_completed_successfully"}}},
        "front": nginx::service(&host, &nginx::image(&mut images)),
        "wiki": {
            "container_name": "${COMPOSE_PROJECT_NAME}", "ports": [format!("{}::80", host.ip)],
            "labels": {"villein.service": "wiki"}, "deploy": {"update_config": {"order": "stop-first"}},
        },
    });
    write_project(&host, &images, json!({"services": services}));
    for name in [own, twin] {
        images.adopt([1, 2].map(|version| format!("{name}:{version}")));
        host.exits(0, &format!("V=1 docker compose -p {name} up -d"));
        answers(&host, name, 1);
    }
    host.awaits(&format!("villein drain -instance={twin} -reason=kept"));

    host.set("V=2");
    rollout(&host, 0, "", &["front: it restarts after web, so there will be a gap", "wiki: stopping shop\n"]);
    answers(&host, own, 2);
    answers(&host, twin, 1);
    host.exits(0, &format!("villein info | grep 'wiki:{twin} = kept'"));
    assert!(!host.agent_log().contains(&format!("instance '{twin}-web-1'")), "{}", host.agent_log());

    host.exits(0, &format!("docker compose -p {twin} up -d"));
    answers(&host, twin, 2);
}

#[test]
fn dependent_is_back_after_an_interruption_or_a_failure() {
    let Some((mut images, host)) = host(42).filter(|_| has_programs(&["nginx"])) else { return };
    let labels = json!({"villein.service": "site", "villein.check": "none", "villein.check.every": "1s"});
    let mut front = nginx::service(&host, &nginx::image(&mut images));
    front["labels"] = labels.clone();
    let services = json!({
        "web": {"command": ["sh", "-c", "test ${V} != 0 && NAME=${V} exec server"], "volumes": ["/data"]},
        "front": front,
        "spare": {"environment": {}, "labels": labels, "ports": [format!("{}::80", host.ip)]},
    });
    write_project(&host, &images, json!({"services": services}));
    host.set("V=1");
    host.exits(0, "docker compose up -d");
    for name in ["web", "front", "spare"] {
        await_in_service(&host, name);
    }

    // Compose then does what the rollout would have done next, up to the restart.
    host.set("V=2");
    interrupt(&host, "-recreate", "front: drained");
    host.exits(0, "docker compose up -d --no-deps web");
    rollout(
        &host,
        0,
        "-recreate",
        &["web: up to date", "front: restarting", "shop-front-1 is back in service"],
    );
    answers(&host, &host.name, 2);

    host.set("V=0");
    rollout(
        &host,
        1,
        "-recreate web",
        &["front: drained", "web: restoring", "shop-front-1 is back in service"],
    );
    answers(&host, &host.name, 2);
    host.awaits("! villein info | grep drained");

    host.set("V=3");
    host.exits(0, &format!("villein drain -force -instance={}-front-1 -reason=kept", host.name));
    rollout(&host, 0, "-recreate web", &["front: restarting", "may keep an old one: spare\n"]);
    answers(&host, &host.name, 3);
    host.awaits("villein info | grep 'front-1 = kept'");
}

#[test]
fn warnings_and_the_options_of_compose_up_take_effect() {
    let Some((images, host)) = host(43) else { return };
    let mut services = json!({
        "web": {"environment": {"URL": "db://${PASSWORD}@db"}},
        "once": {"command": ["test", "1", "=", "2"], "healthcheck": {"test": ["CMD", "test"], "interval": "1h"}},
        "old": {"labels": {"villein.service": "old", "villein.check": "none"}, "ports": [format!("{}::80", host.ip)]},
    });
    write_project(&host, &images, json!({"services": services}));
    host.set("V=1");
    host.exits(0, &format!("PASSWORD=secret docker compose up -d && docker wait {}-once-1", host.name));
    await_in_service(&host, "old");
    let running = || host.exits(0, "docker compose ps --format={{.Name}}");

    let printed =
        rollout(&host, 1, "", &["Set PASSWORD", "shop-web-1 empties that value in its variable URL"]);
    assert!(!printed.contains("secret"), "{printed}");
    assert_eq!(running(), "shop-old-1\nshop-web-1\n");

    host.set("PASSWORD=secret");
    services.as_object_mut().expect("it is a map").remove("old");
    write_project(&host, &images, json!({"services": services}));
    let expected = ["the orphan shop-old-1 is still in service", "once: ignored", "web: up to date"];
    rollout(&host, 0, "-recreate -dir=.. --project-directory shop", &expected);

    let flags = "-strict --force-recreate --remove-orphans web";
    interrupt(&host, flags, "web: draining");
    rollout(&host, 0, flags, &["web: stopping shop-web-1", "old: removing shop-old-1"]);
    assert_eq!(running(), "shop-web-2\n");
    assert_eq!(
        host.exits(0, &format!("docker volume ls -q --filter=label=villein.rollout={}", host.name)),
        ""
    );

    // The new name of an orphan would not run, because it is not announced.
    write_project(&host, &images, json!({"services": {"web": services["web"], "worker": {}}}));
    host.exits(0, "docker compose up -d --no-deps worker");
    write_project(&host, &images, json!({"services": {"web": services["web"], "queue": {}}}));
    rollout(&host, 1, "--remove-orphans", &["queue: refused", "pass -recreate"]);
    assert_eq!(running(), "shop-web-2\nshop-worker-1\n");
}
