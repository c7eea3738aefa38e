//! Containers, against a Docker in memory.

use std::collections::BTreeMap;

use crate::cx::effect::{Effect, ListPart};
use crate::features::instances::Input;
use crate::features::instances::tests::Host;
use crate::io::Action;
use crate::limits::DOCKER_LISTING;
use proptest::prelude::*;
use serde_json::{Value, json};
use villein_config::entry::check::Method;
use villein_config::entry::service::Source;

const ON: &str = r#"{"docker": true}"#;

struct Site {
    host: Host,
    /// The results of inspections, by the ID of the container, which is also its name.
    containers: BTreeMap<String, Value>,
    image: Value,
    /// The image that has the name `shop`.
    named_image: Value,
    is_up: bool,
    ping_header: &'static str,
    is_stopped_by_user: bool,
    stream: Option<u64>,
    /// The past events with which a new stream begins if it asks for them, as steps of `run`.
    past: &'static str,
    answered: u64,
}

fn labels(text: &str) -> Value {
    text.split_whitespace()
        .filter_map(|label| label.split_once('='))
        .map(|(name, value)| (name.to_owned(), json!(value)))
        .collect()
}

/// A running container. Each port is `INNER=ADDRESS:PORT`.
fn running(name: &str, labelled: &str, ports: &str) -> Value {
    let port = |text: &str| {
        let (inner, (ip, port)) =
            text.split_once('=').and_then(|(inner, rest)| Some((inner, rest.rsplit_once(':')?)))?;
        let protocol = if inner.contains('/') { "" } else { "/tcp" };
        Some((format!("{inner}{protocol}"), json!([{"HostIp": ip, "HostPort": port}])))
    };
    json!({
        "Name": format!("/{name}"), "Image": "sha256:1", "Config": {"Labels": labels(labelled), "Env": null},
        "State": {"Status": "running", "ExitCode": 0, "StartedAt": "1"},
        "NetworkSettings": {"Ports": ports.split(' ').filter_map(port).collect::<Value>()},
    })
}

impl Site {
    fn new(json: &str, containers: impl IntoIterator<Item = Value>, image: &str) -> Site {
        let named = |one: Value| (one["Name"].as_str().unwrap()[1..].to_owned(), one);
        let (containers, image) =
            (containers.into_iter().map(named).collect(), json!({"Config": {"Labels": labels(image)}}));
        let mut site = Site {
            host: Host::start(json, "1", None),
            containers,
            image,
            named_image: Value::Null,
            is_up: true,
            ping_header: "",
            is_stopped_by_user: false,
            stream: None,
            past: "",
            answered: 0,
        };
        site.serve();
        site
    }

    fn web() -> Site {
        Site::new(ON, [running("a", "villein.service=web", "80=0.0.0.0:9000")], "")
    }

    fn restart_agent(&mut self, boot: &str) {
        (self.host, self.answered, self.stream) = (Host::start(ON, boot, self.host.file.clone()), 0, None);
        assert_eq!(self.host.discovered, None, "Docker has not been asked yet");
        self.serve();
    }

    /// Answers all requests.
    fn serve(&mut self) {
        loop {
            let open = self.host.test.out.actions().find_map(|action| match action {
                Action::UnixRequest { id, request, .. } if id > self.answered => {
                    Some((id, request.split(' ').nth(1)?.to_owned()))
                }
                _ => None,
            });
            let Some((id, path)) = open else { return };
            self.answered = id;
            let summary = |(id, one): (&String, &Value)| json!({"Id": id, "Names": [one["Name"]], "ImageID": "sha256:1", "State": one["State"]["Status"]});
            let body = match path.trim_start_matches("/v1.45").split(['/', '?']).collect::<Vec<_>>()[1..] {
                _ if !self.is_up => {
                    self.host.give(Input::DockerEnd(id, Some("connection refused")));
                    continue;
                }
                ["_ping"] => {
                    let response =
                        format!("HTTP/1.0 200 OK\r\nApi-Version: 1.45\r\n{}\r\nOK", self.ping_header);
                    self.host.give(Input::DockerData(id, response.as_bytes()));
                    self.host.give(Input::DockerEnd(id, None));
                    continue;
                }
                ["v4.0.0", "libpod", ..] => {
                    Some(json!({"State": {"StoppedByUser": self.is_stopped_by_user}}))
                }
                ["events", query] => {
                    self.stream = Some(id);
                    self.host.give(Input::DockerData(id, b"HTTP/1.0 200 OK\r\n\r\n"));
                    for step in self.past.split_whitespace().filter(|_| query.ends_with("&since=1")) {
                        self.send_event(id, step, 1);
                    }
                    continue;
                }
                ["containers", "json", _] => Some(self.containers.iter().map(summary).collect()),
                ["containers", name, "json"] => self.containers.get(name).cloned(),
                ["images", "shop", "json", _] => {
                    Some(self.named_image.clone()).filter(|image| !image.is_null())
                }
                _ => Some(self.image.clone()).filter(|image| !image.is_null()),
            };
            let response = body.map_or("HTTP/1.0 404 Not Found\r\n\r\n".to_owned(), |body| {
                format!("HTTP/1.0 200 OK\r\n\r\n{body}")
            });
            for piece in response.as_bytes().chunks(100) {
                self.host.give(Input::DockerData(id, piece));
            }
            self.host.give(Input::DockerEnd(id, None));
        }
    }

