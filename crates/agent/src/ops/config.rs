//! Answers `config`: the settings in effect, those that are ignored, and those that wait for a restart.
//!
//! Values come from the last accepted files, or from the files at the start if their change needs a restart. Nothing is
//! prepared or cached, so an agent that is never asked only keeps the text of those files. Invariant: where a command, a state
//! file or the cluster can override a setting, the value is read from the part of the agent that uses it.

use crate::cx::Cx;
use crate::cx::log::level_name;
use crate::cx::request::{RequestId, Response};
use crate::view::View;
use serde_json::Value;
use std::path::Path;
use villein_config::listing::leaves::{self, HIDDEN};
use villein_config::listing::{Listing, Row, Source};
use villein_config::merge::merge;
use villein_config::raw::find_setting;
use villein_config::reload::{Reloader, Unapplied};
use villein_config::{File, Settings, values};
use villein_core::crypto::Keyring;
use villein_model::tags::is_reserved;
use villein_rpc::Reply;
use villein_rpc::config::Configuration;

const KEY: &str = "encrypt_key";

/// The source of a value that a reload has not replaced, although the files no longer have it.
const EARLIER: Source = Source::State("an earlier configuration");

const INVALID: &str = "invalid, so the agent would fail to restart";

pub(crate) fn respond(client: RequestId, reloader: &Reloader, view: View<'_>, cx: &mut Cx<'_>) {
    let response = match configuration(reloader, view, cx) {
        Ok(reply) => Response::Body(Reply::Config(reply)),
        Err(why) => Response::Done(Err(why)),
    };
    cx.respond(client, response);
}

fn configuration(reloader: &Reloader, view: View<'_>, cx: &Cx<'_>) -> Result<Configuration, String> {
    let sources = reloader.sources();
    if !sources.is_binary {
        // Such a program can give its agent values that no file or flag has.
        return Err("this agent is part of another program; 'villein config PATH' shows its files".to_owned());
    }

    let mut at_start = Listing::new(&sources.files, &sources.flags)?;
    let mut listing = match reloader.changed_files() {
        Some(files) => Listing::new(files, &sources.flags)?,
        None => at_start.clone(),
    };
    let keys = KeyRows {
        at_start: at_start.take(|row| row.key == KEY).pop(),
        latest: listing.take(|row| row.key == KEY).pop(),
    };

    let unapplied = view.local.config.unapplied();
    undo_unapplied(&mut listing, at_start, unapplied, cx.settings);
    undo_held_lists(&mut listing, reloader, cx.settings)?;
    apply_keyring(&mut listing, keys, &sources.merged, unapplied, cx);
    apply_tags(&mut listing, view, cx);
    apply_enrollment(&mut listing, cx.settings);
    apply_store(&mut listing, cx);
    apply_environment(&mut listing, cx.settings);

    for row in listing.pending.iter_mut().filter(|row| unapplied.invalid.contains(row.setting())) {
        row.note = INVALID.into();
    }
    Ok(Configuration { reload_failed: view.local.config.is_rejected(), ..listing.into_reply() })
}

/// Replaces the `files` and `duties` of the latest files if their change was held back or taken back.
fn undo_held_lists(listing: &mut Listing, reloader: &Reloader, settings: &Settings) -> Result<(), String> {
    let accepted = merge(reloader.accepted_files(), &reloader.sources().flags)?.file;
    let mut running = accepted.clone();
    reloader.running_lists(settings).apply(&mut running);

    for key in accepted.differing_settings(&running).into_iter().map(|setting| setting.key) {
        listing.ignore(|row| row.setting() == key, "its change was refused or taken back");
        let rows = Listing::new(&[], &running)?.take(|row| row.setting() == key);
        listing.settings.extend(rows.into_iter().map(|row| Row { source: EARLIER, ..row }));
    }
    Ok(())
}

/// Replaces the values of the latest files that no reload has applied.
fn undo_unapplied(listing: &mut Listing, mut at_start: Listing, unapplied: &Unapplied, settings: &Settings) {
    for &key in unapplied.waiting.iter().filter(|key| **key != KEY) {
        let latest = listing.take(|row| row.setting() == key);
        if latest.is_empty() {
            listing.pending.push(removed(key));
        }
        listing.pending.extend(latest);

        // Of the settings that a reload applies, only a token that was removed has to wait.
        if find_setting(key).is_some_and(|setting| setting.reload) {
            listing.fill(key, HIDDEN.into(), EARLIER);
        } else {
            listing.settings.extend(at_start.take(|row| row.setting() == key));
        }
    }

    if unapplied.invalid.contains("log_level") {
        listing.ignore(|row| row.key == "log_level", INVALID);
        listing.fill("log_level", level_name(settings.dynamic.log_level).to_lowercase().into(), EARLIER);
    }
}

/// Where `encrypt_key` was set at the start, and where it is set now.
struct KeyRows {
    at_start: Option<Row>,
    latest: Option<Row>,
}

