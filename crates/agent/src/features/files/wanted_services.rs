//! The services that each template looks up by name, and whether its file has lost one of them.
//!
//! A name that no host offers is usually harmless: the service may come later. Only the file's past shows that the name has
//! cost it its instances, so that is kept in `SNAPSHOT.file-services`.
//!
//! Invariant: neither time nor a restart ends a loss. An instance, another template or a dismissal does.

use std::collections::{BTreeMap, BTreeSet};

use super::file::GeneratedFile;
use crate::cx::Cx;
use crate::cx::state_file::{Outcome, StateFile};
use serde::{Deserialize, Serialize};
use villein_core::time::{Duration, Instant};
use villein_core::wire::native;
use villein_model::io::{FileContents, FileId};
use villein_model::render::template::Template;
use villein_model::service::retirement::Retirement;
use villein_model::service::{ServiceName, Services, is_name};
use villein_template::Names;

/// Interval between checks for a dismissal, while a generated file has lost a service. It is well below `SERVICE_MISSED`, for
/// which a dismissal is announced.
const LOST_SERVICE_REVIEW: Duration = Duration::from_mins(1);

/// First bytes of the file. A [`Saved`] follows in postcard.
const MAGIC: &[u8] = b"villein file-services 1\n";

/// Each entry has a file's path, as it is shown, and its services.
type Saved = Vec<(String, Vec<(String, Supply)>)>;

/// Whether a service that a template reads is there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Supply {
    /// A host has an instance, in any state.
    Offered,
    Unknown,
    /// No host offers it, and the file has lost its instances because of that.
    Lost,
}

/// What one render has looked up. The names are in lower case.
#[derive(Clone, Debug, Default)]
pub(super) struct ServiceLookups {
    offered: BTreeSet<String>,
    unknown: BTreeSet<String>,
    /// Whether the template may list hosts that it does not find by the name of a service.
    has_other_entries: bool,
}

#[derive(Debug, Default)]
pub(super) struct WantedServices {
    by_path: BTreeMap<String, BTreeMap<String, Supply>>,
    is_opened: bool,
    /// Whether the file of the previous run has been read. No render counts before that.
    is_read: bool,
    review_at: Option<Instant>,
}

impl ServiceLookups {
    /// `named` are the services in the template's text, and `reads` the names that the render has asked for.
    pub(super) fn new(
        template: &Template,
        named: &BTreeSet<String>,
        reads: &Names,
        services: &Services,
    ) -> ServiceLookups {
        // A template that iterates over all services leaves no record of single names.
        let names: BTreeSet<String> = match reads.listed() {
            Some(names) => names.map(str::to_owned).collect(),
            None => named.clone(),
        };

        let has_other_entries =
            template.may_list_members() || template.reads_sites() || reads.listed().is_none();
        let mut lookups = ServiceLookups { has_other_entries, ..ServiceLookups::default() };
        for name in &names {
            // The call of a method, as in `services.get('web')`, looks the method's name up first.
            let is_method = template.text.contains(&format!(".{name}("));
            if is_method || !is_name(name.as_bytes()) || is_other_spelling(name, &names) {
                continue;
            }

            if services.providers_of(name.as_bytes()).next().is_some() {
                lookups.offered.insert(name.clone());
            } else {
                lookups.unknown.insert(name.clone());
            }
        }
        lookups
    }

    /// The services of a file after this render, given those of the render before.
    fn supplies(&self, before: &BTreeMap<String, Supply>) -> BTreeMap<String, Supply> {
        let was = |name: &String| before.get(name).copied();
        let is_read = |name: &String| self.offered.contains(name) || self.unknown.contains(name);

        let had_instances = before.values().any(|supply| *supply == Supply::Offered);
        let is_emptied = had_instances && self.offered.is_empty() && !self.has_other_entries;
        // A new name in the place of one that was needed inherits that need.
        let is_replaced = before.iter().any(|(name, supply)| *supply != Supply::Unknown && !is_read(name));

        // A name that was unknown all along is blamed only if there is no other.
        let has_new_gap = self.unknown.iter().any(|name| was(name) != Some(Supply::Unknown));
        let mut after: BTreeMap<String, Supply> =
            self.offered.iter().map(|name| (name.clone(), Supply::Offered)).collect();
        for name in &self.unknown {
            let is_lost = match was(name) {
                Some(Supply::Lost) => true,
                Some(Supply::Offered) => is_emptied,
                Some(Supply::Unknown) => is_emptied && !has_new_gap,
                None => is_emptied || is_replaced,
            };
            after.insert(name.clone(), if is_lost { Supply::Lost } else { Supply::Unknown });
        }
        after
    }
}

