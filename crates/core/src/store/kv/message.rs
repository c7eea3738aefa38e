//! Messages about keys between an agent and a replica. All may be lost, repeated or reordered.

use super::limits;
use super::request::{Change, Error, Found, Read, Scope, SessionId, Usage};
use crate::store::{LogVersion, appended};
use serde::{Deserialize, Serialize};

/// Upper bound of the bytes of a few numbers.
const NUMBERS: usize = 64;

/// Numbered questions of the agent with this run ID. Without any, it only asks who leads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Asks {
    pub run: u64,
    pub asks: Vec<(u64, Ask)>,
    /// Whether a long answer may come in [parts](crate::store::Part). Release 0.5 never says so.
    #[serde(deserialize_with = "appended::or_default", skip_serializing_if = "appended::is_default")]
    pub takes_parts: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ask {
    Read(Read),
    Write(Write),
    Renew(SessionId),
    /// The rest of the result with this `applied`, from this item on.
    More {
        applied: u64,
        offset: usize,
    },
    /// The index of a scope now, and once more after its next change.
    Watch(Scope),
    /// Keeps these watches, and ends older ones.
    Ping(Vec<ListedWatch>),
    /// Stands in for a write until the log has the version that it needs. So a refusal cannot be overtaken by the write itself.
    Upgrade(LogVersion),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedWatch {
    /// The number of its question.
    pub number: u64,
    /// The answer to that, if it has arrived.
    pub index: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Write {
    /// The agent waits for no write with a lower number.
    pub floor: u64,
    /// An index that was applied before this write was first sent.
    pub after: u64,
    pub change: Change,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answers {
    pub run: u64,
    /// The term in which the replica believes that it leads.
    pub leads: Option<u64>,
    pub applied: u64,
    pub answers: Vec<(u64, Answer)>,
    #[serde(deserialize_with = "appended::or_default", skip_serializing_if = "appended::is_default")]
    pub details: ReplicaDetails,
}

/// What a replica says of itself with each answer. Release 0.5 sends none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaDetails {
    /// The highest version of the log that its release supports, and the one that its log has.
    pub supports: LogVersion,
    pub log_version: LogVersion,
    /// It has just heard from another replica that leads.
    pub follows: bool,
    pub usage: Usage,
    /// It has applied all that the leader had committed a moment ago.
    pub is_current: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    Page(Page),
    Refused(Error),
    /// The replica no longer has the rest of the result.
    Lost,
    Watching(u64),
    Changed(u64),
    /// The watches that the replica lacks, and whether a quorum has confirmed that it leads.
    Pong {
        missing: Vec<u64>,
        has_quorum: bool,
    },
}

/// The items of a result from `offset` on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    pub found: Found,
    pub offset: usize,
    pub is_last: bool,
}

/// Identifies a page, so that a second copy of it can be recognised.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PageId {
    pub run: u64,
    pub number: u64,
    pub offset: usize,
}

impl Answers {
    /// The pages among the answers, each with whether it is the last of its result.
    pub fn pages(&self) -> Vec<(PageId, bool)> {
        let page = |(number, answer): &(u64, Answer)| match answer {
            Answer::Page(page) => {
                Some((PageId { run: self.run, number: *number, offset: page.offset }, page.is_last))
            }
            _ => None,
        };
        self.answers.iter().filter_map(page).collect()
    }
}

impl Ask {
    /// The page that answers this question, if a page does.
    pub fn page(&self, run: u64, number: u64) -> PageId {
        let offset = if let Ask::More { offset, .. } = self { *offset } else { 0 };
        PageId { run, number, offset }
    }

    pub fn check(&self) -> Result<(), Error> {
        match self {
            Ask::Read(read) => read.query.check(),
            Ask::Write(write) => write.change.check(),
            Ask::Watch(scope) => scope.check(),
            Ask::Renew(_) | Ask::More { .. } | Ask::Ping(_) | Ask::Upgrade(_) => Ok(()),
        }
    }

    pub fn needs_leader(&self) -> bool {
        matches!(
            self,
            Ask::Read(Read { is_stale: false, .. }) | Ask::Write(_) | Ask::Renew(_) | Ask::Upgrade(_)
        )
    }

    /// The version of the log that a replica must support to understand it.
    pub fn log_version(&self) -> LogVersion {
        match self {
            Ask::Read(read) => read.query.log_version(),
            Ask::Write(write) => write.change.log_version(),
            Ask::Watch(scope) => scope.log_version(),
            Ask::Upgrade(version) => *version,
            Ask::Renew(_) | Ask::More { .. } | Ask::Ping(_) => LogVersion::FIRST,
        }
    }

    pub fn weight(&self) -> usize {
        NUMBERS
            + match self {
                Ask::Read(read) => read.query.weight(),
                Ask::Write(write) => write.change.weight(),
                Ask::Watch(scope) => scope.weight(),
                Ask::Ping(watches) => watches.len() * NUMBERS,
                Ask::Renew(_) | Ask::More { .. } | Ask::Upgrade(_) => 0,
            }
    }
}

impl Answer {
    pub fn weight(&self) -> usize {
        NUMBERS
            + match self {
                Answer::Page(page) => page.found.weight(),
                Answer::Pong { missing, .. } => missing.len() * NUMBERS,
                _ => 0,
            }
    }
}

/// Splits numbered parts into at least one message.
pub fn batches<T>(parts: Vec<(u64, T)>, weight: fn(&T) -> usize) -> Vec<Vec<(u64, T)>> {
    let mut full = Vec::new();
    let mut last = Vec::new();
    let mut bytes = 0;
    for (number, part) in parts {
        if bytes >= limits::MESSAGE {
            full.push(std::mem::take(&mut last));
            bytes = 0;
        }
        bytes += weight(&part);
        last.push((number, part));
    }
    full.push(last);
    full
}
