//! What the agent can know about whether a program runs its files.

use crate::limits::LOADED_ANSWER;
use std::fmt;
use villein_core::gotext;
use villein_model::io::processes::Gap;
use villein_model::render::revision::Revision;

/// It is displayed as a sentence about "the program".
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Evidence {
    /// It runs the files. Where the agent can neither ask nor see that, its `reload` has succeeded.
    Loaded,
    /// It has read the files, and has kept its old configuration.
    Rejected,
    /// It was running before the reload, and no longer is. The files or an operator may have ended it.
    Died,
    /// It is not running, and reads the files when it starts.
    Stopped,
    /// This confirms no drain, and condemns no template.
    Unknown(Doubt),
}

/// Why it is unknown what a program runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Doubt {
    /// `loaded` answers with this other revision.
    Outdated(Revision),
    /// It answers without one.
    Unexpected(String),
    /// It is refused, although the program runs.
    Refused(String),
    /// It gets no answer.
    Silent,
    /// The master has not finished loading.
    Loading,
    /// A process that the reload does not reach still takes connections.
    Leftover,
    /// Its workers have changed, but not as in a reload.
    Unclear,
    /// The driver has not looked at the processes in time.
    Unobserved,
}

/// Why the processes do not tell whether a file is loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Abstention {
    /// The agent does not see them.
    Gap(Gap),
    /// No HAProxy or nginx has the file in its configuration.
    NoReader,
    /// One has, but the last `reload` did not make it read the file.
    NoReaction,
}

/// Why the reload of new contents has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReloadFault {
    /// The command has failed, but not with the previous files.
    Command,
    /// It has failed with the previous files too.
    FailsEitherWay,
    Rejected,
    Died,
    /// The program is stopped, and the template is a suspect.
    Withheld,
    /// `loaded` got no answer.
    Frozen,
    /// `loaded` got other answers than the new revision.
    Unconfirmed,
}

impl Evidence {
    /// Whether the program may be running something else than its files.
    pub(crate) fn is_mismatch(&self) -> bool {
        matches!(self, Evidence::Rejected | Evidence::Unknown(_))
    }

    pub(crate) fn is_gone(&self) -> bool {
        matches!(self, Evidence::Stopped | Evidence::Died)
    }

    /// Whether the program could not have confirmed any file.
    pub(crate) fn is_silent(&self) -> bool {
        self.is_gone() || matches!(self, Evidence::Unknown(Doubt::Silent | Doubt::Loading))
    }
}

impl fmt::Display for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Evidence::Loaded => f.write_str("runs the file"),
            Evidence::Rejected => f.write_str("has rejected the file"),
            Evidence::Died | Evidence::Stopped => f.write_str("is not running"),
            Evidence::Unknown(doubt) => doubt.fmt(f),
        }
    }
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Doubt::Outdated(_) => f.write_str("answers with another revision"),
            Doubt::Unexpected(what) => write!(f, "answers without a revision ({what})"),
            Doubt::Refused(why) => write!(f, "seems to be running, but 'loaded' fails ({why})"),
            Doubt::Silent => {
                write!(f, "is frozen: 'loaded' got no answer within {}", gotext::duration(LOADED_ANSWER))
            }
            Doubt::Loading => f.write_str("has not finished loading, or is frozen"),
            Doubt::Leftover => f.write_str("has a leftover process, which listens with an older file"),
            Doubt::Unclear => f.write_str("has replaced its workers, but not as in a reload"),
            Doubt::Unobserved => f.write_str("cannot be observed, because /proc does not answer"),
        }
    }
}

impl fmt::Display for Abstention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Abstention::Gap(Gap::HiddenProcesses) => {
                "the agent sees no process that reads it: it runs in a container, or /proc hides other users"
            }
            Abstention::Gap(Gap::NoPermission) => "the agent may not inspect the program's processes",
            Abstention::Gap(Gap::Unanswered) => "/proc does not answer",
            Abstention::NoReader => "no running HAProxy or nginx has it in its configuration",
            Abstention::NoReaction => "its reload command did not make the program read it",
        })
    }
}