/// A render also asks for `a-b` when the template has `a_b`, to suggest that spelling.
fn is_other_spelling(name: &str, all: &BTreeSet<String>) -> bool {
    name.contains('-') && all.iter().any(|other| other != name && other.replace('_', "-") == name)
}

impl WantedServices {
    /// Forgets the files that are no longer configured, and begins to read the stored state once there is a template.
    pub(super) fn on_reload<'a>(&mut self, files: impl Iterator<Item = &'a GeneratedFile>, cx: &mut Cx<'_>) {
        let paths = template_paths(files);
        if !paths.is_empty() && !std::mem::replace(&mut self.is_opened, true) {
            self.is_read = !StateFile::FileServices.open(true, cx);
        }
        self.keep_only(&paths, cx);
    }

    /// A missing or damaged file counts as empty.
    pub(super) fn on_file<'a>(
        &mut self,
        id: FileId,
        result: &Result<Option<FileContents>, &str>,
        files: impl Iterator<Item = &'a GeneratedFile>,
        cx: &mut Cx<'_>,
    ) {
        let Some(Outcome::Read(stored)) = StateFile::FileServices.on_file(id, result, cx) else { return };
        let saved = stored.and_then(decode).unwrap_or_default();
        self.by_path = saved.into_iter().map(|(path, all)| (path, all.into_iter().collect())).collect();
        self.is_read = true;

        let files: Vec<&GeneratedFile> = files.collect();
        self.keep_only(&template_paths(files.iter().copied()), cx);
        for file in files {
            self.on_round_ended(file, cx);
        }
        self.schedule_review(cx);
    }

    /// Takes the lookups of a render, if the file has its result.
    pub(super) fn on_round_ended(&mut self, file: &GeneratedFile, cx: &mut Cx<'_>) {
        let Some(lookups) = file.service_lookups.as_ref().filter(|_| self.is_read && file.is_current())
        else {
            return;
        };
        let path = file.shown();
        let before = self.by_path.remove(&path).unwrap_or_default();
        let after = lookups.supplies(&before);

        let has_changed = after != before;
        if !after.is_empty() {
            self.by_path.insert(path, after);
        }
        if has_changed {
            self.save(cx);
        }
    }

    /// Ends the losses that an operator has dismissed.
    pub(super) fn on_tick(&mut self, cx: &mut Cx<'_>) {
        if self.review_at.take_if(|at| *at <= cx.clock.now).is_none() {
            return;
        }

        // An agent that has not caught up may have its lists from the disk.
        let hosts = cx.lists.iter().filter(|_| cx.stale_services().is_none());
        let retired = Retirement::among(hosts.filter_map(|(host, _)| cx.confirmed_list(host)));
        for (name, supply) in self.by_path.values_mut().flatten() {
            let is_dismissed = retired.get(&ServiceName(name.clone())) == Some(&Retirement::Dismissed);
            if *supply == Supply::Lost && is_dismissed {
                *supply = Supply::Unknown;
            }
        }
        self.save(cx);
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.review_at
    }

    /// The path and the service, for each service with this supply.
    pub(super) fn with(&self, wanted: Supply) -> impl Iterator<Item = (&str, &str)> {
        self.by_path.iter().flat_map(move |(path, all)| {
            all.iter().filter(move |(_, supply)| **supply == wanted).map(|(name, _)| (&**path, &**name))
        })
    }

    /// `None` if the template of this file does not read the service.
    pub(super) fn supply(&self, path: &str, service: &str) -> Option<Supply> {
        self.by_path.get(path)?.get(&service.to_ascii_lowercase()).copied()
    }

    fn keep_only(&mut self, paths: &BTreeSet<String>, cx: &mut Cx<'_>) {
        let count = self.by_path.len();
        self.by_path.retain(|path, _| paths.contains(path));
        if self.by_path.len() != count {
            self.save(cx);
        }
    }

    fn schedule_review(&mut self, cx: &Cx<'_>) {
        let has_losses = self.with(Supply::Lost).next().is_some();
        self.review_at = has_losses.then(|| self.review_at.unwrap_or(cx.clock.now + LOST_SERVICE_REVIEW));
    }

    fn save(&mut self, cx: &mut Cx<'_>) {
        self.schedule_review(cx);

        let entries = self.by_path.iter();
        let saved: Saved =
            entries.map(|(path, all)| (path.clone(), all.clone().into_iter().collect())).collect();
        if saved.is_empty() {
            StateFile::FileServices.remove(cx);
        } else {
            StateFile::FileServices.write(encode(&saved), cx);
        }
    }
}

