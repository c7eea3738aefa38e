//! After a refusal or a failure, what was running is running.

use super::differential::{host, write_project};
use super::host::Host;
use crate::support::Agent;
use crate::support::terminal::DEFAULT_SIGNALS;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde_json::json;
use std::os::unix::process::CommandExt;

#[test]
fn refusals_and_a_failed_job_leave_the_containers_alone() {
    let Some((images, host)) = host(36) else { return };
    let project = json!({
        "services": {
            "job": {"command": ["test", "${V}", "=", "1"]},
            "web": {"volumes": ["data:/data:ro"], "depends_on": {"job": {"condition": "service_completed_successfully"}}},
            "vpn": {"environment": {"W": "${W:-1}"}}, "side": {"environment": {}, "network_mode": "service:vpn"},
        },
        "networks": {"default": {"labels": {"n": "${N:-1}"}}}, "volumes": {"data": {"labels": {"d": "${D:-1}"}}},
    });
    write_project(&host, &images, project);
    host.write("srv/shop/prod.yaml", "services: {web: {restart: always}}");
    host.set("V=1\nCOMPOSE_FILE=compose.yaml:prod.yaml");
    host.exits(0, "docker compose up -d");
    host.awaits("villein services web");
    let running =
        || host.exits(0, "docker inspect -f '{{.Id}} {{.State.StartedAt}}' $(docker compose ps -q)");
    let before = running();
    for (variable, flags, status, words) in [
        (
            "COMPOSE_FILE=compose.yaml",
            "",
            1,
            "web: refused: it was started with other files: pass -f compose.yaml -f prod.yaml\n",
        ),
        ("COMPOSE_PROJECT_NAME=absent", "", 1, "pass -p shop."),
        ("N=2", "", 1, "web: refused: the network shop_default has changed"),
        ("D=2", "", 1, "web: refused: the volume shop_data has changed"),
        ("W=2", "", 0, "vpn: skipped: it is outdated: pass -recreate"),
        ("W=2", "-recreate", 1, "vpn: refused: it shares a namespace with shop-side-1"),
        ("V=2", "", 1, "job: failed: shop-job-1 exited with status 1"),
    ] {
        let printed = host.exits(status, &format!("{variable} villein compose rollout {flags}"));
        assert!(printed.contains(words), "{variable}: {printed}");
        assert_eq!(running(), before, "{variable}");
    }
}

#[test]
fn failed_recreation_restores_the_old_container_across_a_restart_of_the_agent() {
    let Some((images, mut host)) = host(37) else { return };
    let web = json!({"command": ["sh", "-c", "test ${V} = 1 && exec server"], "volumes": ["/data"], "networks": ["default", "back"]});
    write_project(&host, &images, json!({"services": {"web": web}, "networks": {"back": {}}}));
    host.set("V=1");
    host.exits(0, "docker compose up -d && docker compose exec -T web touch /data/kept");
    host.awaits("villein services web");

    let mut rollout = Agent::spawn(host.command("V=2 exec villein compose rollout -recreate"), "rollout");
    rollout.wait_for("web: draining");
    host.stop_agent();
    host.start_agent();
    assert_eq!(rollout.wait().code(), Some(1));
    for words in ["web: there will be a gap", "exited with status 1", "-web-1 (old) is running."] {
        rollout.wait_for(words);
    }
    host.exits(0, "docker compose exec -T web test -e /data/kept");
    assert_eq!(
        host.exits(0, "docker inspect -f '{{len .NetworkSettings.Networks}}' $(docker compose ps -q)"),
        "2\n"
    );
    assert_eq!(host.exits(0, "villein compose rollout"), "web: up to date\n");
    host.awaits("villein status");
}

#[test]
fn rollback_that_is_killed_loses_no_anonymous_volume() {
    let Some((images, host)) = host(53) else { return };
    let web = json!({"command": ["sh", "-c", "test ${V} = 1 && exec server"], "volumes": ["/data"]});
    write_project(&host, &images, json!({"services": {"web": web}}));
    host.set("V=1");
    host.exits(0, "docker compose up -d && docker compose exec -T web touch /data/kept");

    for step in ["web: removing", "web: restoring"] {
        host.awaits("villein services web");
        let mut command = host.command("V=2 exec villein compose rollout -grace=0s -recreate");
        command.process_group(0);
        let mut rollout = Agent::spawn(command, "rollout");
        rollout.wait_for(step);
        signal_group(&rollout, Signal::SIGKILL);
        rollout.wait();

        // A command of the killed rollout may still run, and holds its lock.
        host.exits(0, "flock . docker compose up -d && docker compose exec -T web test -e /data/kept");
    }
}

