//! The members' block in a hosts file, as `/etc/hosts` (hosts(5)).
//!
//! Decides which names a member may have there. A name in that file is trusted by every program of the machine, so no
//! member may take one that means something else: one that is defined elsewhere in the file, `localhost`, or a name with a
//! dot that is not below the operator's own domain. Of two members whose names differ only in capitals, the one that is
//! alive has the name, and then the one without capitals. Invariant: every byte outside the block stays.

use super::Contents;
use crate::host::Host;
use crate::text::{encoding, escape};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::IpAddr;
use std::ops::Range;

/// Lines around the block. A colon and a text for people may follow.
const BEGIN: &str = "# BEGIN villein";
const END: &str = "# END villein";

/// Names that no member may have, whether or not they are in the file.
const RESERVED: [&str; 5] = ["localhost", "localdomain", "ip6-localhost", "ip6-loopback", "broadcasthost"];

/// Longest name of a host, and longest part of it between dots (RFC 1035).
const NAME: usize = 253;
const LABEL: usize = 63;

/// Writes the block into `file`, or appends it to a file that has none.
pub(super) fn render(members: &[Host], domain: Option<&str>, file: &[u8]) -> Result<Contents, String> {
    let place = block(file)?;
    let (before, after) = (&file[..place.start], &file[place.end..]);
    let elsewhere = entries_in([before, after], members, domain);
    let mut taken = elsewhere.keys().cloned().collect();
    let mut lines = format!("{BEGIN}: members of the cluster; the agent rewrites this block\n");
    let mut contents = Contents::default();
    let has_capitals = |host: &Host| host.member.name.iter().any(u8::is_ascii_uppercase);
    let mut given = BTreeSet::new();
    let mut written = Vec::new();
    for host in by_right(members) {
        if !given.insert(host.member.name.to_ascii_lowercase()) {
            let name = escape::line(&host.member.name);
            contents.left_out.push(format!("'{name}' differs from another member's name only in case"));
            continue;
        }
        contents.remarks.extend(hidden(host, domain, &elsewhere));
        match line(host, domain, &mut taken) {
            // Without a line, the file has the host already.
            Ok(line) => written.push(((has_capitals(host), &host.member.name), line.unwrap_or_default())),
            Err(why) => contents.left_out.push(format!("'{}' {why}", escape::line(&host.member.name))),
        }
    }
    contents.members = written.len();
    // A line stays where it is when its host comes or goes.
    written.sort();
    lines.extend(written.into_iter().map(|(_, line)| line));
    writeln!(lines, "{END}").expect("a String takes everything");
    let is_first = before.len() == encoding::mark_length(before);
    let gap: &[u8] = if is_first || before.ends_with(b"\n") { b"" } else { b"\n" };
    contents.bytes = [before, gap, lines.as_bytes(), after].concat();
    Ok(contents)
}

/// The members, with those first that have the better right to a name: who is alive, and then who has no capitals. The
/// address of a host that is gone may belong to another one by now; then it is left out.
fn by_right(members: &[Host]) -> Vec<&Host> {
    let is_gone = |host: &Host| matches!(&*host.member.status, b"failed" | b"left");
    let live: BTreeSet<_> = members.iter().filter(|host| !is_gone(host)).filter_map(Host::ip).collect();
    let is_there = |host: &&Host| !is_gone(host) || host.ip().is_none_or(|ip| !live.contains(&ip));
    let mut members: Vec<&Host> = members.iter().filter(is_there).collect();
    members.sort_by_cached_key(|host| (is_gone(host), host.member.name.iter().any(u8::is_ascii_uppercase)));
    members
}

/// The line of one member; `None` if all of its names are defined elsewhere in the file.
fn line(
    host: &Host,
    domain: Option<&str>,
    taken: &mut BTreeSet<String>,
) -> Result<Option<String>, &'static str> {
    let ip = host.ip().ok_or("has no address")?;
    let mut names = names_of(host, domain)?;
    names.retain(|name| taken.insert(name.clone()));
    Ok((!names.is_empty()).then(|| format!("{ip} {}\n", names.join(" "))))
}

