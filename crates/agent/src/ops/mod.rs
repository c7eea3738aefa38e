//! Operations that span features: `status`, `doctor`, `why`, and the barrier of `drain`.
//!
//! They read the reports of features and make the sentences for people. No feature knows of them.

pub(crate) mod catalog_watch;
pub(crate) mod catch_up;
pub(crate) mod discovery;
pub(crate) mod doctor;
pub(crate) mod drain;
pub(crate) mod history_file;
pub(crate) mod status;
pub(crate) mod why;

use self::status::LocalState;
use self::status::history::History;
use self::status::services::Departures;
use self::why::journal::Journal;
use crate::features::Features;

/// Read-only state of the agent, for those who describe it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct View<'a> {
    pub(crate) features: &'a Features,
    /// Changes of members during the last day.
    pub(crate) history: &'a History,
    /// What this agent has observed about failures of members.
    pub(crate) journal: &'a Journal,
    pub(crate) local: &'a LocalState,
    pub(crate) departures: &'a Departures,
}
