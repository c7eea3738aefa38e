//! Finds the names and addresses by which applications may refer to this host.
//!
//! Invariant: no name server is asked, so the start of the agent never waits for one.

use crate::net::interface;
use crate::os::machine::host_name;
use villein_model::io::probe::Aliases;

/// The aliases of this host.
pub fn find() -> Aliases {
    let read = |path| String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned();
    Aliases {
        names: names(&host_name(), &read("/etc/hosts"), &read("/etc/resolv.conf")),
        addresses: interface::all().into_iter().map(|one| one.ip).collect(),
    }
}

/// The host name, and what the resolver would expand it to: by the hosts file, and by the first search domain.
fn names(host_name: &str, hosts: &str, resolver: &str) -> Vec<String> {
    fn words(line: &str) -> Vec<&str> {
        line.split('#').next().unwrap_or_default().split_ascii_whitespace().collect()
    }
    let short = host_name.split('.').next().unwrap_or_default();
    let is_short = |name: &str| name.eq_ignore_ascii_case(short);
    let own_lines = hosts.lines().map(words).filter(|words| words.iter().copied().any(is_short));
    let listed = own_lines.flatten().filter(|name| name.split('.').next().is_some_and(is_short));
    let searched = resolver.lines().rev().find_map(|line| match words(line)[..] {
        ["search" | "domain", domain, ..] => Some(format!("{short}.{domain}")),
        _ => None,
    });
    let all = listed.chain([host_name, short]).chain(searched.as_deref());
    let mut names: Vec<String> = all.map(|name| name.trim_end_matches('.').to_ascii_lowercase()).collect();
    names.sort();
    names.dedup();
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_exclude_namesakes_in_other_domains() {
        let hosts = "127.0.1.1 db.example.com DB www\n10.0.0.9 db.other.example # db\n";
        assert_eq!(names("db", hosts, "search lan. other.example\n"), ["db", "db.example.com", "db.lan"]);
        assert_eq!(names("db.example.com", "", "search .\n"), ["db", "db.example.com"]);
    }
}
