//! Members and instances as templates see them. Their fields are converted when a template reads them.
//!
//! Invariant: each field equals the one in the whole dictionary.

use crate::host::Host;
use crate::render::record::{external, identity, is_identity};
use crate::service::{Health, SERVICES};
use std::net::IpAddr;
use villein_core::text::Text;
use villein_template::{Field, Record, Value, context, lazy};

/// A member or an instance.
pub(super) fn seen(host: &Host) -> Value {
    // With this tag a file that lists all tags would change with the state of every service.
    let tags = host.member.tags.iter().filter(|(name, _)| **name != *SERVICES && !is_identity(name));
    member(host, lazy(Tags(tags.map(|(name, value)| (name.clone(), value.clone())).collect())))
}

/// The same with these tags.
pub(super) fn member(host: &Host, tags: Value) -> Value {
    let host_name = String::from_utf8_lossy(&host.member.name);
    let identity = identity(&host.member.tags);
    let external = external(&host.member.tags);

    // Load balancers need a name for each server. No ID has a colon.
    let name = match (&external, identity) {
        (Some(external), _) => Value::from(external.name),
        (None, Some((service, id))) if id != service => Value::from([&*host_name, id].join(":")),
        _ => Value::from(&*host_name),
    };
    lazy(Member {
        name,
        ip: host.ip(),
        port: host.member.port,
        tags,
        status: host.member.status.clone(),
        rtt_ms: host.rtt_ms,
        instance: identity.map(|(_, id)| Identity { host: host.member.name.clone(), id: id.into() }),
        dns_name: external.and_then(|external| external.dns_name).map(Value::from),
    })
}

/// An entry of `all_instances`. A port of 0 is none.
pub(super) fn with_health(instance: Value, addr: &str, port: u16, health: Health) -> Value {
    lazy(WithHealth { instance, addr: addr.into(), port: (port > 0).then_some(port), health })
}

#[derive(Debug)]
struct Member {
    name: Value,
    ip: Option<IpAddr>,
    port: u16,
    tags: Value,
    status: Text,
    rtt_ms: Option<f64>,
    instance: Option<Identity>,
    dns_name: Option<Value>,
}

#[derive(Debug)]
struct Identity {
    host: Text,
    id: Value,
}

#[derive(Debug)]
struct Tags(Box<[(Text, Text)]>);

#[derive(Debug)]
struct WithHealth {
    instance: Value,
    addr: Value,
    port: Option<u16>,
    health: Health,
}

impl Record for Member {
    fn field(&self, key: &str) -> Field {
        match (key, &self.instance) {
            ("name", _) => Field::Found(self.name.clone()),
            ("addr", _) => self.ip.map_or(Field::InWhole, |ip| Field::text(&ip.to_string())),
            ("port", _) => Field::Found(self.port.into()),
            ("tags", _) => Field::Found(self.tags.clone()),
            ("status", _) => text_field(&self.status),
            ("rtt_ms", _) => Field::Found(self.rtt_ms.into()),
            ("host", Some(instance)) => text_field(&instance.host),
            ("id", Some(instance)) => Field::Found(instance.id.clone()),
            ("dns_name", _) => self.dns_name.clone().map_or(Field::Missing, Field::Found),
            _ => Field::Missing,
        }
    }

    fn whole(&self) -> Value {
        let Member { name, port, tags, rtt_ms, .. } = self;
        let (addr, status) = (self.ip.map(|ip| ip.to_string()), self.status.to_string());
        match (&self.instance, &self.dns_name) {
            (Some(Identity { host, id }), Some(dns_name)) => {
                context! { name, addr, port, tags, status, rtt_ms, host => host.to_string(), id, dns_name }
            }
            (Some(Identity { host, id }), None) => {
                context! { name, addr, port, tags, status, rtt_ms, host => host.to_string(), id }
            }
            (None, _) => context! { name, addr, port, tags, status, rtt_ms },
        }
    }
}

impl Record for Tags {
    fn field(&self, key: &str) -> Field {
        // Several names that are not UTF-8 may become this one.
        if key.contains(char::REPLACEMENT_CHARACTER) {
            return Field::InWhole;
        }
        let tag = self.0.iter().find(|(name, _)| name.as_bytes() == key.as_bytes());
        tag.map_or(Field::Missing, |(_, value)| text_field(value))
    }

    fn whole(&self) -> Value {
        self.0.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
    }
}

impl Record for WithHealth {
    fn field(&self, key: &str) -> Field {
        match key {
            "name" | "tags" | "status" | "host" | "id" => Field::Found(self.inherited(key)),
            "dns_name" => self.dns_name().map_or(Field::Missing, Field::Found),
            "addr" => Field::Found(self.addr.clone()),
            "port" => Field::Found(self.port.into()),
            "healthy" => Field::Found(self.health.gets_traffic().into()),
            "health" => Field::text(self.health.word()),
            _ => Field::Missing,
        }
    }

    fn whole(&self) -> Value {
        let [name, tags, status, host, id] =
            ["name", "tags", "status", "host", "id"].map(|key| self.inherited(key));
        let (healthy, health) = (self.health.gets_traffic(), self.health.word());
        let (addr, port) = (&self.addr, self.port);
        if let Some(dns_name) = self.dns_name() {
            context! { name, addr, port, tags, status, host, id, healthy, health, dns_name }
        } else {
            context! { name, addr, port, tags, status, host, id, healthy, health }
        }
    }
}

impl WithHealth {
    fn dns_name(&self) -> Option<Value> {
        Some(self.inherited("dns_name")).filter(|name| !name.is_undefined())
    }

    fn inherited(&self, key: &str) -> Value {
        self.instance.get_attr(key).unwrap_or_default()
    }
}

fn text_field(text: &Text) -> Field {
    str::from_utf8(text).map_or(Field::InWhole, Field::text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::record::{set_external, set_identity};
    use crate::render::tests::host;

    /// Compares each field with the one that an iteration over the whole dictionary yields.
    fn assert_consistent(entry: &Value, keys: usize) {
        let pairs: Vec<_> =
            entry.as_object().expect("it is an object").try_iter_pairs().expect("it is a map").collect();
        assert_eq!(pairs.len(), keys, "{entry}");
        let fields = pairs.iter().map(|(key, _)| (key.clone(), entry.get_item(key).expect("it is a map")));
        assert_eq!(fields.collect::<Value>().to_string(), entry.to_string());
        assert!(entry.get_attr("other").is_ok_and(|value| value.is_undefined()));
    }

    #[test]
    fn fields_equal_those_of_the_whole_dictionary() {
        let long = "x".repeat(40);
        for (name, ip, id) in
            [("a", "10.0.0.1", "web"), (&*long, "2001:db8:1111:2222:3333:4444:5555:6666", &*long)]
        {
            let mut host = host(name, ip, &[("role", name), (SERVICES, "+web:80")]);
            host.member.tags.insert(b"\xff"[..].into(), b"\xfe"[..].into());
            assert_consistent(&seen(&host), 6);

            host.rtt_ms = Some(0.5);
            set_identity(&mut host.member.tags, "web", id);
            let instance = seen(&host);
            assert_consistent(&instance, 8);
            assert_consistent(&instance.get_attr("tags").expect("it has tags"), 2);
            assert_consistent(&with_health(instance, ip, 0, Health::Drained), 9);

            set_external(&mut host.member.tags, Some("db.example"), "lb:db");
            assert_consistent(&seen(&host), 9);
            assert_consistent(&with_health(seen(&host), "db.example", 80, Health::Healthy), 10);
        }
    }
}
