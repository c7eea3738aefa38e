//! `from-consul`: prints the services, checks and node metadata of Consul's configuration as one of Villein's files.

use std::ffi::OsStr;
use std::fs;
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use villein_agent::api::consul::translate::{Translation, translate};
use villein_client::{Failure, Outcome, warn};
use villein_host::fs::path::open_input;
use villein_host::limits::CONFIG_BYTES;
use villein_host::net::aliases;
use villein_model::io::ConfigFile;
use villein_rpc::system::os_words;

use crate::args::FromConsulArgs;

pub(crate) fn run(args: &FromConsulArgs, out: &mut impl Write) -> Outcome {
    if args.words.is_empty() {
        return Err(Failure::Misuse(Some(
            "from-consul takes Consul's files or directories, such as /etc/consul.d",
        )));
    }
    let unreadable = |path: &Path, error| {
        Failure::Remark(format!("Cannot read {}: {}", path.display(), os_words(&error)).into())
    };
    let mut files = Vec::new();
    let mut room = CONFIG_BYTES;
    for given in args.words.iter().map(|word| Path::new(OsStr::from_bytes(word))) {
        for path in expand(given).map_err(|error| unreadable(given, error))? {
            let mut bytes = Vec::new();
            open_input(&path)
                .and_then(|file| file.take(room as u64 + 1).read_to_end(&mut bytes))
                .map_err(|error| unreadable(&path, error))?;
            room = room.checked_sub(bytes.len()).ok_or_else(|| too_large(&path))?;
            files.push(ConfigFile { path: path.display().to_string(), bytes });
        }
    }
    if files.is_empty() {
        return Err(Failure::Remark("There is no *.hcl or *.json file to translate.".into()));
    }
    let Translation { config, omitted, warnings, notes } = translate(&files, &aliases::find());
    out.write_all(config.as_bytes())?;
    for line in notes
        .iter()
        .map(|line| format!("Note: {line}"))
        .chain(warnings.iter().chain(&omitted).map(|line| format!("Warning: {line}")))
    {
        warn(&line);
    }
    if omitted.is_empty() { Ok(()) } else { Err(Failure::AlreadyReported) }
}

fn too_large(path: &Path) -> Failure {
    let limit = CONFIG_BYTES >> 20;
    let why = format!("the input exceeds {limit} MiB. Name only Consul's configuration files.");
    Failure::Remark(format!("Cannot read {}: {why}", path.display()).into())
}

/// The file itself, or those that Consul would read in a directory.
fn expand(path: &Path) -> io::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut all = fs::read_dir(path)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    all.retain(|path| path.extension().is_some_and(|end| end == "json" || end == "hcl") && !path.is_dir());
    all.sort();
    Ok(all)
}
