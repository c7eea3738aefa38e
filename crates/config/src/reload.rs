//! Plans a reload of the configuration, on SIGHUP (agent.md 10.2 and 20.3) or for `villein reload`.
//!
//! The [`Dynamic`] settings and the tags take effect at once. For all other keys the plan only warns that they need a
//! restart, or that a restart would be refused. The agent applies the plan. Invariant: an unreadable file or an invalid
//! dynamic setting changes nothing, except that an invalid log level is refused alone.

use crate::diagnostic::{Diagnostic, Severity};
use crate::entry::tls;
use crate::lists::Lists;
use crate::merge::{MergedSources, merge};
use crate::parsed::{Dynamic, Settings};
use crate::raw::{RawDuty, Record, find_setting};
use crate::{File, Sources, values};
use std::collections::BTreeSet;
use std::path::PathBuf;
use villein_core::member::Tags;
use villein_core::text::Text;
use villein_model::io::preflight::PreflightRequest;
use villein_model::io::{ConfigFile, FileContents};
use villein_model::tags::{TagChange, is_reserved};

/// What a reload needs to know about the start and about earlier reloads.
#[derive(Clone, Debug)]
pub struct Reloader {
    sources: Sources,
    /// The files of the last accepted reload, if they differ from the files at the start.
    changed_files: Option<Vec<ConfigFile>>,
    /// Names of the tags that come from the configuration. All other tags were set at run time, and stay.
    mentioned: BTreeSet<Text>,
    /// The entries of the duties in effect. They differ from those of the accepted files while a change is held back.
    duties: Vec<RawDuty>,
}

/// Changes that a new configuration makes.
#[derive(Debug)]
pub struct Plan {
    /// Messages to print first.
    pub notices: Vec<String>,
    pub dynamic: Dynamic,
    /// The entries from which its duties were parsed.
    pub duties: Vec<RawDuty>,
    /// Change of tags: `None` if they are already right, or an error that says why they stay.
    pub tags: Result<Option<TagChange>, String>,
    /// Tags of the settings; `None` if they are refused.
    pub configured_tags: Option<Tags>,
    /// Warnings for the log.
    pub warnings: Vec<String>,
    pub unapplied: Unapplied,
}

/// The keys that an accepted reload has not put into effect.
#[derive(Clone, Debug, Default)]
pub struct Unapplied {
    /// Their values would keep the next agent from starting.
    pub invalid: BTreeSet<String>,
    /// They have changed since the start, and need a restart.
    pub waiting: Vec<&'static str>,
}

impl Reloader {
    pub fn new(sources: Sources) -> Reloader {
        let tags = values::tags(&sources.merged).unwrap_or_default();
        Reloader {
            duties: sources.merged.duties.clone(),
            sources,
            changed_files: None,
            mentioned: tags.into_keys().filter(|name| !is_reserved(name)).collect(),
        }
    }

    /// Files and directories to read.
    pub fn paths(&self) -> &[PathBuf] {
        &self.sources.paths
    }

    /// What the agent has started with.
    pub fn sources(&self) -> &Sources {
        &self.sources
    }

    pub fn changed_files(&self) -> Option<&[ConfigFile]> {
        self.changed_files.as_deref()
    }

    /// The files of the last accepted reload, or else those of the start.
    pub fn accepted_files(&self) -> &[ConfigFile] {
        self.changed_files().unwrap_or(&self.sources.files)
    }

    pub fn duties(&self) -> &[RawDuty] {
        &self.duties
    }

    /// The two lists in effect, whatever the accepted files say.
    pub fn running_lists(&self, current: &Settings) -> Lists {
        let files = current.dynamic.files.iter().map(|rule| rule.spec().clone());
        Lists { files: Some(files.collect()), duties: Some(self.duties.clone()) }
    }

    /// The question what the files on disk would change.
    pub fn preflight(&self, current: &Settings) -> PreflightRequest {
        PreflightRequest {
            paths: self.paths().iter().map(|path| path.as_os_str().as_encoded_bytes().to_vec()).collect(),
            is_staged: false,
            given: None,
            current: self.accepted_files().to_vec(),
            current_lists: FileContents(self.running_lists(current).encode()),
        }
    }

    /// Those of the lists that are valid in place of the ones in these files.
    pub fn valid_lists(&self, lists: &Lists, files: &[ConfigFile], current: &Settings) -> Lists {
        let is_valid = |one: Lists| self.parse_with(&one, files, current).is_ok();
        Lists {
            files: lists.files.clone().filter(|_| is_valid(Lists { duties: None, ..lists.clone() })),
            duties: lists.duties.clone().filter(|_| is_valid(Lists { files: None, ..lists.clone() })),
        }
    }

    /// Puts valid lists into the settings of an agent that has not started.
    pub fn start_with(&mut self, held: &Lists, settings: &mut Settings) {
        if let Ok(dynamic) = self.parse_with(held, self.accepted_files(), settings) {
            settings.dynamic.files = dynamic.files;
            settings.dynamic.duties = dynamic.duties;
            if let Some(duties) = &held.duties {
                self.duties.clone_from(duties);
            }
        }
    }

