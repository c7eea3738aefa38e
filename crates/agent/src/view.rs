//! What those who describe the agent may read: the reports of the features, the records, and the results of the monitors.

use crate::features::Features;
use crate::monitor::backends::Backends;
use crate::monitor::local_state::LocalState;
use crate::monitor::sites::Sites;
use crate::records::departures::Departures;
use crate::records::history::History;
use crate::records::journal::Journal;
use crate::records::own_list::OwnList;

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
