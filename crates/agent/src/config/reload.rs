//! Reads the configuration again, on SIGHUP (agent.md 10.2 and 20.3).
//!
//! Decides which settings take effect at once: log level, handlers, tags, and the meaning of signals. For all others it
//! only reports that a restart is needed, or would be refused. The agent carries out the changes. Invariant: unreadable
//! files and invalid handlers, `files` or discovery settings change nothing; if only the log level is invalid, only the
//! level is refused.

use crate::config::entry::exec::Allowed;
use crate::config::entry::handler::Handler;
use crate::config::settings::{self, Merged};
use crate::config::{Changes, CheckSpec, Config, DutySpec, File, FileSpec, ServiceSpec, Setting};
use crate::io::ConfigFile;
use crate::model::tags::{TagChange, is_reserved};
use std::collections::BTreeSet;
use villein_core::crypto::Key;
use villein_core::member::Tags;
use villein_core::note::Level;
use villein_core::text::Text;
use villein_core::time::Duration;

/// Names of the tags that come from the configuration. All other tags were set while the agent ran, and stay.
#[derive(Debug)]
pub(crate) struct Reloading {
    mentioned: BTreeSet<Text>,
}

/// Changes that a new configuration makes.
#[derive(Debug)]
pub(crate) struct Plan {
    /// Messages to print first.
    pub(crate) notices: Vec<String>,
    /// The new log level, or why the old one stays.
    pub(crate) log_level: Result<Level, String>,
    pub(crate) handlers: Vec<Handler>,
    pub(crate) files: Vec<FileSpec>,
    pub(crate) checks: Vec<CheckSpec>,
    pub(crate) exec: Allowed,
    pub(crate) duties: Vec<DutySpec>,
    pub(crate) services: Vec<ServiceSpec>,
    pub(crate) rpc_changes: Changes,
    /// Change of tags: `None` if they are already right, or an error that says why they stay.
    pub(crate) tags: Result<Option<TagChange>, String>,
    /// Tags of the settings; `None` if they are refused.
    pub(crate) configured_tags: Option<Tags>,
    pub(crate) key: Option<Key>,
    pub(crate) away_time: Duration,
    pub(crate) leave_on_terminate: bool,
    pub(crate) skip_leave_on_interrupt: bool,
    /// Warnings for the log.
    pub(crate) warnings: Vec<String>,
}

impl Reloading {
    /// Creates the state for an agent that starts with this configuration.
    pub(crate) fn new(config: &Config) -> Reloading {
        let tags = settings::tags(&config.sources.merged).unwrap_or_default();
        Reloading { mentioned: tags.into_keys().filter(|name| !is_reserved(name)).collect() }
    }

    /// Plans the changes that these files make, for an agent with these tags. `Err` is the message for the operator.
    pub(crate) fn plan(
        &mut self,
        files: &[ConfigFile],
        config: &Config,
        current: &Tags,
    ) -> Result<Plan, String> {
        let Merged { file, mut warnings } = settings::merge(files, &config.sources.flags)?;
        let handlers = settings::handlers(&file)?;
        let (followed, checks) = (settings::files(&file)?, settings::checks(&file)?);
        let services = settings::services(&file)?;
        let exec = settings::exec(&file)?;
        let rpc_changes = settings::rpc_changes(&file)?;
        // The voters stay the same until the next start.
        let duties = settings::duties(&file)?;
        settings::discovery(&file)?;
        warnings.extend(refused_later(&file));
        let waiting = config.sources.merged.keys_for_a_restart(&file);
        if !waiting.is_empty() {
            warnings.push(format!("only a restart changes these settings: {}", waiting.join(", ")));
        }
        Ok(Plan {
            notices: settings::notices(&file).into_iter().map(|(_, text)| text).collect(),
            log_level: settings::log_level(&file),
            handlers,
            files: followed,
            checks,
            exec,
            duties,
            services,
            rpc_changes,
            tags: self.change_of_tags(&file, current),
            key: settings::key(&file).ok().flatten().and_then(Result::ok),
            away_time: settings::away_time(&file),
            configured_tags: settings::tags(&file).ok(),
            leave_on_terminate: file.leave_on_terminate == Some(true),
            skip_leave_on_interrupt: file.skip_leave_on_interrupt == Some(true),
            warnings,
        })
    }

    /// Plans the change of tags. Fails if the settings have tags besides a tags file, because only commands change that
    /// file.
    fn change_of_tags(&mut self, file: &File, current: &Tags) -> Result<Option<TagChange>, String> {
        let mut set = settings::tags(file)?;
        set.retain(|name, _| !is_reserved(name));
        let gone = |name: &&Text| !set.contains_key(*name);
        let delete: Vec<Text> = self.mentioned.iter().filter(gone).cloned().collect();
        self.mentioned.extend(set.keys().cloned());
        let is_there = set.iter().all(|(name, value)| current.get(name) == Some(value));
        let is_done = is_there && !delete.iter().any(|name| current.contains_key(name));
        Ok((!is_done).then_some(TagChange { delete, set }))
    }
}

/// Reasons why the next start with these settings would fail. Settings that take effect at once are left out, because
/// their errors were already reported.
fn refused_later(file: &File) -> impl Iterator<Item = String> + use<> {
    let needs_no_facility = settings::syslog(file).is_ok();
    let problems = settings::problems(file).into_iter().chain(settings::conflicts(file));
    let problems = problems.filter(move |problem| match problem.key.as_str() {
        "tags_file" => false,
        "syslog_facility" => !needs_no_facility,
        key => !Setting::of(key).is_some_and(|setting| setting.reload),
    });
    problems.map(|problem| format!("a restart would be refused: '{}': {}", problem.key, problem.reason))
}