/// Warns if a line outside the block gives a name of this member to another address.
fn hidden(host: &Host, domain: Option<&str>, elsewhere: &Entries) -> Option<String> {
    let ip = host.ip().filter(|_| !elsewhere.is_empty())?;
    // Installers give the machine's own name a loopback address.
    let competes =
        |other: &&IpAddr| other.is_ipv4() == ip.is_ipv4() && (ip.is_loopback() || !other.is_loopback());
    names_of(host, domain).ok()?.into_iter().find_map(|name| {
        let other = elsewhere.get(&name).filter(|all| !all.contains(&ip))?.iter().find(competes)?;
        Some(format!(
            "'{name}' has the address {ip}, but a line outside the managed block overrides it with {other}: delete that line"
        ))
    })
}

/// Names of a member. The full one comes first, because resolvers take the first as the canonical name.
fn names_of(host: &Host, domain: Option<&str>) -> Result<Vec<String>, &'static str> {
    let name = host.name().to_lowercase();
    if host.has_control_characters() {
        return Err("has a control character in its name or a tag");
    }
    if !is_host_name(&name) {
        return Err("is not a valid host name: use only letters, digits, '-' and '.'");
    }
    if RESERVED.contains(&name.as_str()) || name.ends_with(".localhost") {
        return Err("is a reserved host name");
    }
    match domain {
        _ if !name.contains('.') => {
            Ok(domain.map(|domain| format!("{name}.{domain}")).into_iter().chain([name]).collect())
        }
        Some(domain) if is_below(&name, domain) => Ok(vec![name]),
        Some(_) => Err("contains a dot, but is not under the configured 'domain'"),
        None => Err("contains a dot: set 'domain' to its domain to allow it"),
    }
}

/// Whether a text is a name that a host can have (RFC 1123). Resolvers skip lines with other names.
pub fn is_host_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    let is_label = |label: &str| {
        (1..=LABEL).contains(&label.len())
            && label.bytes().all(is_plain)
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    // A name of digits alone would be read as an address.
    let is_number =
        name.rsplit('.').next().is_some_and(|last| last.bytes().all(|byte| byte.is_ascii_digit()));
    name.len() <= NAME && name.split('.').all(is_label) && !is_number
}

fn is_below(name: &str, domain: &str) -> bool {
    name.strip_suffix(domain).is_some_and(|host| host.len() > 1 && host.ends_with('.'))
}

/// Place of the block in the file. Without a block it is empty, and at the end.
fn block(file: &[u8]) -> Result<Range<usize>, String> {
    // Release 0.2 wrote a second block behind one with edited marks. Such a file goes on with the second.
    let exact = between(file, |line, mark| line.starts_with(mark.as_bytes()) && is_mark(line, mark));
    exact.ok().filter(|place| !place.is_empty()).map_or_else(|| between(file, is_mark), Ok)
}

fn between(file: &[u8], is_mark: fn(&[u8], &str) -> bool) -> Result<Range<usize>, String> {
    let (mut begin, mut found, mut at) = (None, None, encoding::mark_length(file));
    for line in file[at..].split_inclusive(|&byte| byte == b'\n') {
        let text = line.trim_ascii();
        let end = at + line.len();
        if is_mark(text, BEGIN) {
            if begin.is_some() || found.is_some() {
                return Err(format!("'{BEGIN}' appears twice in the file: delete one of the blocks"));
            }
            begin = Some(at);
        } else if is_mark(text, END) {
            let begin = begin.take().ok_or_else(|| {
                format!("'{END}' has no '{BEGIN}' before it: add that line at the start of the block")
            })?;
            found = Some(begin..end);
        }
        at = end;
    }
    match (begin, found) {
        (Some(_), _) => {
            Err(format!("'{BEGIN}' has no '{END}' after it: add that line at the end of the block"))
        }
        (None, found) => Ok(found.unwrap_or(at..at)),
    }
}

/// Whether a file has a block, or what is left of one.
pub fn has_block(file: &[u8]) -> bool {
    file.split(|&byte| byte == b'\n')
        .any(|line| is_mark(line.trim_ascii(), BEGIN) || is_mark(line.trim_ascii(), END))
}

/// The block of a file; all of it if the block's marks are damaged.
pub fn own_lines(file: &[u8]) -> &[u8] {
    block(file).map_or(file, |block| &file[block])
}

/// Whether a line is the mark, in any case and spacing. `# BEGIN villein-extra` belongs to another tool.
fn is_mark(line: &[u8], mark: &str) -> bool {
    fn letters(line: &[u8]) -> impl Iterator<Item = u8> {
        let before_colon = line.iter().take_while(|&&byte| byte != b':');
        before_colon.filter(|byte| !byte.is_ascii_whitespace()).map(u8::to_ascii_lowercase)
    }
    line.starts_with(b"#") && letters(line).eq(letters(mark.as_bytes()))
}

