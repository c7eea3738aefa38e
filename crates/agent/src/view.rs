//! What those who describe the agent may read: the reports of the features, the records, and the results of the monitors.

use crate::monitor::backends::Backends;
use crate::records::departures::Departures;
use crate::records::history::History;
use crate::records::journal::Journal;
use crate::monitor::local_state::LocalState;
use crate::records::own_list::OwnList;
use crate::monitor::sites::Sites;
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
    pub(crate) own_list: &'a OwnList,
    pub(crate) sites: &'a Sites,
    pub(crate) backends: &'a Backends,
}
