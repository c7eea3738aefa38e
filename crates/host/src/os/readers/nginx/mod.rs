//! Tells the processes of nginx, OpenResty and Angie apart by their titles, such as `nginx: worker process`.

mod includes;
mod main_file;

pub(super) use includes::search;
pub(super) use main_file::Builds;

use super::table::Candidate;
use crate::limits;
use villein_model::io::processes::{Family, Worker};

#[derive(Debug, PartialEq, Eq)]
enum Title<'a> {
    /// With its command line. A new worker has this title too, until it has started.
    Master(&'a [u8]),
    Worker {
        accepts: bool,
    },
    /// A cache manager, for example.
    Other,
}

impl Title<'_> {
    /// `None` for a process that still has its arguments.
    fn of(process: &Candidate) -> Option<Title<'_>> {
        Title::parse(process.args.first()?)
    }

    fn parse(text: &[u8]) -> Option<Title<'_>> {
        let role = after(text, b": ")?;
        if let Some(line) = role.strip_prefix(b"master process") {
            return Some(Title::Master(line));
        }
        // " is shutting down" is cut short if the process has little room for its title.
        let worker = role.strip_prefix(b"worker process");
        Some(worker.map_or(Title::Other, |rest| Title::Worker { accepts: !rest.starts_with(b" i") }))
    }
}

pub(super) fn is_master(process: &Candidate, all: &[Candidate]) -> bool {
    let has_title = |process: &Candidate| matches!(Title::of(process), Some(Title::Master(_)));
    if !has_title(process) {
        return false;
    }
    // After a binary upgrade, the new master is a child of the old one.
    process.children(all).next().is_some()
        || !all.iter().any(|parent| process.is_child_of(parent) && has_title(parent))
}

/// `None` for a master's other children.
pub(super) fn worker(child: &Candidate, all: &[Candidate]) -> Option<Worker> {
    match Title::of(child)? {
        Title::Worker { accepts } => Some(Worker { id: child.id, accepts }),
        Title::Master(_) if !is_master(child, all) => Some(Worker { id: child.id, accepts: true }),
        Title::Master(_) | Title::Other => None,
    }
}

/// An nginx has no title until its first load ends.
pub(super) fn is_starting(process: &Candidate) -> bool {
    process.family == Family::Nginx
        && process.age < limits::NGINX_START
        && Title::of(process).is_none()
        && process.args.split_first().is_some_and(|(_, args)| main_file::starts_server(args))
}

/// What follows the first occurrence of a marker.
fn after<'a>(text: &'a [u8], marker: &[u8]) -> Option<&'a [u8]> {
    let start = text.windows(marker.len()).position(|window| window == marker)?;
    Some(&text[start + marker.len()..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn titles_show_the_role() {
        for (text, expected) in [
            ("nginx: master process nginx -c a", Some(Title::Master(b" nginx -c a"))),
            ("nginx: worker process", Some(Title::Worker { accepts: true })),
            ("angie: worker process #2", Some(Title::Worker { accepts: true })),
            ("nginx: worker process is shutting down", Some(Title::Worker { accepts: false })),
            ("nginx: worker process i", Some(Title::Worker { accepts: false })),
            ("nginx: cache manager process", Some(Title::Other)),
            ("/usr/sbin/nginx", None),
        ] {
            assert_eq!(Title::parse(text.as_bytes()), expected, "{text}");
        }
    }
}
