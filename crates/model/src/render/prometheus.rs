//! Targets for Prometheus, as its `file_sd_configs` and `http_sd_configs` read them: one group for each member.

use super::record::identity;
use super::{Contents, OWN_PORT, json};
use crate::host::Host;
use crate::tags::is_reserved;
use serde_json::{Map, Value};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use villein_core::text::Text;
use villein_rpc::instances::HttpsListener;

/// Labels that Prometheus or this file gives a meaning of its own. A tag with such a name gets `tag_` before it, so that
/// no member can pretend to be another target, and no tag hides a label that an alert selects by.
const RESERVED: [&str; 7] = ["name", "job", "instance", "status", "duty", "fault", "change"];

/// The label that tells the instances of a host apart.
const INSTANCE_ID: &str = "instance_id";

/// The members and addresses that serve HTTPS.
#[derive(Debug)]
pub struct HttpsTargets(BTreeSet<(Text, Text)>);

impl HttpsTargets {
    pub fn of(listeners: &[HttpsListener]) -> HttpsTargets {
        HttpsTargets(listeners.iter().map(|one| (one.node.clone(), one.address.clone())).collect())
    }
}

/// Writes the members with this port. The targets that are among `https` get that scheme.
pub fn render(members: &[Host], port: u16, https: &[HttpsListener]) -> Contents {
    let https = HttpsTargets::of(https);
    let groups: Vec<Value> = members.iter().filter_map(|host| group(host, port, &https)).collect();
    Contents { members: groups.len(), bytes: json(&Value::Array(groups)), ..Contents::default() }
}

/// Takes the groups of these members from what the file holds now. After an upgrade the agent does not know the tags of
/// members that had failed before, and the labels of an alert must not change.
pub fn keep(contents: &mut Contents, now: &[u8], names: &BTreeSet<String>) {
    let groups = |bytes: &[u8]| serde_json::from_slice::<Vec<Value>>(bytes).unwrap_or_default();
    let name = |group: &Value| group["labels"]["name"].as_str().unwrap_or_default().to_owned();
    let mut kept = groups(now);
    kept.retain(|group| names.contains(&name(group)));
    if !kept.is_empty() {
        let mut others = groups(&contents.bytes);
        others.retain(|group| !kept.iter().any(|other| name(other) == name(group)));
        kept.extend(others);
        contents.members = kept.len();
        kept.sort_by_key(name);
        contents.bytes = json(&Value::Array(kept));
    }
}

/// The group of one member; `None` if it has no address.
pub fn group(host: &Host, port: u16, https: &HttpsTargets) -> Option<Value> {
    let target =
        SocketAddr::new(host.ip()?, if port == OWN_PORT { host.member.port } else { port }).to_string();
    let mut labels = Map::new();
    labels.insert("name".to_owned(), host.name().into());
    // The label overrides the job's scheme. It is never `http`, so no member can downgrade a job.
    if https.0.contains(&(host.member.name.clone(), Text::from(target.as_str()))) {
        labels.insert("__scheme__".to_owned(), "https".into());
    }
    let id = identity(&host.member.tags).filter(|(service, id)| service != id).map(|(_, id)| id);
    if let Some(id) = id {
        labels.insert(INSTANCE_ID.to_owned(), id.into());
    }
    // A label that comes and goes with a drain would reset all series and alerts of the host.
    // Traefik's labels are configuration, which may include credentials, and Prometheus would store them.
    let is_for_traefik = |name: &[u8]| id.is_some() && name.starts_with(b"traefik.");
    for (name, value) in
        host.member.tags.iter().filter(|(name, _)| !is_reserved(name) && !is_for_traefik(name))
    {
        let name = label(&name.to_string());
        let name = if id.is_some() && name == INSTANCE_ID { format!("tag_{name}") } else { name };
        labels.entry(name).or_insert_with(|| value.to_string().into());
    }
    let mut group = Map::new();
    group.insert("targets".to_owned(), vec![target].into());
    group.insert("labels".to_owned(), labels.into());
    Some(group.into())
}

/// Name of the label for a tag: letters, digits and `_`. Labels that begin with `__` would change what is scraped.
fn label(tag: &str) -> String {
    let plain = |character: char| if character.is_ascii_alphanumeric() { character } else { '_' };
    let name: String = tag.chars().map(plain).collect();
    let is_free = name.starts_with(|first: char| first.is_ascii_alphabetic()) && !RESERVED.contains(&&*name);
    if is_free { name } else { format!("tag_{}", name.trim_start_matches('_')) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::tests::host;

    #[test]
    fn listener_with_tls_upgrades_only_its_own_target() {
        let https = [HttpsListener { node: "a".into(), address: "10.0.0.1:7381".into() }];
        for (name, ip, port, scheme) in [
            ("a", "10.0.0.1", 7381, Some("https")),
            ("a", "10.0.0.1", 9100, None),
            ("a", "172.17.0.2", 7381, None),
            ("b", "10.0.0.1", 7381, None),
        ] {
            let contents = render(&[host(name, ip, &[("__scheme__", "http")])], port, &https);
            let read: Value = serde_json::from_slice(&contents.bytes).expect("it is JSON");
            assert_eq!(read[0]["labels"]["__scheme__"].as_str(), scheme, "{name} at {ip}:{port}");
        }
    }

    #[test]
    fn each_member_is_a_target_group() {
        let members = [
            host("a", "10.0.0.1", &[("role", "web"), ("change", "7"), ("my-zone", "é\n")]),
            host("b", "fe80::1", &[("__address__", "evil:1"), ("job", "x"), ("9", "y"), ("name", "z")]),
        ];
        let contents = render(&members, 9100, &[]);
        assert_eq!(contents.members, 2);
        let read: Value = serde_json::from_slice(&contents.bytes).expect("it is JSON");
        assert_eq!(read[0]["targets"][0], "10.0.0.1:9100");
        assert_eq!(
            read[0]["labels"].to_string(),
            r#"{"name":"a","tag_change":"7","my_zone":"é\n","role":"web"}"#
        );
        assert_eq!(read[1]["targets"][0], "[fe80::1]:9100");
        let labels = r#"{"name":"b","tag_9":"y","tag_address__":"evil:1","tag_job":"x","tag_name":"z"}"#;
        assert_eq!(read[1]["labels"].to_string(), labels);
        assert_eq!(render(&[], 1, &[]).bytes, b"[]\n");
        let mut again = render(&members[1..], 9100, &[]);
        keep(&mut again, &contents.bytes, &["a".to_owned()].into());
        assert_eq!(again, contents, "a was there, and is not known now");
        keep(&mut again, b"no JSON", &["c".to_owned()].into());
        assert_eq!(again, contents);
    }
}
