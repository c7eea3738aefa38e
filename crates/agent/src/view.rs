//! What those who describe the agent may read: the reports of the features, the records, and the results of the monitors.

use crate::cx::Cx;
use crate::features::Features;
use crate::monitor::backends::Backends;
use crate::monitor::local_state::LocalState;
use crate::monitor::sites::Sites;
use crate::records::departures::Departures;
use crate::records::history::History;
use crate::records::journal::Journal;
use crate::records::own_list::OwnList;
use villein_config::lists::FileSet;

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

impl View<'_> {
    /// The entries and templates in effect. Until the generated files have started, only the copy has templates.
    pub(crate) fn running_files(self, cx: &Cx<'_>) -> FileSet {
        let (files, copy) = (self.features.files.report(), self.local.refused.files());
        FileSet::new(cx.settings.dynamic.files.iter().map(|rule| {
            let path = &rule.plan.path;
            (rule, files.template_in_use(path).or_else(|| copy?.template(path)).cloned())
        }))
    }
}
