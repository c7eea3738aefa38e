//! Compares the configuration on disk with what runs, for the warnings of [`ConfigState`](crate::monitor::config::ConfigState).
//!
//! After a refusal or a rollback, the `files` and `duties` that run are not those of the accepted configuration. So they are compared
//! with the entries and the templates in use. Invariant: white space, and the division into files, make no difference.

use crate::cx::Cx;
use crate::monitor::config::OnDisk;
use crate::view::View;
use villein_config::File;
use villein_config::entry::file::{FileRule, Source};
use villein_config::merge::merge;
use villein_config::reload::Reloader;
use villein_model::io::preflight::Review;
use villein_model::io::{ConfigFile, FileContents};
use villein_model::render::template::Template;

/// `None` if the driver has not looked.
pub(crate) fn compare(review: &Review, reloader: &Reloader, view: View<'_>, cx: &Cx<'_>) -> Option<OnDisk> {
    let (files, templates) = match review {
        Review::Skipped => return None,
        Review::Refused => return Some(OnDisk::Invalid),
        Review::Read { files, templates } => (files, templates),
    };

    // Nearly every review ends here, without parsing anything.
    let is_accepted = files == reloader.accepted_files();
    if is_accepted && view.local.config.setback().is_none() {
        return Some(OnDisk::Same);
    }

    let Ok(plan) = reloader.clone().plan(files, cx.settings, &cx.node.local_member().tags) else {
        return Some(OnDisk::Invalid);
    };
    let has_same_settings =
        is_accepted || other_settings(files, reloader) == other_settings(reloader.accepted_files(), reloader);
    // An error that a reload has accepted has its warning already.
    if !has_same_settings && !plan.unapplied.invalid.is_empty() {
        return Some(OnDisk::Invalid);
    }

    let (proposed, running) = (&plan.dynamic.files, &cx.settings.dynamic.files);
    let is_same = has_same_settings
        && plan.dynamic.duties == cx.settings.dynamic.duties
        && proposed.len() == running.len()
        && proposed.iter().all(|rule| running.iter().any(|other| other.is_same(rule)))
        && proposed.iter().all(|rule| has_same_template(rule, templates, view));
    Some(if is_same { OnDisk::Same } else { OnDisk::Different })
}

/// All settings but the entries of generated files and duties.
fn other_settings(files: &[ConfigFile], reloader: &Reloader) -> Option<File> {
    let mut merged = merge(files, &reloader.sources().flags).ok()?.file;
    merged.files.clear();
    merged.duties.clear();
    Some(merged)
}

fn has_same_template(rule: &FileRule, templates: &[(Vec<u8>, FileContents)], view: View<'_>) -> bool {
    template_of(rule, templates).as_ref() == view.features.files.report().template_in_use(&rule.plan.path)
}

/// The template of an entry, if it is among those that the driver has read, and is text.
pub(crate) fn template_of(rule: &FileRule, templates: &[(Vec<u8>, FileContents)]) -> Option<Template> {
    let Source::Template(path) = &rule.source else { return None };
    let (_, contents) = templates.iter().find(|(other, _)| other == path.as_os_str().as_encoded_bytes())?;
    Template::read(path, &contents.0).ok()
}
