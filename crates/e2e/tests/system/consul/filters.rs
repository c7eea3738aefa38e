//! Real Consul and Villein get the same seeded random filters, and must select the same elements or both refuse.
//!
//! The generator avoids the two intended differences: Consul 1.7.3 lets `matches` select a map that lacks the key, and
//! crashes on the mesh's selectors below `agent/`.

use super::comparison::{CONSUL, VILLEIN, ask, beside_consul, get, settle};
use serde_json::{Value, json};
use std::fmt::Write;
use villein_core::rng::Rng;

const FILTERS_PER_ROUTE: usize = 300;

/// Selectors, separated by spaces. `?` marks a key that some maps lack, and the rest of a word says which values suit it.
const OF_NODE: &str = "Node:text Address:text Datacenter:text Meta:list Meta.zone:text Meta.rack?:text TaggedAddresses.lan:text";
const OF_SERVICE: &str = r#"ID:text Service:text Address:text Port:number Tags:list Meta:list Meta.env?:text Meta["a-b"]?:text
    Weights.Passing:number EnableTagOverride:flag Kind:text TaggedAddresses.dmz.Port?:number"#;
const OF_CHECK: &str = "Node:text CheckID:text Status:text ServiceID:text ServiceName:text ServiceTags:list Type:text Notes:text";
const OF_MESH: &str = "Connect.Native:flag Proxy.DestinationServiceName:text Proxy.Upstreams:list Proxy.Upstreams.LocalBindPort:number";

const TEXTS: [&str; 22] = [
    "web",
    "db",
    "a",
    "b",
    "n1",
    "dc1",
    "prod",
    "test",
    "ro",
    "v1",
    "env",
    "zone",
    "passing",
    "critical",
    "ttl",
    "1.5",
    r#""""#,
    r#""x y""#,
    "`a-b`",
    r#""\x77eb""#,
    r#""127.0.0.1""#,
    r#""service:a:1""#,
];
const NUMBERS: [&str; 7] = ["80", "81", "1", "5", "-1", r#""0x50""#, r#""0121""#];
const FLAGS: [&str; 4] = ["true", "false", "0", r#""T""#];
const PATTERNS: [&str; 6] = [r#""^p""#, r#""b$""#, r"`^\w+:a`", r#""(?i)PASS|crit""#, "e", r#""(""#];

fn registrations() -> [Value; 4] {
    let ttl = |status| json!({"TTL": "1h", "Status": status, "Notes": "x y"});
    [
        json!({"ID": "a", "Name": "web", "Port": 80, "Tags": ["v1", "x y"], "Meta": {"env": "prod", "a-b": "1.5"},
               "Checks": [ttl("passing"), ttl("critical")]}),
        json!({"ID": "b", "Name": "web", "Port": 80, "Address": "n1", "Tags": ["a"], "Meta": {"env": "test"},
               "Weights": {"Passing": 5, "Warning": 1}, "Check": ttl("passing")}),
        json!({"ID": "c", "Name": "web", "Port": 81, "Address": "127.0.0.1", "EnableTagOverride": true,
               "TaggedAddresses": {"dmz": {"Address": "10.0.0.9", "Port": 5}}, "Check": ttl("warning")}),
        json!({"ID": "db", "Name": "db", "Port": 5, "Meta": {"env": ""}, "Check": ttl("critical")}),
    ]
}

/// Each route with its selectors.
fn routes() -> Vec<(&'static str, Vec<String>)> {
    let below = |prefix: &str, all: &str| -> Vec<String> {
        all.split_whitespace().map(|selector| format!("{prefix}{selector}")).collect()
    };
    let flat_node = below("", &OF_NODE.replace("Meta", "NodeMeta"));
    let flat_service = below("Service", &OF_SERVICE.replace("Service:", "Name:"));
    let of_health = [
        below("Node.", OF_NODE),
        below("Service.", OF_SERVICE),
        below("Service.", OF_MESH),
        below("Checks.", OF_CHECK),
    ];
    vec![
        ("agent/services", below("", OF_SERVICE)),
        ("agent/checks", below("", OF_CHECK)),
        ("catalog/nodes", below("", OF_NODE)),
        ("catalog/node/n1", below("", OF_SERVICE)),
        ("catalog/node-services/n1", below("", OF_SERVICE)),
        ("catalog/service/web", [flat_node, flat_service].concat()),
        ("health/service/web", [of_health.concat(), below("", "Checks:list")].concat()),
        ("health/checks/web", below("", OF_CHECK)),
        ("health/node/n1", below("", OF_CHECK)),
        ("health/state/critical", below("", OF_CHECK)),
    ]
}

fn pick<'a>(all: &[&'a str], rng: &mut Rng) -> &'a str {
    all[rng.below(all.len())]
}