    fn send_event(&mut self, stream: u64, step: &str, time: i64) {
        let (action, value) = step.split_once(':').unwrap_or((step, ""));
        let actor = json!({"ID": "a", "Attributes": {"signal": value, "exitCode": value}});
        let event = json!({"Action": action, "Actor": actor, "time": time, "timeNano": time * 1_000_000_000 + 500_000_000});
        self.host.give(Input::DockerData(stream, format!("{event}\n").as_bytes()));
    }

    fn pass(&mut self, seconds: u64) {
        self.host.pass(seconds);
        self.serve();
    }

    /// Applies steps to the container `a`: events, `kill:SIGNAL`, `exit:STATUS`, and `down` and `up` for the daemon.
    fn run(&mut self, steps: &str) -> String {
        for step in steps.split_whitespace() {
            let (action, value) = step.split_once(':').unwrap_or((step, ""));
            let mut removed = Value::Null;
            let container = self.containers.get_mut("a").unwrap_or(&mut removed);
            match action {
                "exit" => {
                    container["State"]["Status"] = json!("exited");
                    container["State"]["ExitCode"] = json!(value.parse::<u8>().unwrap());
                    container["NetworkSettings"] = Value::Null;
                }
                "start" => {
                    *container = running("a", "villein.service=web", "80=0.0.0.0:9001");
                    container["State"]["StartedAt"] = json!("2");
                }
                "health" => container["State"]["Health"] = json!({"Status": value}),
                "pause" => container["State"]["Status"] = json!("paused"),
                "stopping" => container["State"]["Status"] = json!("stopping"),
                "by-user" => self.is_stopped_by_user = true,
                "auto-remove" => container["HostConfig"] = json!({"AutoRemove": true}),
                "restarts" => container["RestartCount"] = json!(value.parse::<u8>().unwrap()),
                "destroy" | "remove" => drop(self.containers.remove("a")),
                "down" | "up" => self.is_up = action == "up",
                "agent" => self.restart_agent(value),
                "wait" => self.pass(value.parse().unwrap()),
                _ => {}
            }
            if let Some(id) = self.stream.take_if(|_| !self.is_up) {
                self.host.give(Input::DockerEnd(id, None));
            }
            if let Some(id) = self.stream.filter(|_| !["agent", "wait", "stopping"].contains(&action)) {
                self.send_event(id, step, self.host.test.clock.unix_seconds);
            }
            self.pass(u64::from(action == "up"));
        }
        self.shown()
    }

    fn has_retired(&self) -> bool {
        let markers = self.host.test.effects.iter().rev().find_map(|effect| {
            if let Effect::Announce(ListPart::Retired(all)) = effect { Some(all.len()) } else { None }
        });
        markers == Some(1)
    }

    fn shown(&self) -> String {
        let admitted = self.host.discovered.iter().flatten().map(|rule| {
            let Source::Container { state, .. } = &rule.source else { return "registered".to_owned() };
            let address = rule.endpoint.address.map_or_default(|ip| format!("{ip}:"));
            let tags = rule
                .endpoint
                .service
                .tags
                .iter()
                .flat_map(|(name, value)| [format!(" {name}="), value.to_string()]);
            format!(
                "{} {address}{} {state:?}{}",
                rule.checks[0].name,
                rule.endpoint.service.port,
                tags.collect::<String>()
            )
        });
        let rejected =
            self.host.feature.report().rejected.iter().map(|one| format!("{}: {}", one.subject, one.why));
        admitted.chain(rejected).collect::<Vec<_>>().join("; ")
    }
}

