//! A file is rendered only for changes of what it reads. A manual edit shows that, because any render overwrites it.

use crate::lab::cluster::Cluster;
use crate::voters::{CLIENT, assert_has, kill, problems};
use serde_json::{Value, json};
use villein_agent::io::Input;
use villein_core::time::Duration;
use villein_model::io::ConfigFile;
use villein_rpc::Request;
use villein_rpc::request::{Drain, DrainService, Heed};

const SECOND: Duration = Duration::from_secs(1);
const CONN: u64 = 7;

/// The services of each host. The first host writes `/out`.
const SERVICES: [&[&str]; 4] = [&[], &["web", "api"], &["Web"], &["db"]];

const COMPUTED: &str = "{% for name in ['web'] %}{{ services[name] | length }}{% endfor %}";

fn site(mut file: Value, template: &str) -> Cluster {
    file["path"] = "/out".into();
    let mut cluster = Cluster::default();
    for (number, names) in (1..).zip(SERVICES) {
        let services: Vec<_> = names.iter().map(|name| json!({"name": name, "port": 80})).collect();
        let mut config = json!({"node_name": format!("h{number}"), "services": services});
        if number == 1 {
            config["files"] = json!([file]);
        }

        let at = cluster.add_configured(number, &config, None);
        cluster.hosts[at].ports = [(80, "0.0.0.0")].into();
        cluster.hosts[at].files.insert("/t".to_owned(), template.into());
        cluster.begin(at);
        cluster.client(at, CONN);
        if at > 0 {
            cluster.join(at, 0);
        }
    }
    cluster.pass(SECOND * 15);
    cluster
}

fn drain(cluster: &mut Cluster, at: usize, service: &str, off: bool) {
    let request =
        Request::DrainService(DrainService { name: service.into(), off, seconds: 0, has_more: false });
    cluster.request(at, CONN, 1, &request);
    cluster.pass(SECOND * 5);
}

fn edit(cluster: &mut Cluster) {
    let text = cluster.hosts[0].file("/out").replacen('2', "edited", 1);
    cluster.hosts[0].files.insert("/out".to_owned(), text.into());
}

fn is_edited(cluster: &Cluster) -> bool {
    cluster.hosts[0].file("/out").contains("edited")
}

#[test]
fn only_a_service_that_a_file_reads_causes_a_render() {
    for (file, template, reads_web) in [
        (json!({"template": "/t", "service": "web", "keep_last": true}), "{{ members | length }}", true),
        (json!({"template": "/t", "keep_last": true}), COMPUTED, true),
        (json!({"template": "/t"}), "{{ all_instances.web | length }}", true),
        (json!({"format": "hosts"}), "", false),
    ] {
        let mut cluster = site(file, template);
        edit(&mut cluster);
        drain(&mut cluster, 1, "api", false);
        drain(&mut cluster, 3, "db", false);
        assert!(is_edited(&cluster), "{template}");

        drain(&mut cluster, 2, "Web", false);
        assert_eq!(is_edited(&cluster), !reads_web, "{template}");
    }
}

#[test]
fn unrelated_host_causes_a_render_only_if_the_members_are_read_or_too_few() {
    for (at_least, rest, is_rendered) in [
        (0, "", false),
        (3, "{# members #}{{ members if false }}", false),
        (0, "{{ members | length }}", true),
    ] {
        let mut cluster = site(json!({"template": "/t", "at_least": at_least}), &format!("{COMPUTED}{rest}"));
        edit(&mut cluster);
        kill(&mut cluster, 3);
        cluster.pass(SECOND * 20);
        assert_eq!(is_edited(&cluster), !is_rendered, "{rest}");
    }

    let mut cluster = site(json!({"template": "/t", "at_least": 4}), COMPUTED);
    kill(&mut cluster, 3);
    cluster.pass(SECOND * 20);
    cluster.client(0, CLIENT);
    assert_has(&problems(&mut cluster, 0), "it would have 3 members");
}

#[test]
fn an_unaffected_file_confirms_a_drain_without_a_render() {
    let mut cluster = site(json!({"template": "/t", "service": "web"}), COMPUTED);
    edit(&mut cluster);
    cluster.request(3, CONN, 1, &Request::Drain(Drain::default()));
    cluster.pass(SECOND);
    cluster.take(3, CONN);

    cluster.request(3, CONN, 2, &Request::Heed(Heed { timeout: 60_000_000_000, ..Heed::default() }));
    cluster.pass(SECOND * 3);
    let answer = String::from_utf8_lossy(&cluster.take(3, CONN)).into_owned();
    assert!(!answer.is_empty() && !answer.contains("/out"), "{answer}");
    assert!(is_edited(&cluster));
}

