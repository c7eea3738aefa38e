//! What `render TEMPLATE` learns from the agent's entries in `files`: its mirrored directories, and whether it fills that template
//! in from other members. The entry chooses those, not the template, so such a preview would mislead.

use crate::args::RenderArgs;
use crate::commands::for_stderr;
use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};
use villein_client::{connect_quietly, warn};
use villein_model::render::Form;
use villein_model::render::mirrored::{Mirrored, file_name};
use villein_rpc::Request;
use villein_rpc::config::Configuration;
use villein_rpc::system::os_words;

/// The text values of one entry, by keys such as `service` and `tags[role]`.
type Entry = BTreeMap<String, String>;

/// Says nothing to a user who may not read the agent's settings.
pub(super) fn warn_of_other_settings(template: &Path, args: &RenderArgs) {
    let Ok(template) = fs::canonicalize(template) else { return };
    let Some(mut client) = connect_quietly(&args.rpc) else { return };
    let Ok(config) = client.call::<Configuration>(&Request::Config) else { return };

    let mut entries = entries(&config);
    entries.retain(|entry| {
        entry.get("template").and_then(|path| fs::canonicalize(path).ok()).as_ref() == Some(&template)
    });
    let given = given_flags(args);
    if entries.iter().any(|entry| flags(entry) == given) {
        return;
    }

    for entry in entries {
        let path = entry.get("path").map_or("", String::as_str);
        let flags = flags(&entry).join(" ");
        let advice = if flags.is_empty() { "omit the filters".to_owned() } else { format!("use {flags}") };
        warn(&for_stderr(&format!(
            "The agent generates {path} from this template with other settings. To choose the same members, {advice}; \
             'villein reload -dry-run' shows exactly what the agent would write."
        )));
    }
}

/// The directories that the agent mirrors, with the files that are in them now. Other programs may have added some.
pub(super) fn mirrored(form: &Form, args: &RenderArgs) -> Result<Mirrored, String> {
    if !matches!(form, Form::Template(template) if template.reads_mirrors()) {
        return Ok(Mirrored::default());
    }
    let config = connect_quietly(&args.rpc).and_then(|mut client| client.call(&Request::Config).ok());
    let config: Configuration =
        config.ok_or("cannot ask the agent which directories it mirrors: run 'sudo villein render'")?;

    let mirrors =
        entries(&config).into_iter().filter(|entry| entry.get("prefix").is_some_and(|text| !text.is_empty()));
    let directories = mirrors.filter_map(|mut entry| entry.remove("path"));
    directories
        .map(|directory| match file_names(&directory) {
            Ok(names) => Ok((directory.into(), names)),
            Err(error) => Err(format!("read {directory}: {}", os_words(&error))),
        })
        .collect()
}

fn file_names(directory: &str) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    let all = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(names),
        all => all?,
    };
    for entry in all {
        let entry = entry?;
        if let Ok(name) = file_name(entry.file_name().as_encoded_bytes())
            && !entry.file_type()?.is_dir()
        {
            names.push(name.to_owned());
        }
    }
    names.sort();
    Ok(names)
}

fn entries(config: &Configuration) -> Vec<Entry> {
    let mut by_index = BTreeMap::<String, Entry>::new();
    for row in &config.settings {
        let key = row.key.to_string();
        if let Some((index, field)) = key.strip_prefix("files[").and_then(|rest| rest.split_once("]."))
            && let Ok(value) = serde_json::from_slice(&row.value)
        {
            by_index.entry(index.to_owned()).or_default().insert(field.to_owned(), value);
        }
    }
    by_index.into_values().collect()
}

/// The flags that choose an entry's members, sorted.
fn flags(entry: &Entry) -> Vec<String> {
    let mut flags = Vec::new();
    for (key, value) in entry.iter().filter(|(_, value)| !value.is_empty()) {
        if let Some(tag) = key.strip_prefix("tags[").and_then(|rest| rest.strip_suffix(']')) {
            flags.push(format!("-tag={tag}={value}"));
        } else if matches!(key.as_str(), "service" | "status" | "name") {
            flags.push(format!("-{key}={value}"));
        }
    }
    flags.sort();
    flags
}

fn given_flags(args: &RenderArgs) -> Vec<String> {
    let mut flags: Vec<String> = args.services.iter().map(|service| format!("-service={service}")).collect();
    flags.extend(args.tags.iter().map(|tag| format!("-tag={tag}")));
    for (name, value) in [("status", &args.status), ("name", &args.name)] {
        flags.extend((!value.is_empty()).then(|| format!("-{name}={value}")));
    }
    flags.sort();
    flags
}
