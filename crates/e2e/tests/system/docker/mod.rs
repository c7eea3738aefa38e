//! Containers of a real Docker announce themselves, and a real HAProxy on another host follows them.

mod agent_image;
mod compose;
mod consul_check;
pub(crate) mod haproxy;
pub(crate) mod images;
mod loaded_file;
mod podman;
pub(crate) mod relay;
mod site;

use self::haproxy::{Client, balances};
use self::images::can_run;
use self::site::Site;
use crate::harness::booted::docker;
use crate::harness::{available, exists};
use crate::support::host::villein;
use crate::support::{Runtime, Spawned, run, wait_until};
use serde_json::json;
use std::process::{Command, Stdio};

const WEB: &str = "-l villein.service=web -l villein.check=/health IMAGE";

const REPLACE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../dist/examples/docker/replace");

/// A site whose HAProxy serves these containers to a client.
fn balanced(number: u8, runtime: Runtime, names: &[&str]) -> Option<(Site, Client)> {
    if !can_run() || !available("`haproxy` (Debian's package `haproxy`)", exists("haproxy")) {
        return None;
    }
    let site = Site::new(number, runtime, |dir| haproxy::config(number, dir));
    for name in names {
        site.run(name, WEB);
    }
    balances(&site, names);
    let client = Client::start(number);
    client.loses_nothing(names);
    Some((site, client))
}

#[test]
fn haproxy_follows_scaled_restarted_and_killed_containers() {
    let Some((site, client)) = balanced(1, Runtime::Smol, &["a"]) else { return };
    site.run("b", &format!("-e SLOW=1 {WEB}"));
    site.run("c", WEB);
    client.loses_nothing(&["a", "b", "c"]);

    // It is out as soon as its stop begins, while it still runs.
    let mut restart =
        Spawned::of(Command::new("docker").args(["restart", &site.id("b")]).stdout(Stdio::null()));
    site.sees("a=well c=well");
    balances(&site, &["a", "c"]);
    client.loses_nothing(&["a", "c"]);
    site.docker("kill -s USR1", "b");
    assert!(restart.0.wait().is_ok_and(|status| status.success()));
    balances(&site, &["a", "b", "c"]);
    client.loses_nothing(&["a", "b", "c"]);

    // Nothing can save the requests that reach a container while it is killed.
    site.docker("kill", "c");
    site.sees("a=well b=well c=ill");
    balances(&site, &["a", "b"]);
    client.served_by(&["a", "b"]);
    site.docker("start", "c");
    balances(&site, &["a", "b", "c"]);
    client.loses_nothing(&["a", "b", "c"]);
}

#[test]
fn instances_survive_agent_and_docker_restarts() {
    let Some((mut site, client)) = balanced(2, Runtime::Glommio.or_smol(), &["a", "b"]) else { return };
    let heard = || site.lb.dir.read("changes");
    wait_until("the handler has heard of both", || heard().matches("well").count() == 2, heard);
    let before = ["reloads", "changes"].map(|file| site.lb.dir.read(file));
    let is_connected = |site: &Site| {
        let info = || villein(&site.host, "info").stdout;
        wait_until("Docker answers", || info().contains("docker = connected"), info);
        site.sees("a=well b=well");
    };

    site.host.restart("TERM");
    is_connected(&site);
    site.relay.close();
    site.reports(&["Docker", "not answering"]);
    site.host.restart("KILL");
    site.reports(&["Docker", "not answering"]);
    site.host.sees(&format!("{}=well {}=well", site.id("a"), site.id("b")));
    site.relay.open();
    is_connected(&site);
    client.loses_nothing(&["a", "b"]);

    // No event announces this one. All effects of the outages precede it.
    site.relay.close();
    site.run("c", WEB);
    site.relay.open();
    balances(&site, &["a", "b", "c"]);
    client.loses_nothing(&["a", "b", "c"]);
    let since = |file: &str, before: &str| site.lb.dir.read(file).split_off(before.len());
    assert_eq!(since("reloads", &before[0]).lines().count(), 1, "{}", site.lb.dir.read("reloads"));
    let (heard, new) = (|| since("changes", &before[1]), site.address("c").replace(':', "\tweb\t"));
    wait_until("the handler has heard of the new one", || heard().contains(&format!("{new}\twell")), heard);
    assert!(heard().lines().all(|line| line.contains(&new)), "{}", heard());

    // The next agent rightly repeats an update that is interrupted before its reload is confirmed.
    site.lb.agent.wait_for(&format!("changed: web:{}", site.id("c")));

    // The load balancer's own agent writes no file from a list that is not complete yet.
    site.lb.restart("TERM");
    site.sees("a=well b=well c=well");
    assert_eq!(villein(&site.host, &format!("drain -instance={}", site.id("a"))).status, Some(0));
    client.loses_nothing(&["b", "c"]);
    let reloads = site.lb.dir.read("reloads").split_off(before[0].len());
    assert_eq!(reloads.lines().count(), 2, "{reloads}");
}

