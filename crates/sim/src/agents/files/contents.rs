//! What the program makes of the text of its files.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;
use villein_core::text::Text;

/// The program reads each `*.cfg` here that is not hidden.
pub(super) const DIRECTORY: &str = "/etc/lb/";

/// All files of a host, by their paths.
pub(super) type Disk = BTreeMap<String, Text>;

/// The files that the program has read together, by their paths.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Contents(Rc<BTreeMap<String, File>>);

#[derive(Debug, PartialEq, Eq)]
pub(super) struct File {
    pub(super) edition: u8,
    effect: Effect,
    /// The port on which it has the program show its revision, and that revision.
    answer: Option<(u16, String)>,
    /// The services that get traffic.
    pub(super) services: BTreeSet<String>,
}

/// What a file does to the program. `check` passes them all, as it passes a port that is in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    Works,
    Rejected,
    BreaksSite,
    DegradesSite,
}

impl Contents {
    pub(super) fn read(disk: &Disk) -> Contents {
        let files = disk.iter().filter(|(path, _)| is_read(path));
        Contents(Rc::new(files.map(|(path, text)| (path.clone(), File::parse(text))).collect()))
    }

    pub(super) fn files(&self) -> &BTreeMap<String, File> {
        &self.0
    }

    pub(super) fn has(&self, effect: Effect) -> bool {
        self.0.values().any(|file| file.effect == effect)
    }

    pub(super) fn has_edition(&self, edition: u8) -> bool {
        self.0.values().any(|file| file.edition == edition)
    }

    pub(super) fn lists(&self, service: &str) -> bool {
        self.0.values().any(|file| file.services.contains(service))
    }

    /// The revision that it shows on a port. If several files claim that, the first one counts, as in nginx.
    pub(super) fn revision(&self, port: u16) -> Option<&str> {
        let mut answers = self.0.values().filter_map(|file| file.answer.as_ref());
        answers.find(|(claimed, _)| *claimed == port).map(|(_, revision)| revision.as_str())
    }
}

impl File {
    pub(super) fn parse(text: &Text) -> File {
        // A file without a heading is one that the agent has emptied or damaged.
        let mut file = File { edition: u8::MAX, effect: Effect::Rejected, answer: None, services: [].into() };
        for line in text.to_string().lines() {
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["edition", edition, effect] => {
                    file.edition = edition.parse().expect("the template has a number");
                    file.effect = Effect::named(effect);
                }
                ["answer", port, revision] => {
                    file.answer = Some((port.parse().expect("the template has a port"), revision.to_owned()));
                }
                ["server", service, _] => drop(file.services.insert(service.to_owned())),
                _ => {}
            }
        }
        file
    }
}

impl Effect {
    /// The first line of a file.
    pub(super) fn heading(self, edition: u8) -> String {
        format!("edition {edition} {self:?}\n")
    }

    fn named(name: &str) -> Effect {
        let all = [Effect::Works, Effect::Rejected, Effect::BreaksSite, Effect::DegradesSite];
        all.into_iter().find(|effect| format!("{effect:?}") == name).expect("the template has an effect")
    }
}

impl fmt::Display for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "edition {}, {:?},", self.edition, self.effect)?;
        if let Some((_, revision)) = &self.answer {
            write!(f, " {revision},")?;
        }
        self.services.iter().try_for_each(|service| write!(f, " {service}"))
    }
}

/// Whether the program reads the file at this path.
pub(super) fn is_read(path: &str) -> bool {
    let stem = path.strip_prefix(DIRECTORY).and_then(|name| name.strip_suffix(".cfg"));
    stem.is_some_and(|stem| !stem.contains(['.', '/']))
}
