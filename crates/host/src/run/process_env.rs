//! The process environment of the agent: its run directory, for files that last until reboot, and what exits with it.
//!
//! The run directory is the setting `run_dir`, systemd's first runtime directory for the service, or [`RUN_DIR`].
//! Agents on one machine may share it, so each uses its own file names. Invariant: the directory is used only if nobody
//! but root and this process's user can write to it.

use crate::fs::files::{self, path_error};
use crate::fs::path::{Dir, Entry};
use crate::os::process;
use crate::preflight::lints::is_called_serf;
use percent_encoding::percent_encode_byte;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::{fs, io};
use villein_config::enrollment::may_have_store;
use villein_config::{File, HEALTH_EXTENSION};
use villein_core::text::Text;
use villein_model::io::{ProcessEnv, Service};
use xxhash_rust::xxh64::xxh64;

/// Directory where neither the settings nor systemd name one.
const RUN_DIR: &str = "/run/villein";

/// Variable with the directories that systemd has made for a service.
const RUN_DIRS: &str = "RUNTIME_DIRECTORY";

/// Longest part of a node's name in the names of its files.
const NAME: usize = 40;

/// Programs that are the first process of a container only to start another one. They end with it.
const CARRIERS: [&str; 5] = ["tini", "docker-init", "podman-init", "catatonit", "dumb-init"];

/// Finds out the environment of this process, which runs the agent `name` with these settings. The text warns if there
/// can be no files in the run directory.
pub(crate) fn find(file: &File, name: &Text) -> (ProcessEnv, Option<String>) {
    let (run_files, warning) = match run_files(file, name) {
        Ok(files) => (files, None),
        Err(_) if !needs_run_files(file) => (Text::default(), None),
        Err(why) => {
            let warning = format!("duties will fail over when this agent restarts: {why} (see run_dir)");
            (Text::default(), Some(warning))
        }
    };
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let runs_systemd = Path::new("/run/systemd/system").is_dir();
    let surroundings = ProcessEnv {
        boot: process::boot().unwrap_or_default(),
        run_files,
        service: runs_systemd.then(|| service_of(&groups)).flatten(),
        is_first: is_first(),
    };
    (surroundings, warning)
}

/// Voters and duties need run files, and registrations use a directory that was named if there is no snapshot.
fn needs_run_files(file: &File) -> bool {
    !file.lease_voters.is_empty()
        || !file.duties.is_empty()
        || (file.run_dir.is_some() && file.snapshot_path.is_none())
}

/// The drains that the previous agent has stored in the run directory; empty if there are none.
pub(crate) fn saved_drains(file: &File, environment: &ProcessEnv) -> Result<String, String> {
    if file.snapshot_path.is_some() || environment.run_files.is_empty() {
        return Ok(String::new());
    }
    let path = Path::new(OsStr::from_bytes(&environment.run_files)).with_added_extension(HEALTH_EXTENSION);
    Ok(String::from_utf8_lossy(&files::read(&path)?.unwrap_or_default()).into_owned())
}

/// Beginning of the paths of this agent's files in the run directory; empty if it has none. Serf has no such directory, so
/// under that name it is created only for a setting that needs it.
fn run_files(file: &File, name: &Text) -> Result<Text, String> {
    if is_called_serf() && !needs_run_files(file) && !may_have_store(file) {
        return Ok(Text::default());
    }
    let dir = run_dir(file);
    open(&dir)?;
    Ok(dir.join(own_name(file, name)).into_os_string().into_vec().into())
}

/// The run directory. It need not exist.
fn run_dir(file: &File) -> PathBuf {
    let made = || {
        let dirs = std::env::var_os(RUN_DIRS)?;
        std::env::split_paths(&dirs).next().filter(|dir| dir.is_absolute())
    };
    file.run_dir.clone().or_else(made).unwrap_or_else(|| RUN_DIR.into())
}

/// Makes the run directory if it is missing, and checks it. `Err` is for instance `open PATH: permission denied`.
fn open(dir: &Path) -> Result<(), String> {
    let refused = |error: io::Error| path_error("open", dir, &error);

    // The components lack a trailing slash, with which the path would name no entry.
    Entry::named(dir.components().as_path()).and_then(|entry| entry.create_dir(0o755)).map_err(refused)?;

    let opened = Dir::open(dir).map_err(refused)?;
    if opened.is_shared() {
        return Err(format!("open {}: the directory is writable by other users", dir.display()));
    }
    opened.check_writable().map_err(refused)
}