#[test]
fn rolling_replacement_loses_no_request() {
    let Some((site, client)) = balanced(3, Runtime::Smol, &["a", "b"]) else { return };
    let replace = |old: &str, new: &str, args: &str, timeout: &str| {
        let mut command = site.script(REPLACE);
        command.args([site.id(old), site.id(new)]).args(site.arguments(new, args));
        run(command.env("GRACE", "1").env("TIMEOUT", timeout))
    };
    let broken = replace("a", "broken", &format!("-e UNHEALTHY=1 {WEB}"), "1s");
    assert!(broken.status == Some(1) && broken.stderr.contains("is unchanged"), "{broken:?}");
    site.sees("a=well b=well");
    for (old, new) in [("a", "c"), ("b", "d")] {
        let replaced = replace(old, new, WEB, "3m");
        assert_eq!(replaced.status, Some(0), "{replaced:?}");
        assert_ne!(docker(&["container", "inspect", &site.id(old)]).status, Some(0), "{old} is still there");
    }
    site.sees("c=well d=well");
    client.loses_nothing(&["c", "d"]);
}

#[test]
fn health_combines_port_healthcheck_and_state() {
    if !can_run() {
        return;
    }
    let site = Site::new(4, Runtime::Smol, |_| json!({}));
    let web = "-l villein.service=web -l villein.check.every=1s -l villein.check.failures=1";
    site.run("deaf", &format!("{web} IMAGE sleep 1000"));
    let health =
        "--health-cmd=test\t-e\t/www/health --health-interval=1s --health-retries=1 --health-start-period=1h";
    site.run("own", &format!("{web} {health} -e UNHEALTHY=1 IMAGE"));
    site.run("plain", &format!("{web} IMAGE"));
    site.sees("deaf=ill own=starting plain=well");
    site.reports(&["web:deaf", "nothing listens"]);

    // A signal that does not stop a container leaves it announced.
    site.docker("kill -s HUP", "own");
    site.sees("deaf=ill own=well plain=well");
    site.docker("kill -s HUP", "own");
    site.docker("pause", "plain");
    site.reports(&["HEALTHCHECK", "paused"]);
    site.sees("deaf=ill own=ill plain=ill");
    site.docker("unpause", "plain");
    site.docker("rm --force", "own");
    site.sees("deaf=ill plain=well");
}

#[test]
fn stopped_container_is_removed_and_crashed_one_stays() {
    if !can_run() {
        return;
    }
    let mut site = Site::new(5, Runtime::Smol, |_| json!({}));
    let quick = "-l villein.check.every=1s";
    for name in ["crashed", "stopped"] {
        site.run(name, &format!("{quick} {WEB}"));
    }
    site.sees("crashed=well stopped=well");
    site.docker("stop", "stopped");
    site.docker("kill -s USR2", "crashed");
    site.reports(&["web:crashed", "exited with status 3"]);

    // Until the agent has inspected a stopped container, the stop could be that of a daemon that shuts down.
    // A new container needs a further round of inspections, which shows that the previous round has ended.
    site.run("unseen", &format!("{quick} {WEB}"));
    site.sees("crashed=ill unseen=well");

    // Without Docker, the check decides. This stop looks like one by a daemon that shuts down, so it is a problem too.
    site.relay.close();
    site.docker("stop", "unseen");
    site.sees("crashed=ill unseen=ill");
    site.relay.open();
    site.reports(&["web:unseen", "while Docker was away"]);
    site.docker("rm", "unseen");
    site.sees("crashed=ill");
    site.host.restart("TERM");
    site.reports(&["web:crashed", "exited with status 3"]);
    site.docker("start", "stopped");
    site.sees("crashed=ill stopped=well");
    site.docker("rm", "crashed");
    site.sees("stopped=well");
}

#[test]
fn stop_that_begins_while_the_agent_is_disconnected_is_noticed() {
    if !can_run() {
        return;
    }
    let mut site = Site::new(17, Runtime::Smol, |_| json!({}));
    for name in ["one", "two", "restarted"] {
        site.run(name, &format!("-e SLOW=1 --stop-signal=WINCH {WEB}"));
    }
    site.docker("restart -t 0", "restarted");
    site.sees("one=well restarted=well two=well");
    site.relay.close();
    site.docker("kill -s TERM", "one");
    site.relay.open();
    site.sees("restarted=well two=well");

    // The next agent does not know the stop signal until it has inspected the container.
    site.relay.close();
    site.host.restart("TERM");
    site.docker("kill -s WINCH", "two");
    site.relay.open();
    site.sees("restarted=well");
}

#[test]
fn inherited_and_invalid_labels_are_ignored() {
    if !can_run() {
        return;
    }
    let mut site = Site::new(6, Runtime::Smol, |_| json!({}));
    let (image, trace) =
        (site.images.import("labelled", &["villein.service=web"]), site.host.dir.path("ran"));
    site.run("heir", &image);
    site.run("command", &format!("-l villein.service=web -l villein.check=touch\t{} IMAGE", trace.display()));
    site.run("typo", "-l villein.servce=web IMAGE");
    site.run("good", WEB);
    site.reports(&[
        "container heir",
        "labels of its image",
        "container command",
        "villein.check must be an HTTP path",
        "did you mean villein.service?",
    ]);
    site.sees("good=well");

    site.host.reload(&json!({"docker_image_labels": true}));
    site.sees("good=well heir=well");
    assert!(!trace.exists());
    site.host.reload(&json!({"docker": false}));
    site.sees("");
}