#[test]
fn a_stopped_container_is_gone_and_a_crashed_one_stays() {
    let (running, crashed) =
        ("web:a 9000 Running", r#"web:a 9000 Unhealthy("the container exited with status 3")"#);
    let lost = r#"web:a 9000 Unhealthy("the container exited with status 0 while Docker was away")"#;
    let killed = r#"web:a 9000 Unhealthy("the container exited with status 137")"#;
    for (steps, expected) in [
        ("", running),
        ("kill:15", ""),
        ("kill:1", running),
        ("kill:15 kill:9 exit:137 stop", ""),
        ("kill:9 exit:137 stop", ""),
        ("kill:15 exit:3 stop start", "web:a 9001 Running"),
        ("kill:15 wait:299", ""),
        ("kill:15 wait:300", running),
        ("kill:15 agent:1", ""),
        ("kill:9", r#"web:a 9000 Unhealthy("the container was killed")"#),
        ("kill:9 exit:137 agent:1", killed),
        ("exit:0", ""),
        ("exit:3", crashed),
        ("exit:3 agent:1 down up", crashed),
        ("exit:3 agent:2", ""),
        ("exit:3 start", "web:a 9001 Running"),
        ("exit:3 destroy", ""),
        ("pause", r#"web:a 9000 Unhealthy("the container is paused")"#),
        ("health:starting", "web:a 9000 Starting"),
        ("health:unhealthy", r#"web:a 9000 Unhealthy("its HEALTHCHECK fails")"#),
        ("health:unhealthy health:healthy", running),
        ("down destroy wait:600", running),
        ("down agent:1", running),
        ("down agent:2", ""),
        ("down destroy up", ""),
        ("down exit:0 up", lost),
        ("down agent:1 exit:0 up agent:1", lost),
        ("kill:15 down exit:0 up", lost),
        ("kill:15 exit:0 down up", ""),
        ("down up exit:0", ""),
        ("kill:15 down exit:0 start up", "web:a 9001 Running"),
    ] {
        assert_eq!(Site::web().run(steps), expected, "{steps}");
    }
}

#[test]
fn agent_in_a_container_withdraws_the_others_only_if_docker_stops() {
    for (is_up, expected) in
        [(true, "web:a 9000 Running"), (false, r#"web:a 9000 Unhealthy("Docker has stopped")"#)]
    {
        let mut site = Site { is_up, ..Site::web() };
        site.host.give(Input::ContainerStops);
        assert!(site.host.feature.report().docker.delays_exit());
        site.serve();
        assert_eq!(site.run("wait:1"), expected);
        assert!(!site.host.feature.report().docker.delays_exit());
        assert_eq!(site.run("up agent:1"), "web:a 9000 Running");
    }
}

#[test]
fn past_events_reveal_a_stop_and_change_nothing_else() {
    let (running, crashed) =
        ("web:a 9000 Running", r#"web:a 9000 Unhealthy("the container exited with status 3")"#);
    for (past, before, after, expected) in [
        ("start kill:15", "", "", ""),
        ("kill:3", "", "", ""),
        ("kill:3 kill:1", "", "", ""),
        ("kill:1", "", "", running),
        ("kill:15", "", "wait:300", running),
        ("kill:15", "", "exit:0 start", "web:a 9001 Running"),
        ("kill:15 die stop start", "", "", running),
        ("kill:15 die stop start die:3", "exit:3", "", crashed),
    ] {
        for gap in ["down", "down agent:1"] {
            let mut site = Site::web();
            site.containers.get_mut("a").unwrap()["Config"]["StopSignal"] = json!("SIGQUIT");
            site.run(&format!("{before} {gap} wait:2"));
            site.past = past;
            assert_eq!(site.run(&format!("up {after}")), expected, "{past}, {gap}");
        }
    }
}

/// The replay may arrive in pieces, so that the start is still on its way.
#[test]
fn past_signal_stops_only_a_run_that_began_before_it() {
    for (started_at, expected) in [
        ("1970-01-01T00:00:01Z", ""),
        ("1970-01-01T00:00:01.49Z", ""),
        ("1970-01-01T00:00:01.5Z", ""),
        ("1970-01-01T00:00:01.500000001Z", "web:a 9000 Running"),
        ("1970-01-01T00:00:02Z", "web:a 9000 Running"),
    ] {
        let mut site = Site::web();
        site.containers.get_mut("a").unwrap()["State"]["StartedAt"] = json!(started_at);
        site.run("down wait:2");
        site.past = "kill:15";
        assert_eq!(site.run("up"), expected, "{started_at}");
    }
}

/// A daemon that shuts down stops its containers, and no longer answers inspections.
#[test]
fn signal_before_a_gap_does_not_stop_the_next_run() {
    let mut site = Site::web();
    site.is_up = false;
    site.send_event(site.stream.unwrap(), "kill:15", 0);
    assert_eq!(site.run("down exit:0 start up"), "web:a 9001 Running");
}

#[test]
fn new_events_count_after_the_clock_is_set_back() {
    let mut site = Site::web();
    site.run("down wait:100 up");
    site.host.test.clock.unix_seconds = 50;
    site.send_event(site.stream.unwrap(), "kill:15", 50);
    assert_eq!(site.shown(), "");
}

#[test]
fn container_list_repairs_lost_events() {
    let mut site = Site::web();
    site.containers = [("b".to_owned(), running("b", "villein.service=web", "80=0.0.0.0:9002"))].into();
    site.pass(DOCKER_LISTING.as_secs());
    assert_eq!(site.shown(), "web:b 9002 Running");
}

#[test]
fn an_agent_without_a_state_file_waits_a_moment_for_docker() {
    let mut site = Site::web();
    (site.is_up, site.host.file) = (false, None);
    site.restart_agent("1");
    site.pass(4);
    assert_eq!(site.host.discovered, None);
    site.pass(1);
    assert_eq!(site.host.discovered, Some(Vec::new()));
    assert!(site.host.feature.report().docker.failures().next().is_some());
    assert_eq!(site.run("up"), "web:a 9000 Running");
    assert!(site.host.feature.report().docker.failures().next().is_none());
}

#[test]
fn labels_declare_instances_or_report_errors() {
    let (one, two) = ("80=0.0.0.0:9000", "80=0.0.0.0:9000 443=0.0.0.0:9443");
    let traefik = "traefik.enable=true traefik.http.services.x.loadbalancer.server.port";
    for (labelled, ports, expected) in [
        ("other=1", one, ""),
        ("villein.service=web villein.tag.version=1.4", one, "web:a 9000 Running version=1.4"),
        ("villein.service=web villein.port=443", two, "web:a 9443 Running"),
        ("villein.service=web villein.ignore=true", one, ""),
        ("villein.service=dns villein.port=53/udp", "53/udp=0.0.0.0:9053", "dns:a 9053 Running"),
        ("villein.service=web", "80=10.0.0.1:9000", "web:a 9000 Running"),
        ("villein.service=web", "80=10.9.9.9:9000", "web:a 10.9.9.9:9000 Running"),
        (
            "villein.service=web",
            "80=127.0.0.1:9000",
            "container a: port 80/tcp is published only on 127.0.0.1",
        ),
        ("villein.service=web", two, "container a: it publishes the ports 80, 443: choose one"),
        ("villein.service=web", "", "container a: it publishes no TCP port"),
        ("villein.service=web villein.port=81", one, "container a: port 81/tcp is not published"),
        ("villein.port=80", one, "container a: the label villein.service is missing"),
        (
            "villein.servce=web",
            one,
            "container a: the label villein.servce is unknown; did you mean villein.service?",
        ),
        ("villein.service=web villein.check=reboot", one, "container a: villein.check must be an HTTP path"),
        (
            "villein.service=web villein.check.failures=x",
            one,
            "container a: the label villein.check.failures must be",
        ),
        ("SERVICE_NAME=web SERVICE_TAGS=blue,v=2", one, "web:a 9000 Running blue= v=2"),
        ("SERVICE_NAME=web", two, "web-443:a-443 9443 Running; web-80:a-80 9000 Running"),
        ("SERVICE_443_NAME=tls", two, "tls:a 9443 Running"),
        ("SERVICE_NAME=web SERVICE_IGNORE=1", one, ""),
        (
            "SERVICE_NAME=web SERVICE_CHECK_SCRIPT=x",
            one,
            "container a: SERVICE_CHECK_SCRIPT would run a command",
        ),
        ("SERVICE_NAME=my_app", one, "my-app:a 9000"),
        ("SERVICE_NAME=worker", "", ""),
        ("villein.service=my_app", one, "my_app:a 9000"),
        ("villein.service=my/app", one, "container a: the service name \"my/app\" is not"),
        ("villein.service=web villein.port=9000", one, "container a: 9000 is a port of the host"),
        ("traefik.enable=true", "", ""),
        (
            "traefik.enable=true traefik.udp.services.x.loadbalancer.server.port=53",
            "53/udp=0.0.0.0:9053",
            "a 9053",
        ),
        ("traefik.enable=true SERVICE_NAME=My/App", one, "a 9000 Running traefik.enable=true"),
        (
            "traefik.enable=true SERVICE_NAME=x",
            two,
            "x-443:a-443 9443 Running traefik.enable=false; x-80:a-80 9000 Running traefik.enable=true",
        ),
        ("traefik.enable=true traefik.udp.routers.r.entrypoints=e", "53/udp=0.0.0.0:9053", "a 9053"),
        ("villein.service=web com.docker.compose.oneoff=True", one, ""),
        (
            "villein.service=web villein.port=80 villein.services.tls.port=443 villein.services.tls.tag.k=v",
            two,
            "web:a 9000 Running; tls:a-tls 9443 Running k=v",
        ),
        ("villein.services.tls.check=/", two, "container a: the label villein.services.tls.port is missing"),
        ("traefik.enable=false", one, ""),
        ("traefik.enable=true", two, "a 9000 Running traefik.enable=true"),
        (
            "traefik.enable=true com.docker.compose.service=web com.docker.compose.project=my_shop",
            one,
            "web-my-shop:a 9000",
        ),
        (&format!("{traefik}=443"), two, &format!("a 9443 Running {traefik}=9443")),
    ] {
        let shown = Site::new(ON, [running("a", labelled, ports)], "").shown();
        assert!(
            shown.starts_with(expected) && shown.is_empty() == expected.is_empty(),
            "{labelled}: {shown}"
        );
    }
}

#[test]
fn grpc_labels_mean_the_same_as_a_registration() {
    let method_of = |labelled: &str| {
        let site = Site::new(ON, [running("a", labelled, "80=0.0.0.0:9000")], "");
        let rule = site.host.discovered.iter().flatten().next();
        let check = &rule.unwrap_or_else(|| panic!("{labelled}: {}", site.shown())).checks[0];
        (check.method.clone(), check.options.tls_skip_verify)
    };

    let registrator = "SERVICE_NAME=web SERVICE_CHECK_GRPC=true";
    let methods = [
        ("villein.check=grpc", registrator.to_owned()),
        ("villein.check=grpcs", format!("{registrator} SERVICE_CHECK_GRPC_USE_TLS=true")),
        (
            "villein.check=grpcs villein.check.tls_skip_verify=true",
            format!("{registrator} SERVICE_CHECK_GRPC_USE_TLS=true SERVICE_CHECK_TLS_SKIP_VERIFY=true"),
        ),
        ("villein.check=grpc:///shop.Cart", "SERVICE_NAME=web villein.check=grpc:///shop.Cart".to_owned()),
    ]
    .map(|(ours, theirs)| {
        let method = method_of(&format!("villein.service=web {ours}"));
        assert!(matches!(method, (Method::Grpc(_), _)), "{ours}: {method:?}");
        assert_eq!(method, method_of(&theirs), "{theirs}");
        method
    });
    assert!(methods.windows(2).all(|pair| pair[0] != pair[1]), "{methods:?}");
}

#[test]
fn image_labels_count_only_when_enabled() {
    let image = "villein.service=bank villein.tag.weight=9";
    let shown = |json, labelled| Site::new(json, [running("a", labelled, "80=0.0.0.0:9000")], image).shown();
    assert_eq!(shown(ON, image), "");
    assert_eq!(shown(ON, "villein.service=bank villein.inherit=true"), "bank:a 9000 Running");
    let pushy = "villein.service=bank villein.inherit=true";
    assert_eq!(Site::new(ON, [running("a", pushy, "80=0.0.0.0:9000")], pushy).shown(), "");
    assert_eq!(shown(ON, "villein.service=web villein.tag.weight=9"), "web:a 9000 Running");
    assert_eq!(
        shown(r#"{"docker": true, "docker_image_labels": true}"#, image),
        "bank:a 9000 Running weight=9"
    );

    let mut container = running("a", "", "80=0.0.0.0:9000");
    container["Config"]["Env"] = json!(["SERVICE_NAME=bank"]);
    let mut site = Site::new(ON, [container], "");
    assert_eq!(site.shown(), "bank:a 9000 Running");
    (site.image["Config"], site.host.file) = (json!({"Env": ["SERVICE_NAME=bank"]}), None);
    assert_eq!(site.run("agent:1"), "");
}

#[test]
fn image_labels_are_remembered_after_the_image_is_removed() {
    let mut site = Site::web();
    site.image = Value::Null;
    assert_eq!(site.run("agent:1"), "web:a 9000 Running");
    site.host.give(Input::HostShutsDown);
    assert_eq!(site.run("agent:2"), "web:a 9000 Running");
    site.host.file = None;
    assert!(site.run("agent:2").starts_with("container a: its image was removed"));
}

#[test]
fn image_with_the_same_name_and_manifest_stands_in_for_a_removed_one() {
    // The inherited label names a port that is not published, so it shows whether the image's labels are known.
    let mut container = running("a", "villein.service=web villein.port=81", "80=0.0.0.0:9000");
    container["Config"]["Image"] = json!("shop");
    container["ImageManifestDescriptor"] = json!({"digest": "sha256:a"});

    for (digest, expected) in
        [("sha256:a", "web:a 9000 Running"), ("sha256:b", "container a: its image was removed")]
    {
        let mut site = Site::new(ON, [container.clone()], "");
        site.named_image =
            json!({"Descriptor": {"digest": digest}, "Config": {"Labels": labels("villein.port=81")}});
        site.image = Value::Null;
        site.host.file = None;

        let shown = site.run("agent:1");
        assert!(shown.starts_with(expected), "{digest}: {shown}");
    }
}

#[test]
fn container_that_podman_removes_after_sigterm_has_been_stopped() {
    const PODMAN: &str = "Libpod-Api-Version: 5.8.6\r\n";
    for (version, status, is_retired) in [(PODMAN, 143, true), (PODMAN, 137, false), ("", 143, false)] {
        let mut site = Site { ping_header: version, ..Site::web() };
        site.run("auto-remove agent:1");

        // It is gone before the agent has read either event.
        let (stream, now) = (site.stream.expect("it is open"), site.host.test.clock.unix_seconds);
        site.containers.clear();
        site.send_event(stream, &format!("die:{status}"), now + 5);
        site.send_event(stream, "remove", now + 5);
        site.pass(1);
        assert_eq!(site.has_retired(), is_retired, "{version} {status}");
    }
}

#[test]
fn any_stop_signal_takes_a_container_out_of_service() {
    for (name, number) in [("SIGPWR", 30), ("quit", 3), ("SIGRTMIN+3", 37), ("RTMAX-1", 63), ("6", 6)] {
        let mut container = running("a", "villein.service=web", "80=0.0.0.0:9000");
        container["Config"]["StopSignal"] = json!(name);
        assert_eq!(Site::new(ON, [container], "").run(&format!("kill:{number}")), "", "{name}");
    }
}

#[test]
fn invalid_container_does_not_affect_others() {
    let web = |name: &str, port: u16| running(name, "villein.service=web", &format!("80=0.0.0.0:{port}"));
    let mut odd = web("c", 3);
    odd["Config"] = json!(7);
    let json = r#"{"docker": true, "services": [{"name": "db", "id": "b", "port": 1}]}"#;
    let mut site = Site::new(json, [web("a", 1), web("b", 2), odd, web("d", 4)], "");
    site.pass(5);
    let shown = site.shown();
    assert!(shown.starts_with("web:a 1 Running; web:d 4 Running; container "), "{shown}");
    assert!(shown.contains("container b: the configured service b has the same ID"), "{shown}");
    assert!(shown.contains("container c: Docker cannot inspect it"), "{shown}");
    assert_eq!(site.host.feature.report().docker.failures().next(), None);
    assert_eq!(site.host.register("d", 9, |_| {}), Err(crate::cx::request::RegisterError::Conflict));
}

#[test]
fn a_crashed_container_yields_its_port() {
    let mut site = Site::web();
    site.run("exit:3");
    site.containers.insert("b".to_owned(), running("b", "villein.service=web", "80=0.0.0.0:9000"));
    assert_eq!(site.run("rename"), "web:b 9000 Running");
}

#[test]
fn podman_stop_is_no_crash() {
    for (version, steps, remains) in [
        ("Libpod-Api-Version: 5.4.2\r\n", "stopping wait:2", false),
        ("Libpod-Api-Version: 5.4.2\r\n", "by-user exit:1", false),
        ("Libpod-Api-Version: 5.4.2\r\n", "exit:137", true),
        ("Libpod-Api-Version: 5.4.2\r\n", "kill by-user exit:1", true),
        ("Libpod-Api-Version: 5.4.2\r\n", "kill by-user exit:143", false),
        ("Libpod-Api-Version: 5.4.2\r\n", "kill start by-user exit:1", false),
        ("Libpod-Api-Version: 4.3.1\r\n", "exit:137", false),
        ("Libpod-Api-Version: 4.3.1\r\n", "exit:1", true),
        ("Libpod-Api-Version: 4.3.1\r\n", "exit:1 remove", false),
    ] {
        let mut site = Site { ping_header: version, ..Site::web() };
        assert_eq!(!site.run(&format!("agent:1 {steps}")).is_empty(), remains, "{version} {steps}");
        let is_versioned = |action| matches!(action, Action::UnixRequest { request, .. } if request.starts_with("GET /v1.45/containers"));
        assert!(site.host.test.out.actions().any(is_versioned));
    }
}

#[test]
fn service_is_retired_only_if_its_container_has_ended_on_purpose() {
    for (steps, is_retired) in [
        ("kill:15", true),
        ("exit:0", true),
        ("exit:3", false),
        ("exit:3 destroy", true),
        ("kill:15 agent:1", true),
        ("kill:15 exit:0 wait:700", false),
        ("auto-remove exit:3 destroy", false),
        ("auto-remove kill:9 destroy", true),
    ] {
        let mut site = Site::web();
        site.run(steps);
        assert_eq!(site.has_retired(), is_retired, "{steps}");
    }
}

fn notes(site: &mut Site) -> String {
    let cx = site.host.test.cx();
    format!("{:?}", site.host.feature.report().docker.notes(&cx).collect::<Vec<_>>())
}

#[test]
fn crash_loop_is_reported_while_the_container_runs() {
    let mut site = Site::web();
    for (steps, is_reported) in [("restarts:1 restarts:2", false), ("restarts:3", true), ("wait:600", false)]
    {
        site.run(steps);
        assert_eq!(notes(&mut site).contains("CrashLoop"), is_reported, "{steps}");
    }
}

#[test]
fn labels_that_cannot_work_are_named() {
    let (private, open) = ("80=10.0.0.1:9000", "80=0.0.0.0:9000");
    for (labelled, ports, expected) in [
        ("villein.service=web", private, "[]"),
        ("villein.service=web", open, "Public(11.0.0.1:9000)"),
        ("villein.service=web villein.public=true", open, "[]"),
        ("traefik.enable=true", "", "Unpublished"),
        ("traefik.http.routers.r.rule=x", private, "has no effect without traefik.enable"),
        ("traefik.http.routers.r.rule=x traefik.enable=false", private, "[]"),
        ("caddy_0=a.test", private, "caddy-docker-proxy"),
        (
            "traefik.enable=true traefik.http.services.s.loadBalancer.server.url=http://app:80",
            private,
            "loadBalancer.server.url",
        ),
        (
            "traefik.enable=true traefik.http.services.s.loadbalancer.server.url=http://app.example",
            private,
            "[]",
        ),
        (
            "traefik.enable=true traefik.http.routers.r.middlewares=auth@docker",
            private,
            "refers to auth@docker",
        ),
    ] {
        let mut site = Site::new(ON, [running("a", labelled, ports)], "");
        site.host.test.settings.aliases.addresses = vec![[11, 0, 0, 1].into()];
        assert!(notes(&mut site).contains(expected), "{labelled}: {}", notes(&mut site));
    }
}

#[test]
fn reference_to_another_container_stays_rewritten() {
    let definer =
        running("a", "traefik.enable=true traefik.http.middlewares.zip.compress=true", "80=0.0.0.0:1");
    let user = running(
        "b",
        "traefik.enable=true traefik.http.routers.r.middlewares=zip@docker,x@docker,y@file",
        "80=0.0.0.0:2",
    );
    let mut site = Site::new(ON, [definer, user], "");
    for steps in ["", "destroy", "agent:1"] {
        assert!(site.run(steps).ends_with("middlewares=zip,x@docker,y@file"), "{steps}");
    }
}

#[test]
fn each_routed_port_has_its_own_instance_and_routers() {
    let labelled = "T.enable=true H.middlewares.m.compress=true H.routers.x.service=x@docker H.services.x.P=80 H.routers.y.service=y \
                    H.services.y.P=81 H.services.z.P=82 T.tcp.routers.s.rule=r T.tcp.services.s.P=22";
    let long = |text: &str| {
        text.replace("H.", "T.http.").replace("T.", "traefik.").replace(".P=", ".loadbalancer.server.port=")
    };
    let site = Site::new(ON, [running("a", &long(labelled), "80=:1 81=:2 82=:3 22=:4")], "");
    let expected = [
        "a 1 Running T.enable=true H.middlewares.m.compress=true H.routers.x.service=x H.services.x.P=1 H.services.z.P=3",
        "a-22 4 Running T.enable=true T.tcp.routers.s.rule=r T.tcp.services.s.P=4",
        "a-81 2 Running T.enable=true H.middlewares.m.compress=true H.routers.y.service=y H.services.y.P=2",
        "a-82 3 Running T.enable=false",
    ];
    assert_eq!(site.shown(), long(&expected.join("; ")));
    assert!(site.host.discovered.iter().flatten().all(|rule| rule.drained_with().any(|one| one.id == "a")));
}

proptest! {
    #[test]
    fn split_loses_no_label_and_leaves_no_service_without_a_router(
        labelled in prop::collection::vec(
            "traefik[.](http|tcp)[.](routers[.][ab][.](rule=r|service=[abc])|services[.][ab][.]loadbalancer[.]server[.]port=8[012]|middlewares[.]a[.]x=y)",
            0..7,
        ),
    ) {
        let text = format!("traefik.enable=true {}", labelled.join(" "));
        let site = Site::new(ON, [running("a", &text, "80=:80 81=:81 82=:82")], "");
        for name in labelled.iter().filter_map(|label| label.split('=').next()) {
            prop_assert!(site.shown().contains(name));
        }
        for instance in site.shown().split("; ").filter(|_| text.contains("http.routers")) {
            prop_assert!(instance.contains("http.routers") || !instance.contains("http."), "{}", instance);
            prop_assert!(instance.contains("enable=false") || instance.contains("http.") || instance.contains("tcp."), "{}", instance);
        }
    }

    #[test]
    fn no_label_runs_a_command_or_checks_another_port(
        labelled in prop::collection::vec(
            "(villein\\.(service|port|check|check\\.every|tag\\.x|check\\.header\\.x)|SERVICE_(80_)?(NAME|CHECK_HTTP|TAGS)|traefik\\.enable)\
             =(web|80|true|/|http://|tcp://|none)[a-z0-9:/@]{0,4}",
            0..5,
        ),
    ) {
        use villein_config::entry::check::Method;
        let site = Site::new(ON, [running("a", &labelled.join(" "), "80=0.0.0.0:9000")], "");
        for rule in site.host.discovered.iter().flatten() {
            let is_own = match &rule.checks[0].method {
                Method::Http(url, _) | Method::Tcp(url) => url.host.is_empty() && url.port == 9000,
                method => matches!(method, Method::Accepts(9000) | Method::Nothing),
            };
            prop_assert!(is_own && rule.checks[0].address.is_none() && rule.endpoint.service.port == 9000, "{:?}", rule);
        }
    }

    #[test]
    fn instances_converge_after_any_event_sequence(
        steps in prop::collection::vec("kill:(1|9|15)|exit:(0|3|137)|stop|start|pause|down|up|agent:(1|2)|wait:9", 0..9),
        garbage in any::<Vec<u8>>(),
    ) {
        let mut site = Site::web();
        site.run(&steps.join(" "));
        if let Some(id) = site.stream {
            site.host.give(Input::DockerData(id, &[&garbage[..], b"\n"].concat()));
        }
        prop_assert_eq!(site.run("up start"), "web:a 9001 Running");
    }
}
