//! The hosts of the search, the operations on them, and the generations that an operator writes for those.
//!
//! Each template has the number of its edition, so a generated file shows which generation it comes from.

use super::contents::{DIRECTORY, Effect};
use crate::agents::site::machine::SNAPSHOT;
use clap::ValueEnum;
use serde_json::{Value, json};
use std::fmt::{self, Write as _};
use villein_model::io::ConfigFile;
use villein_model::io::processes::Family;

/// The services that every template lists. The last one is never drained, so no file becomes empty.
pub(super) const SERVICES: [&str; 5] = ["web", "api", "app", "db", "www"];

pub(super) const RELOAD: &str = "reload-lb";

pub(super) const SITE_PORT: u16 = 8080;

/// The ports of `loaded`. The program may not bind the last one.
pub(super) const FIRST_PORT: u16 = 7390;
const SECOND_PORT: u16 = 7391;
pub(super) const FORBIDDEN_PORT: u16 = 7399;

/// The editions: of a file that was there before its entry, of the first generation, and of the edit.
pub(super) const HANDWRITTEN: u8 = 0;
const FIRST: u8 = 1;
pub(super) const EDITED: u8 = 2;

/// A host with one program.
#[derive(Debug)]
pub(super) struct Setup {
    pub(super) name: &'static str,
    pub(super) family: Family,
    /// Whether the agent sees the program's processes.
    pub(super) is_visible: bool,
    /// For each generated file, the port of its `loaded`.
    ports: &'static [Option<u16>],
    pub(super) has_site_check: bool,
    /// Its operations beside [`COMMON`].
    further: &'static [Operation],
}

/// What the operator does. All but the first are an edit and `villein reload`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Operation {
    Drain,
    /// Every template changes.
    Good,
    /// Every template changes, and the program rejects the last file.
    Rejected,
    /// The site fails every request afterwards.
    BreaksSite,
    /// It fails two of three.
    DegradesSite,
    /// A further entry without `loaded`.
    Add,
    /// The same in place of a handwritten file, and the program rejects it.
    AddRejected,
    /// A further entry with the `loaded` of the first one. The program answers there for the new file.
    AddCopy,
    /// The entry gets a path that the program does not read.
    Move,
    /// The entry gets `loaded` on a port that the program may not bind.
    ForbiddenPort,
}

const COMMON: [Operation; 3] = [Operation::Drain, Operation::Good, Operation::Rejected];

pub(super) static ALL: [Setup; 8] = {
    use Family::{HaProxy, Nginx};
    use Operation::{Add, AddCopy, AddRejected, BreaksSite, DegradesSite, ForbiddenPort, Move};
    const ASKED: &[Option<u16>] = &[Some(FIRST_PORT)];
    [
        Setup::new("loaded", HaProxy, ASKED, &[Add, AddRejected, Move]).hidden(),
        Setup::new("loaded-site", Nginx, ASKED, &[BreaksSite, DegradesSite, AddCopy, ForbiddenPort])
            .hidden()
            .with_site_check(),
        Setup::new("processes", Nginx, &[None], &[Add, AddRejected]),
        Setup::new("processes-site", HaProxy, &[None], &[BreaksSite, ForbiddenPort]).with_site_check(),
        Setup::new("both", Nginx, ASKED, &[AddCopy, ForbiddenPort]),
        Setup::new("both-site", HaProxy, ASKED, &[BreaksSite, Move]).with_site_check(),
        Setup::new("two-files", Nginx, &[Some(FIRST_PORT), None], &[]).hidden(),
        Setup::new("two-loaded", HaProxy, &[Some(FIRST_PORT), Some(SECOND_PORT)], &[BreaksSite])
            .with_site_check(),
    ]
};

/// The complete set of entries and templates.
#[derive(Clone, Debug)]
pub(super) struct Generation {
    pub(super) entries: Vec<Entry>,
}

#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) path: String,
    pub(super) template_path: String,
    pub(super) edition: u8,
    effect: Effect,
    port: Option<u16>,
}

impl Setup {
    const fn new(
        name: &'static str,
        family: Family,
        ports: &'static [Option<u16>],
        further: &'static [Operation],
    ) -> Setup {
        Setup { name, family, is_visible: true, ports, has_site_check: false, further }
    }

    const fn hidden(self) -> Setup {
        Setup { is_visible: false, ..self }
    }

    const fn with_site_check(self) -> Setup {
        Setup { has_site_check: true, ..self }
    }