/// Lists the source of the primary key.
fn apply_keyring(listing: &mut Listing, rows: KeyRows, at_start: &File, unapplied: &Unapplied, cx: &Cx<'_>) {
    let primary = cx.node.keyring().map(Keyring::primary);
    let is_valid = !unapplied.invalid.contains(KEY);
    if is_valid && cx.settings.dynamic.configured_key.as_ref() == primary {
        listing.settings.extend(rows.latest);
        return;
    }

    let has_file = cx.settings.keyring_file.is_some();
    if has_file {
        listing.fill(KEY, HIDDEN.into(), Source::State("the keyring file"));
    } else if values::key(at_start).ok().flatten().and_then(Result::ok).as_ref() == primary {
        listing.settings.extend(rows.at_start);
    } else {
        listing.fill(KEY, HIDDEN.into(), Source::State("a key change at run time"));
    }

    if has_file && is_valid {
        // A host that has never joined takes a corrected key, but only its state files can prove that.
        let may_be_correction = unapplied.waiting.contains(&KEY) && cx.node.members().nth(1).is_none();
        let note = if may_be_correction {
            "the keyring file overrides it; 'villein validate' says whether a restart replaces that file"
        } else {
            "the keyring file overrides it"
        };
        listing.ignored.extend(rows.latest.map(|row| row.noted(note)));
    } else {
        listing.pending.push(rows.latest.unwrap_or_else(|| removed(KEY)));
    }
}

/// Lists the tags that the node announces.
fn apply_tags(listing: &mut Listing, view: View<'_>, cx: &Cx<'_>) {
    let commanded = view.features.cluster.report().runtime_tags;
    let mut announced = cx.node.local_member().tags;
    announced.retain(|name, _| !is_reserved(name));

    let has_file = cx.settings.tags_file.is_some();
    for row in listing.take(|row| row.tag().is_some()) {
        let name = row.tag().expect("only tags were taken");
        if commanded.contains(&name) {
            listing.ignored.push(row.noted("changed by 'villein tags'"));
        } else if announced.get(&name).is_some_and(|value| leaves::text(value) == row.value) {
            announced.remove(&name);
            listing.settings.push(row);
        } else {
            let note = if has_file { "the tags file overrides it" } else { "not announced; see the log" };
            listing.ignored.push(row.noted(note));
        }
    }

    for (name, value) in announced {
        let source = if has_file {
            Source::State("the tags file")
        } else if commanded.contains(&name) {
            Source::State("villein tags")
        } else {
            EARLIER
        };
        listing.fill(&format!("tags[{name}]"), leaves::text(&value), source);
    }
}

/// Adds what `init` or a join token has set.
fn apply_enrollment(listing: &mut Listing, settings: &Settings) {
    const TOKEN: Source = Source::State("the join token");

    match &settings.keyring_file {
        Some(path) => {
            listing.fill(
                "keyring_file",
                path.to_string_lossy().into(),
                Source::State("villein init, join or keys"),
            );
        }
        None => {
            listing.ignore(|row| row.key == "keyring_file", "'villein voters reset' has removed the file");
        }
    }
    if !settings.node.label.is_empty() {
        listing.fill("label", leaves::text(&settings.node.label), TOKEN);
    }
    if let Some(store) = settings.token_store {
        listing.fill("store_id", format!("{store:016x}").into(), TOKEN);
    }

    let configured = listing.settings.iter().filter(|row| row.setting() == "retry_join").count();
    for (at, seed) in settings.retry_join.iter().enumerate().skip(configured) {
        listing.fill(&format!("retry_join[{at}]"), seed.as_str().into(), TOKEN);
    }
}

/// The store's voter list replaces the configured one, and has a lease time of its own.
fn apply_store(listing: &mut Listing, cx: &Cx<'_>) {
    const OVERRIDDEN: &str = "the store overrides it";

    if cx.voters.managed().is_none() {
        return;
    }
    listing.ignore(|row| row.setting() == "lease_voters", OVERRIDDEN);
    if cx.voters.lease_time != cx.settings.lease_time {
        listing.ignore(|row| row.key == "lease_time", OVERRIDDEN);
        listing.fill("lease_time", leaves::duration(cx.voters.lease_time), Source::State("the store"));
    }
    for row in listing.pending.iter_mut().filter(|row| matches!(row.setting(), "lease_voters" | "lease_time"))
    {
        row.note = OVERRIDDEN.into();
    }
}

/// Adds what the host has decided at the start.
fn apply_environment(listing: &mut Listing, settings: &Settings) {
    listing.fill("node_name", leaves::text(&settings.node.name), Source::Environment("the host name"));

    if settings.runtime_name != "glommio" {
        let is_glommio = |row: &Row| row.key == "runtime" && row.value == "glommio";
        listing.ignore(is_glommio, "unavailable, so the agent runs on smol");
    }

    let run_files = settings.process_env.run_files.to_string();
    if let Some(dir) = Path::new(&run_files).parent().filter(|dir| *dir != Path::new("/run/villein")) {
        listing.fill("run_dir", dir.to_string_lossy().into(), Source::Environment("$RUNTIME_DIRECTORY"));
    }
}

fn removed(key: &str) -> Row {
    Row::new(key, Value::Null, Source::Default).noted("no longer set")
}
