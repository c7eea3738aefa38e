//! The mistakes and faults that strike a site.
//!
//! Invariant: an edit changes only the last word of a value, so a path stays in the site's directory.

use super::site::{
    CONFIG_FILE, FLOATING, PAGE_FILE, RELOAD_FILE, Site, TEMPLATE_FILE, UNRELATED, is_haproxy,
};
use nix::sys::signal::Signal;
use serde_json::Value;
use std::fmt;
use std::fs::{self, Permissions};
use std::ops::Range;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

/// It returns at once, and HAProxy reloads when the client has given up.
const SLOW_RELOAD: &str =
    "#!/bin/sh\n{ sleep 40; echo reload | busybox nc -w 5 127.0.0.1 9999; } >/dev/null 2>&1 &\n";

#[derive(Clone, Debug)]
pub(super) enum Fault {
    /// `pointer` is a JSON pointer, and `entry` the name of the service or duty that it is in.
    Setting {
        pointer: String,
        entry: String,
        edit: Edit,
    },
    /// A word of the template. A keyword is one of HAProxy's, and not of the template's language.
    Word {
        place: Range<usize>,
        word: String,
        line: usize,
        is_keyword: bool,
        edit: Edit,
    },
    Process {
        label: String,
        signal: Signal,
    },
    File {
        path: String,
        damage: Damage,
    },
    /// HAProxy does not load what the agent writes.
    Program(Mishap),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Mishap {
    PortInUse,
    MissingSocketDirectory,
    TooManyConnections,
    FloatingAddress,
    MissingChroot,
    Container,
    Stopped,
    Frozen,
    Slow,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Edit {
    Misspell,
    Change,
    Remove,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Damage {
    Delete,
    Empty,
    MakeUnreadable,
}

/// The files that a fault has changed, as they were.
#[derive(Default)]
pub(super) struct Backup(Vec<(PathBuf, Vec<u8>, Permissions)>);

impl Edit {
    pub(super) const ALL: [Edit; 3] = [Edit::Misspell, Edit::Change, Edit::Remove];

    /// Keeps the unit of a number such as `5s`.
    fn of_word(self, word: &str) -> String {
        let (digits, unit) =
            word.split_at(word.find(|next: char| !next.is_ascii_digit()).unwrap_or(word.len()));
        match (self, digits.parse::<u64>()) {
            (Edit::Remove, _) => String::new(),
            (Edit::Misspell, Ok(number)) => format!("{number}{}{unit}", number % 10),
            (Edit::Change, Ok(number)) => format!("{}{unit}", number + 1),
            (Edit::Change, Err(_)) => "other".to_owned(),
            (Edit::Misspell, Err(_)) => match word.as_bytes() {
                [head @ .., before, last] if before != last => {
                    String::from_utf8_lossy(&[head, &[*last, *before]].concat()).into_owned()
                }
                _ => format!("{word}x"),
            },
        }
    }

    fn of_value(self, value: &Value) -> Value {
        match value {
            Value::Bool(flag) if self == Edit::Change => Value::Bool(!flag),
            Value::String(text) => {
                let mut text = text.clone();
                let last = words(&text).pop().expect("no value of the site is empty");
                text.replace_range(last.clone(), &self.of_word(&text[last]));
                Value::String(text)
            }
            other => {
                let word = self.of_word(&other.to_string());
                serde_json::from_str(&word).unwrap_or(Value::String(word))
            }
        }
    }
}

impl Damage {
    pub(super) const ALL: [Damage; 3] = [Damage::Delete, Damage::Empty, Damage::MakeUnreadable];
}

impl Mishap {
    pub(super) const ALL: [Mishap; 9] = [
        Mishap::PortInUse,
        Mishap::MissingSocketDirectory,
        Mishap::TooManyConnections,
        Mishap::FloatingAddress,
        Mishap::MissingChroot,
        Mishap::Container,
        Mishap::Stopped,
        Mishap::Frozen,
        Mishap::Slow,
    ];

    /// The lines of a template that cause it. `haproxy -c` accepts them all.
    fn lines(self) -> Option<String> {
        Some(match self {
            Mishap::PortInUse => "listen stats\n    bind :8080\n".to_owned(),
            Mishap::MissingSocketDirectory => "global\n    stats socket /missing/admin.sock\n".to_owned(),
            Mishap::TooManyConnections => "global\n    maxconn 10000\n".to_owned(),
            Mishap::FloatingAddress => format!("listen floating\n    bind {FLOATING}:81\n"),
            Mishap::MissingChroot => "global\n    chroot /missing\n".to_owned(),
            Mishap::Container | Mishap::Stopped | Mishap::Frozen | Mishap::Slow => return None,
        })
    }
}

impl Fault {
    /// The file that an operator edits for it on this host, and its new text. `None` if it is no such mistake, or not one of this host.
    pub(super) fn mistake(&self, site: &Site<'_>, host: &str) -> Option<(&'static str, String)> {
        let template = site.read(host, TEMPLATE_FILE);
        match self {
            Fault::Setting { pointer, edit, .. } => {
                Some((CONFIG_FILE, edited(&site.read(host, CONFIG_FILE), pointer, *edit)?))
            }
            Fault::Word { place, word, edit, .. } => {
                let (before, after) = template.get(..place.start).zip(template.get(place.end..))?;
                Some((TEMPLATE_FILE, [before, &edit.of_word(word), after].concat()))
            }
            Fault::Program(mishap) if !template.is_empty() => {
                // HAProxy ignores a second `maxconn`.
                let lines = mishap.lines()?;
                let replaced = if lines.contains("maxconn") { "    maxconn 100\n" } else { "" };
                Some((TEMPLATE_FILE, template.replace(replaced, "") + &lines))
            }
            Fault::Program(_) | Fault::Process { .. } | Fault::File { .. } => None,
        }
    }

    /// Whether it lies in a template or in the entry of a generated file.
    pub(super) fn is_of_generated_file(&self) -> bool {
        match self {
            Fault::Setting { pointer, .. } => pointer.starts_with("/files/"),
            Fault::Word { .. } | Fault::Program(_) => true,
            Fault::Process { .. } | Fault::File { .. } => false,
        }
    }

    /// A problem that leads to this fault has one of these texts, or the name of a host that it has struck.
    pub(super) fn clues(&self) -> Vec<String> {
        match self {
            Fault::Setting { entry, .. } if !entry.is_empty() => vec![entry.clone()],
            Fault::Setting { .. } | Fault::Process { .. } => Vec::new(),
            Fault::Word { .. } | Fault::Program(_) => vec!["haproxy.cfg".to_owned()],
            Fault::File { path, .. } => vec![path.clone()],
        }
    }
}

/// Applies a fault to those of the hosts that have its subject.
pub(super) fn strike(site: &mut Site<'_>, fault: &Fault, hosts: &[&'static str]) -> Backup {
    let mut backup = Backup::default();
    let mut struck = 0;
    for &host in hosts {
        let has_struck = match fault {
            Fault::Process { label, signal } => site.signal(host, |other| other == label, *signal) > 0,
            Fault::File { path, damage } => backup.damage(site.path(host, path), *damage),
            Fault::Program(Mishap::Container) => site.move_load_balancer_into_container(host),
            Fault::Program(Mishap::Stopped) => site.stop_load_balancer(host),
            Fault::Program(Mishap::Frozen) => site.signal(host, is_haproxy, Signal::SIGSTOP) > 0,
            Fault::Program(Mishap::Slow) => backup.overwrite(site.path(host, RELOAD_FILE), SLOW_RELOAD),
            Fault::Setting { .. } | Fault::Word { .. } | Fault::Program(_) => {
                let mistake = fault.mistake(site, host);
                mistake.map(|(file, text)| backup.reload_with(site, host, file, &text)).is_some()
            }
        };
        struck += usize::from(has_struck);
    }
    assert!(struck > 0, "no host has the subject of this fault");

    // An old configuration does harm only when a deployment relies on a drain.
    if matches!(fault, Fault::Program(_)) && site.drain_backend() {
        backup.overwrite(site.path(UNRELATED, PAGE_FILE), "being deployed");
    }
    backup
}

/// `None` if the configuration lacks the setting.
fn edited(config: &str, pointer: &str, edit: Edit) -> Option<String> {
    let mut config: Value = serde_json::from_str(config).expect("it is JSON");
    let value = config.pointer_mut(pointer)?;
    if edit == Edit::Remove {
        let (parent, key) = pointer.rsplit_once('/').expect("a pointer begins with a slash");
        match config.pointer_mut(parent)? {
            Value::Array(items) => drop(items.remove(key.parse().expect("it is an index"))),
            parent => drop(parent.as_object_mut()?.remove(key)),
        }
    } else {
        *value = edit.of_value(value);
    }
    Some(config.to_string())
}

/// The places of all names and numbers in a text.
pub(super) fn words(text: &str) -> Vec<Range<usize>> {
    let is_in_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    let mut places = Vec::new();
    let mut start = 0;
    for run in text.as_bytes().chunk_by(|one, next| is_in_word(one) == is_in_word(next)) {
        if is_in_word(&run[0]) {
            places.push(start..start + run.len());
        }
        start += run.len();
    }
    places
}

impl Backup {
    /// Returns whether there is such a file.
    fn save(&mut self, path: PathBuf) -> bool {
        let (Ok(bytes), Ok(metadata)) = (fs::read(&path), fs::metadata(&path)) else { return false };
        self.0.push((path, bytes, metadata.permissions()));
        true
    }

    fn reload_with(&mut self, site: &Site<'_>, host: &'static str, file: &str, text: &str) {
        self.save(site.path(host, file));
        fs::write(site.path(host, file), text).expect("the file is ours");
        site.reload(host);
    }

    /// Returns whether there is such a file.
    pub(super) fn overwrite(&mut self, path: PathBuf, text: &str) -> bool {
        let exists = self.save(path.clone());
        if exists {
            fs::write(path, text).expect("the file is ours");
        }
        exists
    }

    fn damage(&mut self, path: PathBuf, damage: Damage) -> bool {
        if !self.save(path.clone()) {
            return false;
        }
        let result = match damage {
            Damage::Delete => fs::remove_file(path),
            Damage::Empty => fs::write(path, ""),
            Damage::MakeUnreadable => fs::set_permissions(path, Permissions::from_mode(0o000)),
        };
        result.expect("the file is ours");
        true
    }

    pub(super) fn restore(self) {
        for (path, bytes, permissions) in self.0 {
            fs::write(&path, bytes)
                .and_then(|()| fs::set_permissions(&path, permissions))
                .expect("it is ours");
        }
    }
}

/// The first word is the kind of fault.
impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::Setting { pointer, edit, .. } => write!(f, "setting {pointer}: {edit:?}"),
            Fault::Word { word, line, edit, .. } => write!(f, "template {word} in line {line}: {edit:?}"),
            Fault::Process { label, signal } => write!(f, "process {label}: {signal}"),
            Fault::File { path, damage } => write!(f, "file {path}: {damage:?}"),
            Fault::Program(mishap) => write!(f, "program haproxy: {mishap:?}"),
        }
    }
}