/// Beginning of the names of this agent's files. The next agent with the same settings has the same one, and no other
/// agent of this machine: those in other network namespaces may have the same names and addresses.
fn own_name(file: &File, name: &Text) -> OsString {
    let path = |path: &Option<PathBuf>| {
        let path = path.as_ref().and_then(|path| std::path::absolute(path).ok()).unwrap_or_default();
        path.into_os_string().into_vec()
    };
    let text = |text: &Option<Text>| text.as_deref().unwrap_or_default().to_vec();
    let network = fs::read_link("/proc/self/ns/net").unwrap_or_default().into_os_string().into_vec();
    let parts = [
        name.to_vec(),
        text(&file.bind),
        text(&file.interface),
        text(&file.rpc_addr),
        path(&file.rpc_socket),
        path(&file.snapshot_path),
        network,
    ];
    let hash = parts.iter().fold(0, |hash, part| xxh64(part, hash));
    let mut own = String::new();
    for byte in name.iter().copied() {
        let is_plain =
            byte.is_ascii_alphanumeric() || b"-_".contains(&byte) || byte == b'.' && !own.is_empty();
        if own.len() >= NAME {
            break;
        } else if is_plain {
            own.push(char::from(byte));
        } else {
            own.push_str(percent_encode_byte(byte));
        }
    }
    OsStr::from_bytes(format!("{own}-{hash:016x}").as_bytes()).to_owned()
}

/// Service of systemd to which these control groups belong, as `/proc/self/cgroup` lists them.
fn service_of(groups: &str) -> Option<Service> {
    // Lines are `NUMBER:CONTROLLERS:PATH`. With version 1, systemd has a hierarchy of its own.
    let path = |controllers: &str| {
        let mut lines = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
        lines.find(|(known, path)| *known == controllers && *path != "/").map(|(_, path)| path)
    };
    let kind = |part: &str| part.rsplit_once('.').map_or_default(|(_, kind)| kind.to_owned());
    let mut parts = path("name=systemd").or_else(|| path(""))?.split('/').rev();
    let unit = parts.find(|part| ["service", "scope"].contains(&&*kind(part)))?;
    let is_of_user = parts.any(|part| part.starts_with("user@") && kind(part) == "service");
    // Nobody restarts a scope, such as the session of somebody who has logged in.
    (kind(unit) == "service").then(|| Service { unit: unit.to_owned(), is_of_user })
}

/// Whether the end of this process ends all others: it is the first one, or the only child of one that carries it.
fn is_first() -> bool {
    let carrier = || fs::read_to_string("/proc/1/comm").unwrap_or_default();
    std::process::id() == 1
        || std::os::unix::process::parent_id() == 1 && CARRIERS.contains(&carrier().trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::files::tests::TempDir;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn systemd_unit_is_found_by_cgroup() {
        let named = |unit: &str, is_of_user| Some(Service { unit: unit.to_owned(), is_of_user });
        let session = "/user.slice/user-1000.slice/user@1000.service";
        let cases = [
            ("0::/system.slice/villein.service\n".to_owned(), named("villein.service", false)),
            (
                "9:name=systemd:/system.slice/villein.service\n8:pids:/\n0::/\n".to_owned(),
                named("villein.service", false),
            ),
            (
                "0::/system.slice/system-villein.slice/villein@a.service/sub\n".to_owned(),
                named("villein@a.service", false),
            ),
            (format!("0::{session}/app.slice/villein.service\n"), named("villein.service", true)),
            ("0::/user.slice/user-0.slice/session-3.scope\n".to_owned(), None),
            (format!("0::{session}/app.slice/run-7.scope\n"), None),
            ("0::/system.slice/docker-0f3a.scope\n".to_owned(), None),
            ("0::/\n".to_owned(), None),
            (String::new(), None),
        ];
        for (groups, expected) in cases {
            assert_eq!(service_of(&groups), expected, "{groups}");
        }
    }

    #[test]
    fn agents_have_distinct_files() {
        let name = |file: File, name: &str| own_name(&file, &name.into()).into_string().expect("it is plain");
        let plain = name(File::default(), "web1");
        assert!(plain.starts_with("web1-") && plain.len() == 21, "{plain}");
        assert_eq!(name(File::default(), "web1"), plain);
        let others = [
            name(File::default(), "web2"),
            name(File { bind: Some("127.0.0.2".into()), ..File::default() }, "web1"),
            name(File { rpc_addr: Some("127.0.0.2:7373".into()), ..File::default() }, "web1"),
            name(File { snapshot_path: Some("s".into()), ..File::default() }, "web1"),
        ];
        assert!(others.iter().all(|other| *other != plain), "{others:?}");
        assert!(name(File::default(), "../a b").starts_with("%2E.%2Fa%20b-"));
        assert!(name(File::default(), &"ü".repeat(300)).len() < 80);
    }

    #[test]
    fn only_own_directory_is_used() {
        let dir = TempDir::new();
        let (new, file) = (dir.at("new"), dir.at("file"));
        assert_eq!((open(&new), open(&new)), (Ok(()), Ok(())), "it is made once");
        fs::set_permissions(&new, fs::Permissions::from_mode(0o777)).expect("it is ours");
        assert!(open(&new).is_err_and(|why| why.ends_with("is writable by other users")));
        fs::write(&file, "").expect("the directory can be written");
        assert_eq!(open(&file), Err(format!("open {}: not a directory", file.display())));
        assert!(open(&dir.at("none/new")).is_err());
    }
}