/// Only the containerd image store deletes the old image in a build. With the classic one, this tests the tag.
#[test]
fn failed_build_in_place_restores_the_old_image_and_a_later_rollout_removes_its_tag() {
    let Some((mut images, host)) = host(52) else { return };
    let image = format!("{}:built", images.name);
    let web = json!({"image": image, "build": ".", "volumes": ["/data"]});
    write_project(&host, &images, json!({"services": {"web": web}}));
    let base = images.plain().to_owned();
    let release = |line: &str| host.write("srv/shop/Dockerfile", &format!("FROM {base}\n{line}\n"));
    let tags =
        || host.exits(0, &format!("docker image ls -q 'villein-rollback:{}.*'", host.name)).lines().count();
    images.adopt([image]);

    release("ENV RELEASE=1");
    host.set("V=1");
    host.exits(0, "docker compose up -d --build && docker compose exec -T web touch /data/kept");
    host.awaits("villein services web");

    release(r#"CMD ["test", "1", "=", "2"]"#);
    host.exits(1, "villein compose rollout -grace=0s -recreate -build");
    host.exits(0, "docker compose exec -T web sh -c 'test $RELEASE = 1 -a -e /data/kept'");
    assert_eq!(tags(), 1, "the restored container still needs its image");

    release("ENV RELEASE=3");
    host.exits(0, "villein compose rollout -grace=0s -recreate -build");
    host.exits(0, "docker compose exec -T web sh -c 'test $RELEASE = 3 -a -e /data/kept'");
    assert_eq!(tags(), 0);
}

/// Starts a rollout in a process group of its own, as a terminal does, and waits for these words.
fn rollout_in_terminal(host: &Host, flags: &str, words: &str) -> Agent {
    let mut command =
        host.command(&format!("exec env {DEFAULT_SIGNALS} villein compose rollout -recreate {flags}"));
    command.process_group(0);
    let rollout = Agent::spawn(command, "rollout");
    rollout.wait_for(words);
    rollout
}

fn signal_group(rollout: &Agent, signal: Signal) {
    killpg(Pid::from_raw(rollout.child.id().cast_signed()), signal).expect("it is our child");
}

#[test]
fn interrupted_rollout_finishes_its_service_unless_ctrl_c_is_repeated() {
    let Some((images, host)) = host(46) else { return };
    let slow_to_stop = json!(["sh", "-c", "trap 'sleep 1; exit' TERM; server & wait"]);
    let services = json!({"web": {"command": slow_to_stop, "volumes": ["/data"]}, "worker": {}});
    write_project(&host, &images, json!({"services": services}));
    host.set("V=1");
    host.exits(0, "docker compose up -d");
    host.awaits("villein services web");
    let versions =
        || host.exits(0, "for name in web worker; do docker compose exec -T $name sh -c 'echo $V'; done");

    for (version, signal, status) in [(2, Signal::SIGHUP, 129), (3, Signal::SIGINT, 130)] {
        host.set(&format!("V={version}"));
        let mut rollout = rollout_in_terminal(&host, "-grace=0s", "web: stopping");
        signal_group(&rollout, signal);
        assert_eq!(rollout.wait().code(), Some(status), "{}", rollout.output());
        rollout.wait_for("web: done\nworker: left as it was\nInterrupted.");
        assert_eq!(versions(), format!("{version}\n1\n"));
        host.exits(0, "villein services web");
    }

    // An SSH connection without a terminal only closes the output.
    host.set("V=4");
    host.exits(0, "villein compose rollout -recreate -grace=0s 2>&1 | sed -n '/web: stopping/q'");
    assert_eq!(versions(), "4\n1\n");

    host.set("V=5");
    let mut rollout = rollout_in_terminal(&host, "-grace=1h", "web: draining");
    signal_group(&rollout, Signal::SIGINT);
    rollout.wait_for("Finishing web first");
    signal_group(&rollout, Signal::SIGINT);
    assert_eq!(rollout.wait().code(), Some(130));
    rollout.wait_for(
        "web is unfinished, and it or its callers may be stopped or drained. Left as they were: worker.",
    );
}

#[test]
fn build_finds_outdated_workers_and_a_crash_shows_its_log() {
    let Some((mut images, host)) = host(47) else { return };
    let built = |name| json!({"image": format!("{}:{name}", host.name), "build": "."});
    write_project(&host, &images, json!({"services": {"web": built("web"), "worker": built("worker")}}));
    images.adopt(["web", "worker"].map(|name| format!("{}:{name}", host.name)));
    let base = images.plain();
    let release = |line: &str| host.write("srv/shop/Dockerfile", &format!("FROM {base}\n{line}"));
    release("ENV RELEASE=old");
    host.set("V=1");
    host.exits(0, "docker compose up -d");
    host.awaits("villein services web");

    release("ENV RELEASE=new");
    let printed = host.exits(0, "villein compose rollout --build -grace=0s");
    assert!(printed.contains("worker: skipped: it is outdated: pass -recreate"), "{printed}");

    release(r#"CMD ["sh", "-c", "echo DATABASE_URL is required >&2; exit 1"]"#);
    let printed = host.exits(1, "villein compose rollout --build -grace=0s");
    assert!(printed.contains(": DATABASE_URL is required\n"), "{printed}");
}