fn template_paths<'a>(files: impl Iterator<Item = &'a GeneratedFile>) -> BTreeSet<String> {
    files.filter(|file| file.is_from_template()).map(GeneratedFile::shown).collect()
}

fn decode(file: &[u8]) -> Option<Saved> {
    let saved: Saved = postcard::from_bytes(file.strip_prefix(MAGIC)?).ok()?;
    let are_names = saved.iter().flat_map(|(_, all)| all).all(|(name, _)| is_name(name.as_bytes()));
    are_names.then_some(saved)
}

fn encode(saved: &Saved) -> Vec<u8> {
    let mut file = MAGIC.to_vec();
    native::append(saved, &mut file);
    file
}

/// Decodes a file and encodes it again, for the fuzzer. `None` if the file is damaged.
pub fn rewrite(file: &[u8]) -> Option<Vec<u8>> {
    decode(file).as_ref().map(encode)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// The lost services after these renders. Each has its names, with `?` after the unknown ones, and `*` for other entries.
    fn lost_after(renders: &[&str]) -> String {
        let mut supplies = BTreeMap::new();
        for render in renders {
            let words = || render.split_whitespace();
            let lookups = ServiceLookups {
                offered: words().filter(|word| !word.ends_with(['?', '*'])).map(str::to_owned).collect(),
                unknown: words().filter_map(|word| word.strip_suffix('?')).map(str::to_owned).collect(),
                has_other_entries: render.contains('*'),
            };
            supplies = lookups.supplies(&supplies);
            assert_eq!(lookups.supplies(&supplies), supplies, "a repeated render changes nothing");
        }
        let lost = supplies.into_iter().filter(|(_, supply)| *supply == Supply::Lost);
        lost.map(|(name, _)| name).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn unknown_service_is_lost_only_if_it_has_cost_the_file_its_instances() {
        for (renders, lost) in [
            (&["web? api?"][..], ""),
            (&["web api?", "shop api?"], ""),
            (&["web", "web shop?"], ""),
            (&["web canary", "web canary?"], ""),
            (&["canary *", "canary? *"], ""),
            (&["web api?", "wbe? api?"], "wbe"),
            (&["web api?", "web? api?"], "web"),
            (&["web api?", "api?"], "api"),
            (&["web db", "front? db"], "front"),
            (&["web", "wbe?", "wbe? db"], "wbe"),
            (&["web", "wbe?", "web"], ""),
            (&["web", "wbe?", "weeb?"], "weeb"),
        ] {
            assert_eq!(lost_after(renders), lost, "{renders:?}");
        }
    }

    proptest! {
        #[test]
        fn damaged_file_is_refused_or_stable(index: prop::sample::Index, byte: u8) {
            let mut file = encode(&vec![("/etc/lb".into(), vec![("web".into(), Supply::Lost)])]);
            prop_assert_eq!(rewrite(&file), Some(file.clone()));

            *index.get_mut(&mut file) = byte;
            let once = rewrite(&file);
            prop_assert_eq!(once.as_deref().and_then(rewrite), once);
        }
    }
}
