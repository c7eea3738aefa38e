//! After a refusal or a failure, what was running is running.

use super::differential::{host, write_project};
use crate::support::Agent;
use serde_json::json;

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