#[test]
fn a_template_whose_lookups_depend_on_each_other_follows_random_drains() {
    // The missing services make the chain longer than the agent follows step by step.
    let template = "{% set s = services %}{{ (s.api or s.a or s.b or s.c or s.d or s.db or s.web) \
                    | map(attribute='name') | join }}";
    let mut cluster = site(json!({"template": "/t", "keep_last": true}), template);
    let instances = [(1, "api"), (3, "db"), (1, "web"), (2, "Web")];
    let mut serves = [true; 4];
    let mut random = 1_u32;

    for step in 0..40 {
        random = random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        let place = (random >> 30) as usize;
        serves[place] = !serves[place];
        drain(&mut cluster, instances[place].0, instances[place].1, serves[place]);

        let expected = match serves {
            [true, ..] | [_, false, true, false] => "h2",
            [_, true, ..] => "h4",
            [_, _, true, true] => "h2h3",
            [_, _, false, true] => "h3",
            [_, _, false, false] => "",
        };
        assert_eq!(cluster.hosts[0].file("/out"), expected, "step {step}: {serves:?}");
    }
}

/// A site whose first host has begun a render of ten seconds, for the drain of `Web` on the third host.
fn slowly_rendering(template: &str) -> Cluster {
    let mut cluster = site(json!({"template": "/t"}), template);
    cluster.hosts[0].render_time = SECOND * 10;
    cluster.hosts[0].renders = 0;
    drain(&mut cluster, 2, "Web", false);
    assert_eq!(cluster.hosts[0].renders, 1);
    cluster
}

#[test]
fn a_change_during_a_render_causes_another_one_only_if_it_matters() {
    for (at, service, renders, expected) in [(1, "web", 2, "0"), (1, "api", 1, "1"), (3, "db", 1, "1")] {
        let mut cluster = slowly_rendering(COMPUTED);
        drain(&mut cluster, at, service, false);
        cluster.pass(SECOND * 25);
        assert_eq!(cluster.hosts[0].file("/out"), expected, "{service}");
        assert_eq!(cluster.hosts[0].renders, renders, "{service}");
    }
}

#[test]
fn a_service_that_a_running_render_reads_first_is_followed() {
    let mut cluster =
        slowly_rendering("{{ services['d' ~ 'b'] | length if services.web | length < 2 else 'x' }}");
    drain(&mut cluster, 3, "db", false);
    cluster.pass(SECOND * 25);
    assert_eq!(cluster.hosts[0].file("/out"), "0");
}

#[test]
fn a_drain_during_a_render_waits_for_the_next_one_despite_unrelated_changes() {
    let mut cluster = slowly_rendering("{{ services.web | map(attribute='name') | join }}");
    cluster.request(1, CONN, 1, &Request::Drain(Drain::default()));
    cluster.pass(SECOND);
    cluster.take(1, CONN);
    cluster.request(1, CONN, 2, &Request::Heed(Heed { timeout: 60_000_000_000, ..Heed::default() }));

    let mut answer = Vec::new();
    for step in 0..8 {
        drain(&mut cluster, 3, "db", step % 2 == 1);
        answer.extend(cluster.take(1, CONN));
        assert!(answer.is_empty() || cluster.hosts[0].file("/out").is_empty(), "step {step}");
    }
    let answer = String::from_utf8_lossy(&answer);
    assert!(!answer.is_empty() && !answer.contains("/out"), "{answer}");
    assert!(cluster.hosts[0].renders <= 3, "{}", cluster.hosts[0].renders);
}

#[test]
fn keep_last_skips_the_instances_with_may_fail() {
    let template = "{{ services.web | map(attribute='name') | join }}";
    let mut cluster = site(json!({"template": "/t", "keep_last": true}), template);
    let mut configure = |at: usize, services: Value| {
        let config = json!({"node_name": format!("h{}", at + 1), "services": services});
        let file = ConfigFile { path: "c.json".to_owned(), bytes: config.to_string().into() };
        cluster.give(at, Input::ConfigRead(Ok(vec![file].into())));
        cluster.pass(SECOND * 20);
        cluster.hosts[0].file("/out")
    };

    // Nothing listens on these ports.
    let plain = json!({"name": "web", "port": 81});
    let replica = json!({"name": "web", "port": 81, "may_fail": true});
    let named = json!({"name": "web", "id": "b", "port": 82});
    assert_eq!(configure(1, json!([plain])), "h3");
    assert_eq!(configure(2, json!([plain, named])), "h2h3h3:b");
    assert_eq!(configure(2, json!([replica, named])), "h2h3:b");
    assert_eq!(configure(1, json!([replica])), "h3:b");
    assert_eq!(configure(1, json!([plain])), "h2h3:b");
}