    pub(super) fn operations(&self) -> impl Iterator<Item = Operation> {
        COMMON.into_iter().chain(self.further.iter().copied())
    }

    /// Whether `reload` fails while the program is stopped, as `nginx -s reload` does. Without `loaded`, an agent that has
    /// never seen the program could not tell that from any other failure.
    pub(super) fn reload_needs_process(&self) -> bool {
        self.family == Family::Nginx && self.ports[0].is_some()
    }

    pub(super) fn has_loaded(&self) -> bool {
        self.ports.iter().any(Option::is_some)
    }

    /// The generation that runs before the operation.
    pub(super) fn previous(&self) -> Generation {
        let entries = ["main", "second"].into_iter().zip(self.ports);
        Generation { entries: entries.map(|(name, port)| Entry::new(name, FIRST, *port)).collect() }
    }

    /// The generation that the operation proposes.
    pub(super) fn next(&self, operation: Operation) -> Generation {
        let mut entries = self.previous().entries;
        match operation {
            Operation::Drain => {}
            Operation::Good | Operation::Rejected | Operation::BreaksSite | Operation::DegradesSite => {
                for entry in &mut entries {
                    entry.edition = EDITED;
                }
            }
            Operation::Add | Operation::AddRejected => entries.push(Entry::new("added", EDITED, None)),
            Operation::AddCopy => entries.push(Entry::new("added", EDITED, Some(FIRST_PORT))),
            Operation::Move => {
                let path = "/etc/elsewhere/moved.cfg".to_owned();
                entries[0] = Entry { path, ..Entry::new("moved", EDITED, entries[0].port) };
            }
            Operation::ForbiddenPort => entries[0] = Entry::new("main", EDITED, Some(FORBIDDEN_PORT)),
        }

        entries.last_mut().expect("each setup has a file").effect = operation.effect();
        Generation { entries }
    }

    pub(super) fn config_file(&self, generation: &Generation) -> ConfigFile {
        let services =
            (80..).zip(SERVICES).map(|(port, name)| json!({"name": name, "port": port, "check": "none"}));
        let mut config = json!({
            "node_name": "lb",
            "snapshot_path": SNAPSHOT,
            "services": services.collect::<Vec<_>>(),
            "files": generation.entries.iter().map(Entry::setting).collect::<Vec<_>>(),
        });
        if self.has_site_check {
            let check = format!("http://203.0.113.10:{SITE_PORT}/");
            config["site_checks"] = json!([{"name": "www", "check": check}]);
        }
        ConfigFile { path: "/etc/villein/config.json".to_owned(), bytes: config.to_string().into_bytes() }
    }
}

impl Operation {
    pub(super) fn effect(self) -> Effect {
        match self {
            Operation::Rejected | Operation::AddRejected | Operation::ForbiddenPort => Effect::Rejected,
            Operation::BreaksSite => Effect::BreaksSite,
            Operation::DegradesSite => Effect::DegradesSite,
            Operation::Drain | Operation::Good | Operation::Add | Operation::AddCopy | Operation::Move => {
                Effect::Works
            }
        }
    }

    /// Whether the program can run the generation that it proposes, and show that it does.
    pub(super) fn is_viable(self) -> bool {
        self.effect() != Effect::Rejected && !matches!(self, Operation::Move | Operation::AddCopy)
    }
}

impl Entry {
    fn new(name: &str, edition: u8, port: Option<u16>) -> Entry {
        Entry {
            path: format!("{DIRECTORY}{name}.cfg"),
            template_path: format!("/etc/villein/{name}.j2"),
            edition,
            effect: Effect::Works,
            port,
        }
    }

    fn setting(&self) -> Value {
        let mut entry = json!({
            "path": self.path, "template": self.template_path, "check": "check-lb {}", "reload": RELOAD, "at_least": 0,
        });
        if let Some(port) = self.port {
            entry["loaded"] = format!("http://127.0.0.1:{port}/").into();
        }
        entry
    }

    pub(super) fn template(&self) -> String {
        let mut text = self.effect.heading(self.edition);
        if let Some(port) = self.port {
            let _ = writeln!(text, "answer {port} {{{{ revision }}}}");
        }
        let _ = write!(text, "{{% for name in {SERVICES:?} %}}");
        text.push_str("{% for one in services[name] %}server {{ name }} {{ one.host }}:{{ one.port }}\n");
        text.push_str("{% endfor %}{% endfor %}");
        text
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.to_possible_value().expect("none is skipped").get_name())
    }
}