    fn parse_with(&self, lists: &Lists, files: &[ConfigFile], current: &Settings) -> Result<Dynamic, String> {
        let mut file = merge(files, &self.sources.flags)?.file;
        lists.apply(&mut file);
        current.reloaded(&file)
    }

    /// Plans the changes that these files make to an agent with these settings and tags. `Err` is the message for the
    /// operator.
    pub fn plan(&mut self, files: &[ConfigFile], current: &Settings, tags: &Tags) -> Result<Plan, String> {
        self.plan_with(&Lists::default(), files, current, tags)
    }

    /// The same with the `held` lists in place of those in the files.
    pub fn plan_with(
        &mut self,
        held: &Lists,
        files: &[ConfigFile],
        current: &Settings,
        tags: &Tags,
    ) -> Result<Plan, String> {
        let MergedSources { mut file, mut warnings } = merge(files, &self.sources.flags)?;
        held.apply(&mut file);
        let mut dynamic = current.reloaded(&file)?;
        values::discovery(&file)?;
        let errors: Vec<Diagnostic> = restart_errors(&file).collect();
        warnings.extend(errors.iter().map(restart_failure));
        let mut invalid: BTreeSet<String> = errors.into_iter().map(|error| error.key).collect();
        invalid.extend(values::log_level(&file).is_err().then(|| "log_level".to_owned()));
        invalid.extend(values::tags(&file).is_err().then(|| "tags".to_owned()));
        let mut waiting = self.sources.merged.keys_for_a_restart(&file);
        for key in keep_removed_tokens(&mut dynamic, &current.dynamic) {
            warnings.push(format!(
                "{key} was removed, but its last value stays in force until the agent restarts"
            ));
            waiting.push(key);
        }
        if tls::keep_addresses(&mut dynamic.tls, &current.dynamic.tls) {
            waiting.push("tls");
        }
        if !waiting.is_empty() {
            warnings.push(format!("restart the agent to apply these settings: {}", waiting.join(", ")));
        }
        let notices = values::notices(&file).into_iter().map(|(_, text)| text);
        self.changed_files = (self.sources.is_binary && files != self.sources.files).then(|| files.to_vec());
        self.duties.clone_from(&file.duties);
        Ok(Plan {
            duties: file.duties.clone(),
            notices: notices.chain(values::log_level(&file).err()).collect(),
            dynamic,
            tags: self.change_of_tags(&file, tags),
            configured_tags: values::tags(&file).ok(),
            warnings,
            unapplied: Unapplied { invalid, waiting },
        })
    }

    /// Checks that the next agent would start with these files. `Err` is the message for the operator.
    pub fn check_restart(&self, files: &[ConfigFile], current: &Settings) -> Result<(), String> {
        let file = merge(files, &self.sources.flags)?.file;
        current.reloaded(&file)?;
        restart_errors(&file).next().map_or(Ok(()), |error| Err(restart_failure(&error)))
    }

    /// Plans the change of tags. Fails if the settings have tags besides a tags file, because only commands change that
    /// file.
    fn change_of_tags(&mut self, file: &File, current: &Tags) -> Result<Option<TagChange>, String> {
        let mut set = values::tags(file)?;
        set.retain(|name, _| !is_reserved(name));
        let gone = |name: &&Text| !set.contains_key(*name);
        let delete: Vec<Text> = self.mentioned.iter().filter(gone).cloned().collect();
        self.mentioned.extend(set.keys().cloned());
        let is_there = set.iter().all(|(name, value)| current.get(name) == Some(value));
        let is_done = is_there && !delete.iter().any(|name| current.contains_key(name));
        Ok((!is_done).then_some(TagChange { delete, set }))
    }
}

/// Keeps the tokens whose absence admits more clients, so that a file that is missing by mistake does not open the agent.
/// Returns their keys.
fn keep_removed_tokens(new: &mut Dynamic, current: &Dynamic) -> Vec<&'static str> {
    let mut kept = Vec::new();
    for (key, token, last) in [
        ("rpc_auth", &mut new.rpc_auth, &current.rpc_auth),
        ("http_read_token", &mut new.http_read_token, &current.http_read_token),
    ] {
        if token.is_empty() && !last.is_empty() {
            token.clone_from(last);
            kept.push(key);
        }
    }
    kept
}

/// Reasons why the next start with these settings would fail. Settings that take effect at once are left out, because
/// their errors were already reported.
fn restart_errors(file: &File) -> impl Iterator<Item = Diagnostic> + use<> {
    let needs_no_facility = values::syslog(file).is_ok();
    // Lists of entries are dynamic, so their errors have already ended the reload.
    let refusals = file.refusals().map(|(key, reason)| Diagnostic::fatal(key, reason));
    let conflicts =
        values::conflicts(file).into_iter().map(|problem| Diagnostic::of(Severity::Fatal, problem));
    let problems = refusals.chain(conflicts).collect::<Vec<_>>().into_iter();
    problems.filter(move |problem| match problem.key.as_str() {
        "tags_file" => false,
        "syslog_facility" => !needs_no_facility,
        key => !find_setting(key).is_some_and(|setting| setting.reload),
    })
}

fn restart_failure(error: &Diagnostic) -> String {
    format!("the agent would fail to restart: '{}': {}", error.key, error.reason)
}
