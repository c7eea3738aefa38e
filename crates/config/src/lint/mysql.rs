//! Lints the checks that get their host [banned by MySQL](villein_model::mysql).

use super::Flaw;
use crate::File;
use crate::entry::check::{self, CheckRule, Method};
use crate::entry::service;
use std::net::IpAddr;
use villein_model::mysql;

/// The warnings, each with its key. What cannot be parsed has an error already.
pub(super) fn lint(file: &File) -> Vec<(String, Flaw)> {
    let mut found = Vec::new();
    let mut add =
        |key: String, host: Option<String>| found.extend(host.map(|host| (key, ban_warning(&host))));

    for (at, spec) in file.services.iter().enumerate() {
        let Ok(rule) = service::parse(spec) else { continue };
        add(format!("services[{at}]"), rule.checks.iter().find_map(server_of));
    }
    for (at, spec) in file.checks.iter().enumerate() {
        add(format!("checks[{at}]"), check::parse(spec).ok().as_ref().and_then(server_of));
    }
    for (at, spec) in file.duties.iter().enumerate() {
        for (key, text) in [("check", &spec.check), ("leader_check", &spec.leader_check)] {
            let method = text.as_ref().and_then(|text| Method::of_duty(text).ok());
            add(format!("duties[{at}].{key}"), method.and_then(|method| server(&method, None)));
        }
    }
    found
}

fn server_of(rule: &CheckRule) -> Option<String> {
    server(&rule.method, rule.address)
}

/// The other host to whose MySQL port a check only connects. `address` is what a URL without a host means, if not this host.
fn server(method: &Method, address: Option<IpAddr>) -> Option<String> {
    let Method::Tcp(url) = method else { return None };
    let host = if url.host.is_empty() { address?.to_string() } else { url.host.clone() };
    let is_local =
        host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    (url.port == mysql::PORT && !is_local).then_some(host)
}

fn ban_warning(host: &str) -> Flaw {
    Flaw::new(
        format!(
            "is checked by only connecting to {host}, and MySQL bans all clients on this host after 100 such connections (max_connect_errors)"
        ),
        format!(
            "set \"check\" to a command that logs in, such as \"mysqladmin --defaults-extra-file=FILE -h {host} ping\", or to \"none\""
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decoder::decode;

    fn keys(json: &str) -> Vec<String> {
        lint(&decode(json.as_bytes()).expect("the types are right").file)
            .into_iter()
            .map(|(key, _)| key)
            .collect()
    }

    #[test]
    fn only_bare_connections_to_another_hosts_mysql_port_warn() {
        for (entry, warns) in [
            (r#""port": 3306, "address": "192.0.2.1""#, true),
            (r#""port": 3306, "address": "db.example", "check": "tcp""#, true),
            (r#""port": 80, "checks": [{"check": "tcp://db:3306"}]"#, true),
            (r#""port": 3306"#, false),
            (r#""port": 3306, "check": "tcp://127.0.0.1""#, false),
            (r#""port": 5432, "address": "192.0.2.1""#, false),
            (r#""port": 3306, "address": "192.0.2.1", "check": "none""#, false),
            (r#""port": 3306, "address": "192.0.2.1", "check": "mysqladmin -h 192.0.2.1 ping""#, false),
        ] {
            let found = keys(&format!(r#"{{"services": [{{"name": "db", {entry}}}]}}"#));
            assert_eq!(found == ["services[0]"], warns, "{entry}");
        }
        let others = r#"{"checks": [{"name": "a", "check": "tcp://db:3306"}],
            "duties": [{"name": "b", "run": "b", "leader_check": "tcp://db:3306"}]}"#;
        assert_eq!(keys(others), ["checks[0]", "duties[0].leader_check"]);
    }
}
