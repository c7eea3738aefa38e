//! Ten small projects run twice. One copy is rolled out, and must end up like the other, which gets `docker compose up -d`.

use super::host::Host;
use crate::consul::conda;
use crate::docker::images::{Images, can_run};
use serde_json::{Value, json};

/// What a user could notice of a container, apart from its number and its random ports.
const STATE: &str = r#"{{index .Config.Labels "com.docker.compose.service"}} {{.State.Status}} {{.Image}} {{.Config.Cmd}} {{.HostConfig.RestartPolicy.Name}} {{len .NetworkSettings.Networks}} {{len .HostConfig.VolumesFrom}} {{join .Config.Env " "}} {{range .Mounts}}{{.Destination}} {{end}}"#;

/// The options for Compose, the flags of the rollout, and the services. `V` changes from 1 to 2.
fn projects() -> [(&'static str, &'static str, Value); 10] {
    let mark = |name: &str| json!(["sh", "-c", format!("touch /marks/{name}-$$V")]);
    let marks = json!(["./${COMPOSE_PROJECT_NAME}:/marks"]);
    let healthy = json!({"test": ["CMD", "test", "-e", "/www/health"], "interval": "1s", "retries": 60});
    [
        ("", "", json!({"web": {"scale": "${V}"}})),
        ("-f compose.yaml -f prod.yaml", "", json!({"web": {}})),
        ("--env-file prod.env", "", json!({"web": {"env_file": "prod.env", "restart": "${RESTART:-no}"}})),
        (
            "--profile on",
            "-recreate",
            json!({"web": {}, "new": {"profiles": ["on${OFF}"]}, "off": {"profiles": ["off"], "env_file": "absent"}}),
        ),
        (
            "",
            "",
            json!({"job": {"command": mark("job"), "volumes": marks}, "web": {"depends_on": {"job": {"condition": "service_completed_successfully"}}}}),
        ),
        (
            "",
            "-recreate",
            json!({"db": {"healthcheck": healthy}, "web": {"depends_on": {"db": {"condition": "service_healthy", "restart": true}}}}),
        ),
        (
            "",
            "-shared-volumes",
            json!({"web": {"volumes": marks, "post_start": [{"command": mark("start")}], "pre_stop": [{"command": mark("$${FIRST}$${REST%?x}"), "environment": {"FIRST": "st", "REST": "op\nx"}}]}}),
        ),
        (
            "",
            "-recreate",
            json!({"web": {"container_name": "${COMPOSE_PROJECT_NAME}-only", "volumes": ["/data"]}, "worker": {"scale": 2}}),
        ),
        (
            "",
            "-recreate",
            json!({"data": {"volumes": ["/data"]}, "web": {"environment": {}, "volumes_from": ["data:ro"]}}),
        ),
        (
            "",
            "",
            json!({"web": {}, "side": {"network_mode": "service:vpn", "labels": {"villein.recreate": "true"}}, "vpn": {"environment": {}}}),
        ),
    ]
}

/// A host whose project is still to be written.
pub(super) fn host(number: u8) -> Option<(Images, Host)> {
    let compose = conda("docker-compose").filter(|_| can_run())?;
    let images = Images::new(number);
    let mut host = Host::new(number, &images, &compose);
    host.start_agent();
    Some((images, host))
}

/// Writes a project in which `web` is announced, and each service has the variable `V` unless it has an environment.
pub(super) fn write_project(host: &Host, images: &Images, mut project: Value) {
    let services = &mut project["services"];
    services["web"]["labels"] =
        json!({"villein.service": "web", "villein.check": "/health", "villein.check.every": "1s"});
    services["web"]["ports"] = json!([format!("{}::80", host.ip)]);
    for service in services.as_object_mut().expect("it is a map").values_mut() {
        if service["image"].is_null() {
            service["image"] = images.plain().into();
        }
        if service["environment"].is_null() {
            service["environment"] = json!({"V": "${V}"});
        }
    }
    host.write("srv/shop/compose.yaml", &project.to_string());
}

fn state(host: &Host, project: &str) -> Vec<String> {
    let ids = format!("$(docker ps -aq --filter=label=com.docker.compose.project={project})");
    // Compose 5 runs no `pre_stop` when it recreates a container.
    let text = host.exits(0, &format!("docker inspect -f '{STATE}' {ids} && ls {project} | sed /stop/d"));
    let sorted = |mut all: Vec<String>| {
        all.sort();
        all
    };
    sorted(text.lines().map(|line| sorted(line.split(' ').map(str::to_owned).collect()).join(" ")).collect())
}

#[test]
fn rollout_ends_where_compose_up_does() {
    compare(39, &projects()[..5]);
}

/// In one test, all projects would take longer than the rest of their phase.
#[test]
fn rollout_with_shared_resources_ends_where_compose_up_does() {
    compare(40, &projects()[5..]);
}

fn compare(number: u8, projects: &[(&str, &str, Value)]) {
    let Some((images, host)) = host(number) else { return };
    host.write("srv/shop/compose.override.yaml", "services: {web: {environment: {MODE: development}}}");
    host.write("srv/shop/prod.yaml", "services: {web: {environment: {MODE: production}, restart: always}}");
    host.write("srv/shop/prod.env", "RESTART=always\n");
    let (own, twin) = (&host.name, &format!("{}-twin", host.name));
    for (options, flags, services) in projects {
        write_project(&host, &images, json!({"services": services}));
        for name in [own, twin] {
            host.exits(0, &format!("mkdir {name} && V=1 OFF=x docker compose -p {name} {options} up -d"));
        }
        host.awaits("villein services web | grep -v starting");
        let (before, rollout) =
            (state(&host, own), format!("V=2 villein compose -p {own} {options} rollout -grace=0s {flags}"));
        host.exits(0, &format!("V=2 docker compose -p {twin} {options} up -d"));
        let printed = host.exits(0, &rollout);
        assert_eq!(state(&host, own), state(&host, twin), "{services}\n{printed}");
        let web = format!(
            "docker ps -ql -f label=com.docker.compose.project={own} -f label=com.docker.compose.service=web"
        );
        host.awaits(&format!("busybox wget -qO- http://$(docker port $({web}) 80)/health"));
        assert_ne!(state(&host, own), before, "{services}");
        assert_eq!(
            host.dir.path(&format!("srv/shop/{own}/stop-1")).exists(),
            services["web"]["pre_stop"].is_array()
        );
        let again = host.exits(0, &rollout);
        assert!(!again.contains("done") && !again.contains("outdated"), "{services}\n{again}");
        for name in [own, twin] {
            host.exits(
                0,
                &format!("rm -r {name} && cd / && docker compose -p {name} down --volumes --timeout=0"),
            );
        }
    }
}
