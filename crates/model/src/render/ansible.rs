//! Inventory for Ansible, in JSON: all members, and a group for each value of each tag.
//!
//! Ansible evaluates braces in variables as templates, which can run commands. So a tag with such braces becomes no
//! variable. Patterns in names of hosts have a meaning too, so only plain names are written.

use std::collections::BTreeMap;

use super::{Contents, json};
use crate::host::Host;
use crate::out_of_service;
use crate::text::escape;
use serde_json::{Map, Value, json as value};
use villein_core::member::is_plain_name;

/// Beginnings of expressions, statements and comments in templates.
const TEMPLATE: [&str; 3] = ["{{", "{%", "{#"];

/// Writes the inventory.
pub(super) fn render(members: &[Host]) -> Contents {
    let mut contents = Contents::default();
    let (mut hosts, mut groups) = (Map::new(), BTreeMap::<String, Map<String, Value>>::new());
    for host in members {
        let name = host.name();
        let Some(ip) = host.ip().filter(|_| !name.is_empty() && is_plain_name(name.as_bytes())) else {
            let name = escape::line(&host.member.name);
            contents.left_out.push(format!(
                "'{name}' is not a valid inventory name: use only letters, digits, '-', '_' and '.'"
            ));
            continue;
        };
        let mut tags = Map::new();
        for (tag, text) in host.member.tags.iter().filter(|(tag, _)| **tag != *crate::service::SERVICES) {
            let (tag, text) = (tag.to_string(), text.to_string());
            if !out_of_service::is_tag(tag.as_bytes()) {
                groups.entry(group(&tag, &text)).or_default().insert(name.clone(), value!({}));
            }
            if !TEMPLATE.iter().any(|begin| tag.contains(begin) || text.contains(begin)) {
                tags.insert(tag, text.into());
            }
        }
        let status = host.member.status.to_string();
        let variables = value!({"ansible_host": ip, "villein_status": status, "villein_tags": tags});
        hosts.insert(name, variables);
    }
    contents.members = hosts.len();
    let groups: Map<String, Value> =
        groups.into_iter().map(|(name, hosts)| (name, value!({"hosts": hosts}))).collect();
    contents.bytes = json(&value!({"all": {"hosts": hosts, "children": groups}}));
    contents
}

/// Name of the group of all members with this tag: `role_web`. Ansible accepts letters, digits and `_`.
fn group(tag: &str, text: &str) -> String {
    let plain = |character: char| if character.is_ascii_alphanumeric() { character } else { '_' };
    let name: String = format!("{tag}_{text}").chars().map(plain).collect();
    if name.starts_with(|first: char| first.is_ascii_digit()) { format!("_{name}") } else { name }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::tests::host;
    use crate::tags::UNAVAILABLE_TAG;

    #[test]
    fn tags_make_groups() {
        let members = [
            host("a", "10.0.0.1", &[("role", "web"), ("v", "{{ lookup('pipe', 'id') }}")]),
            host("b.lan", "10.0.0.2", &[("role", "web"), (UNAVAILABLE_TAG, "drained")]),
            host("web[1:50]", "10.0.0.3", &[]),
        ];
        let contents = render(&members);
        assert_eq!((contents.members, contents.left_out.len()), (2, 1));
        let read: Value = serde_json::from_slice(&contents.bytes).expect("it is JSON");
        let all = &read["all"];
        assert_eq!(all["children"]["role_web"].to_string(), r#"{"hosts":{"a":{},"b.lan":{}}}"#);
        assert_eq!(all["hosts"]["a"]["ansible_host"], "10.0.0.1");
        assert_eq!(all["hosts"]["a"]["villein_tags"].to_string(), r#"{"role":"web"}"#);
        assert!(!String::from_utf8_lossy(&contents.bytes).contains("{{"));
        assert_eq!(all["children"].as_object().map(Map::len), Some(2), "draining makes no group");
    }
}