fn comparison(selectors: &[String], rng: &mut Rng) -> String {
    let (name, kind) = selectors[rng.below(selectors.len())].rsplit_once(':').expect("it has a kind");
    let (selector, may_be_absent) = (name.trim_end_matches('?'), name.ends_with('?'));
    // Now and then, the operator or the value does not suit the selector.
    let kind = if rng.below(25) == 0 { pick(&["text", "number", "flag", "list"], rng) } else { kind };

    let (not, equals, text) =
        (pick(&["", "not "], rng), pick(&[" == ", "!=", "==", " != "], rng), pick(&TEXTS, rng));
    match (kind, rng.below(4)) {
        ("number", _) => format!("{selector}{equals}{}", pick(&NUMBERS, rng)),
        ("flag", _) => format!("{selector}{equals}{}", pick(&FLAGS, rng)),
        (_, 0) => format!("{text} {not}in {selector}"),
        (_, 1) => format!("{selector} {not}contains {text}"),
        ("list", _) => format!("{selector} is {not}empty"),
        (_, 2) if !may_be_absent => format!("{selector} {not}matches {}", pick(&PATTERNS, rng)),
        _ => format!("{selector}{equals}{text}"),
    }
}

fn expression(selectors: &[String], depth: usize, rng: &mut Rng) -> String {
    if depth == 0 {
        return comparison(selectors, rng);
    }
    let [one, other] = [(); 2].map(|()| expression(selectors, rng.below(depth), rng));
    match rng.below(5) {
        0 => format!("{one} and {other}"),
        1 => format!("{one} or\t{other}"),
        2 => format!("not {one}"),
        3 => format!("not ({one} or {other})"),
        _ => format!("( {one} or {other}) and {}", comparison(selectors, rng)),
    }
}

/// Removes or doubles one space or parenthesis, which often breaks the syntax.
fn damage(text: &mut String, rng: &mut Rng) {
    let places: Vec<_> = text.match_indices([' ', '(', ')']).map(|(at, _)| at).collect();
    if !places.is_empty() {
        let at = places[rng.below(places.len())];
        let character = text.remove(at);
        text.insert_str(at, &character.to_string().repeat(2 * rng.below(2)));
    }
}

/// The elements that a filter selects; `None` if it is refused. Consul reports a bad filter as its own failure.
fn selected(address: &str, route: &str, filter: &str) -> Option<Value> {
    let mut path = format!("{route}?filter=");
    for byte in filter.bytes() {
        write!(path, "%{byte:02X}").expect("a string grows");
    }

    let answer = get(address, &path);
    let refusal = if address == CONSUL { 500 } else { 400 };
    assert!([200, refusal].contains(&answer.status), "{address} {route} {filter}: {}", answer.status);
    let mut body = answer.body.filter(|_| answer.status == 200)?;
    // Consul lists itself as a service.
    if let Some(Value::Array(all)) = body.get_mut("Services") {
        all.retain(|service| service["ID"] != "consul");
    }
    Some(body)
}

#[test]
fn random_filters_select_what_real_consul_selects() {
    beside_consul(|_| {
        for address in [CONSUL, VILLEIN] {
            for body in registrations() {
                assert_eq!(ask(address, "PUT /v1/agent/service/register", &body.to_string()).status, 200);
            }
            settle(address);
        }

        let mut rng = Rng::new([7; 32]);
        for (route, selectors) in routes() {
            let (mut outcomes, mut refusals) = (Vec::new(), 0);
            for _ in 0..FILTERS_PER_ROUTE {
                let mut filter = expression(&selectors, rng.below(4), &mut rng);
                if rng.below(5) == 0 {
                    damage(&mut filter, &mut rng);
                }

                let [theirs, ours] = [CONSUL, VILLEIN].map(|address| selected(address, route, &filter));
                assert_eq!(ours, theirs, "{route}: {filter}");
                match ours {
                    Some(body) if !outcomes.contains(&body) => outcomes.push(body),
                    Some(_) => {}
                    None => refusals += 1,
                }
            }
            assert!(
                outcomes.len() >= 2 && (10..FILTERS_PER_ROUTE / 2).contains(&refusals),
                "{route}: {refusals}"
            );
        }
    });
}