/// Names with their addresses.
type Entries = BTreeMap<String, Vec<IpAddr>>;

/// The names of members that these parts of a hosts file define. There may be a million others.
fn entries_in(parts: [&[u8]; 2], members: &[Host], domain: Option<&str>) -> Entries {
    let wanted: BTreeSet<String> =
        members.iter().flat_map(|host| names_of(host, domain).unwrap_or_default()).collect();
    let mut entries = Entries::new();
    for part in parts {
        for line in String::from_utf8_lossy(part).to_ascii_lowercase().lines() {
            let mut words = line.split('#').next().unwrap_or_default().split_ascii_whitespace();
            let address = words.next().unwrap_or_default();
            for name in words.filter(|name| wanted.contains(*name)) {
                entries.entry(name.to_owned()).or_default().extend(address.parse::<IpAddr>());
            }
        }
    }
    entries
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::tests::host;
    use proptest::prelude::*;

    const OLD: &str = "127.0.0.1 localhost\n127.0.1.1 web9.lan web9 # this host\n";

    fn written(members: &[Host], domain: Option<&str>, file: &str) -> (String, Contents) {
        let contents = render(members, domain, file.as_bytes()).expect("the file is sound");
        (String::from_utf8(contents.bytes.clone()).expect("all of it is text"), contents)
    }

    #[test]
    fn a_block_is_added_and_then_replaced() {
        let members = [host("db1", "10.0.0.2", &[]), host("Web1", "fe80::1", &[])];
        let (first, contents) = written(&members, Some("lan"), OLD);
        let expected = format!(
            "{OLD}# BEGIN villein: members of the cluster; the agent rewrites this block\n\
             10.0.0.2 db1.lan db1\nfe80::1 web1.lan web1\n# END villein\n"
        );
        assert_eq!(first, expected);
        assert_eq!((contents.members, contents.left_out.len()), (2, 0));
        let more = format!("{first}10.9.9.9 router");
        let (second, _) = written(&members[..1], None, &more);
        assert_eq!(second.matches("BEGIN").count(), 1);
        assert!(second.starts_with(OLD) && second.ends_with("10.0.0.2 db1\n# END villein\n10.9.9.9 router"));
        assert_eq!(written(&members[..1], None, &second).0, second, "nothing changes the second time");
        assert!(written(&[], None, "1.1.1.1 x").0.starts_with("1.1.1.1 x\n# BEGIN"));
    }

    #[test]
    fn reserved_foreign_and_invalid_names_are_omitted() {
        for (name, domain, wanted) in [
            ("web1", None, Some("web1")),
            ("localhost", None, None),
            ("a.localhost", Some("localhost"), None),
            ("deb.debian.org", None, None),
            ("deb.debian.org", Some("lan"), None),
            ("xlan", Some("lan"), Some("xlan.lan xlan")),
            ("a.xlan", Some("lan"), None),
            ("a.lan", Some("lan"), Some("a.lan")),
            ("x\n1.2.3.4 bank", None, None),
            ("a b", None, None),
            ("a#b", None, None),
            ("db_1", None, None),
            ("-a", None, None),
            ("10", None, None),
            ("", None, None),
            ("täst", None, None),
        ] {
            let (text, contents) = written(&[host(name, "10.0.0.1", &[])], domain, OLD);
            let line = text.lines().find_map(|line| line.strip_prefix("10.0.0.1 "));
            assert_eq!(line, wanted, "{name:?} {domain:?}");
            assert_eq!(contents.left_out.len(), usize::from(wanted.is_none()), "{name:?}");
        }
        // The machine itself is in the file already. That is no reason for a warning.
        let (text, contents) = written(&[host("WEB9", "10.0.0.1", &[])], Some("lan"), OLD);
        assert!(!text.contains("10.0.0.1") && contents.left_out.is_empty() && contents.members == 1);
        let members = [host("A", "10.0.0.1", &[]), host("a", "10.0.0.2", &[])];
        let (text, contents) = written(&members, None, "");
        assert!(text.contains("10.0.0.2 a\n") && !text.contains("10.0.0.1"), "{text}");
        assert_eq!(contents.left_out, ["'A' differs from another member's name only in case"]);
    }

    #[test]
    fn departed_host_keeps_its_entry_until_name_or_address_is_reused() {
        let gone = |name: &str, ip: &str, status: &str| {
            let mut host = host(name, ip, &[]);
            host.member.status = status.into();
            host
        };
        let members = [
            gone("a", "10.0.0.1", "failed"),
            gone("b", "10.0.0.2", "left"),
            gone("c", "10.0.0.3", "left"),
            host("B", "10.0.0.4", &[]),
            host("d", "10.0.0.3", &[]),
        ];
        let (text, _) = written(&members, None, "");
        let names: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
        assert_eq!(names, ["10.0.0.1 a", "10.0.0.3 d", "10.0.0.4 b"]);
    }

    #[test]
    fn damaged_block_is_refused() {
        for (file, why) in [
            ("# BEGIN villein\n1.1.1.1 a\n", "'# BEGIN villein' has no '# END villein' after it"),
            ("a\n# END villein\n", "'# END villein' has no '# BEGIN villein' before it"),
            ("# BEGIN villein\n# END villein\n# BEGIN villein\n# END villein\n", "appears twice"),
            ("# BEGIN villein\n# BEGIN villein\n# END villein\n", "appears twice"),
        ] {
            let told = render(&[], None, file.as_bytes()).expect_err(file);
            assert!(told.contains(why), "{told}");
        }
        assert!(render(&[], None, b"# BEGIN villeinage\n").is_ok());
    }

    #[test]
    fn blocks_of_other_tools_stay() {
        for name in [
            "villein-extra hosts by ansible",
            "villein hosts",
            "villein_old",
            "villein.local",
            "villein2",
            "villein/db",
            "villein (staging)",
            "villein-db: managed",
            "not villein",
            "ANSIBLE MANAGED BLOCK villein",
            "VILLEIN NODES",
        ] {
            let file = format!("# BEGIN {name}\n10.5.5.5 ldap kdc\n# END {name}\n");
            assert!(!has_block(file.as_bytes()), "{name}");
            let (text, _) = written(&[host("a", "10.0.0.1", &[])], None, &file);
            assert!(text.starts_with(&file) && text.ends_with("10.0.0.1 a\n# END villein\n"), "{text}");
        }
    }

    #[test]
    fn conflicting_entry_gets_a_warning() {
        for (file, is_odd) in [
            ("10.0.0.9 web1\n", true),
            ("10.0.0.9\tx WEB1.lan\r\n", true),
            ("#BEGIN villein\n10.0.0.9 web1\n#END villein\n# BEGIN villein\n# END villein\n", true),
            ("10.0.0.1 web1\n10.0.0.9 web1\n", false),
            ("127.0.1.1 web1\n", false),
            ("fd00::9 web1\n", false),
            ("10.0.0.9 x # web1\n", false),
        ] {
            let remarks = written(&[host("web1", "10.0.0.1", &[])], Some("lan"), file).1.remarks.concat();
            assert_eq!(
                (remarks.contains("overrides it with 10.0.0.9"), remarks.is_empty()),
                (is_odd, !is_odd),
                "{file}"
            );
        }
    }

    proptest! {
        #[test]
        fn markers_ignore_case_spaces_and_line_endings(
            bom in "\u{feff}?",
            begin in "[ \t]?#[ \t]{0,2}(BEGIN|Begin|begin)[ \t]{1,2}(villein|Villein|VILLEIN) ?(: [a-z]{0,5})?\r?\n",
            end in "[ \t]?#[ \t]{0,2}(END|End|end)[ \t]{1,2}(villein|Villein|VILLEIN) ?(\r?\n)?",
        ) {
            let members = [host("web1", "10.0.0.1", &[])];
            let (text, _) = written(&members, None, &format!("{bom}{begin}10.0.0.99 web1\n{end}"));
            prop_assert_eq!(text, bom + &written(&members, None, "").0);
        }

        /// No name of a member changes anything outside the block.
        #[test]
        fn text_outside_the_block_is_preserved(name in ".{0,20}", before in "([ -~]{0,12}\n){0,3}", after in "([ -~]{0,12}\n){0,3}") {
            prop_assume!(!before.contains("villein") && !after.contains("villein"));
            let file = format!("{before}# BEGIN villein\nold\n# END villein\n{after}");
            let (text, _) = written(&[host(&name, "10.0.0.1", &[])], None, &file);
            let inner = text.strip_prefix(&before).and_then(|text| text.strip_suffix(&after));
            let inner = inner.expect("both parts are there");
            prop_assert!(inner.lines().count() <= 3, "{}", inner);
        }
    }
}
