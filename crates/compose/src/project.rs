//! Runs `docker compose` for one project, with the user's options. Only Compose reads the user's files.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{File, TryLockError};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{env, io, thread};

use rustix::io::{FdFlags, fcntl_setfd};
use serde_json::{Value, json};
use villein_client::{Failure, Outcome, warn};
use villein_host::fs::path::Dir;
use villein_model::text::compose::{DryRun, warnings};
use villein_rpc::Text;
use villein_rpc::system::os_words;

use super::definition::Definition;
use super::docker::{self, decode};
use super::failure;
use super::files::{Files, MAIN, OVERRIDES, Selection, first_in};
use crate::Options;

/// Pause between two attempts to lock a project.
const LOCK_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Project<'a> {
    /// Where Compose finds its files.
    pub(super) dir: PathBuf,
    /// Where Compose runs. It differs only with `-project-directory`.
    current_dir: PathBuf,
    /// What Compose has warned of while it read the project, and in dry runs.
    warnings: RefCell<BTreeSet<String>>,
    args: &'a Options,
    program: &'static [&'static str],
    _lock: File,
}

impl Project<'_> {
    /// Finds the project as Compose does, and waits until no other `villein compose` works on it.
    pub(super) fn open(args: &Options) -> Result<Project<'_>, Failure> {
        if args.files.iter().any(|file| *file == "-") {
            return Err(failure("-f needs a file, because Compose reads it several times."));
        }
        let find = |dir: &Path| logical(dir).map_err(|error| unusable(dir, &error));
        let given = find(path(&args.dir))?;
        let start = match &args.project_directory {
            Some(dir) if args.files.is_empty() => find(&given.join(path(dir)))?,
            _ => given.clone(),
        };

        let has_flags = !args.files.is_empty() || !args.env_files.is_empty();
        let may_name_files =
            has_flags || env::var_os("COMPOSE_FILE").is_some() || start.join(".env").exists();
        let Some(dir) = start.ancestors().find(|dir| may_name_files || first_in(dir, MAIN).is_some()) else {
            return Err(failure(format!(
                "There is no compose.yaml in {}: change to the project, or use -dir or -f.",
                start.display()
            )));
        };
        let first = args.files.first().map(|file| dir.join(path(file)));
        let lock = lock(first.as_deref().and_then(Path::parent).unwrap_or(dir), args.timeout)?;
        let mut project = Project {
            dir: dir.to_owned(),
            current_dir: if args.project_directory.is_some() { given } else { dir.to_owned() },
            warnings: RefCell::default(),
            args,
            program: &["docker", "compose"],
            _lock: lock,
        };
        let version = |project: &Project<'_>| docker::run(project.plain().args(["version", "--short"]), "");
        if version(&project).is_err() {
            project.program = &["docker-compose"];
            if !version(&project).is_ok_and(|(version, _)| !version.starts_with("1.")) {
                return Err(failure("Cannot run 'docker compose': install Docker Compose 2.20 or later."));
            }
        }
        Ok(project)
    }

    /// All services, with those of inactive profiles as far as Compose can load them on this host.
    pub(super) fn definition(&self) -> Result<Definition, Failure> {
        let (mut definition, stderr) = resolve(&mut self.command())?;
        self.warnings.borrow_mut().extend(warnings(&stderr));
        definition.services.values_mut().for_each(|service| service.is_active = true);
        if let Ok((all, _)) = resolve(self.command().arg("--profile=*")) {
            definition.is_complete = true;
            definition.add(all);
            return Ok(definition);
        }
        for profile in self.compose(&["config", "--no-consistency", "--profiles"])?.lines() {
            if let Ok((more, _)) = resolve(self.command().args(["--profile", profile])) {
                definition.add(more);
            }
        }
        Ok(definition)
    }

    /// The active services as they would be if this variable were set. A number is valid in most places.
    pub(super) fn definition_with(&self, variable: &str) -> Result<Definition, Failure> {
        Ok(resolve(self.command().env(variable, "1"))?.0)
    }

    pub(super) fn warnings(&self) -> BTreeSet<String> {
        self.warnings.borrow().clone()
    }

    /// The variables that name files may be in `.env`, so Compose expands them, in a project that has nothing else.
    pub(super) fn files(&self) -> Result<Files, Failure> {
        let labels = json!({"files": "${COMPOSE_FILE:-}", "separator": "${COMPOSE_PATH_SEPARATOR:-:}", "env": "${COMPOSE_ENV_FILES:-}"});
        let probe = json!({"name": "probe", "services": {"probe": {"image": "probe", "labels": labels}}});
        let mut command = self.plain();
        add_option(&mut command, "--env-file", &self.args.env_files);
        add_option(&mut command, "--project-directory", self.args.project_directory.as_slice());
        let (json, _) =
            docker::run(command.args(["--file=-", "config", "--format=json"]), &probe.to_string())?;
        let found: Value = decode(&json)?;
        let variable = |name| found["services"]["probe"]["labels"][name].as_str().unwrap_or_default();
        let [files, env] =
            [&self.args.files, &self.args.env_files].map(|all| all.iter().map(Text::to_string).collect());
        let defaults = [MAIN, OVERRIDES].map(|names| first_in(&self.dir, names));
        Ok(Files {
            dir: self.dir.clone(),
            compose: Selection::new(files, variable("files"), variable("separator"), &defaults),
            env: Selection::new(env, variable("env"), ",", &[Some(".env")]),
            separator: variable("separator").to_owned(),
        })
    }

    /// Whether `docker compose` can load the project in a new shell, without any option.
    pub(super) fn loads_without_options(&self) -> bool {
        let mut command = self.plain();
        command.current_dir(&self.dir).env("PWD", &self.dir).env_remove("COMPOSE_FILE");
        docker::run(command.args(["config", "--quiet"]), "").is_ok()
    }

    /// What `up` would do to a service that has so many containers.
    pub(super) fn dry_run(&self, service: &str, containers: usize) -> Result<DryRun, Failure> {
        let (mut command, scale) = (self.command(), format!("--scale={service}={}", containers.max(1)));
        command.args([
            "--dry-run",
            "up",
            "--no-start",
            "--no-deps",
            "--no-build",
            "--pull=never",
            &scale,
            "--",
            service,
        ]);
        let (stdout, stderr) = docker::run(&mut command, "")?;
        self.warnings.borrow_mut().extend(warnings(&stderr));
        Ok(DryRun::parse(&format!("{stdout}\n{stderr}")))
    }

    /// Brings one service to so many running containers. Its image is there already.
    pub(super) fn up(&self, service: &str, replicas: usize, flags: &[&str]) -> Outcome {
        let scale = format!("--scale={service}={replicas}");
        self.compose(
            &[
                &["up", "--detach", "--no-deps", "--no-build", "--pull=never", &scale],
                flags,
                &["--", service],
            ]
            .concat(),
        )
        .map(drop)
    }

    pub(super) fn compose(&self, args: &[&str]) -> Result<String, Failure> {
        Ok(docker::run(self.command().args(args), "")?.0)
    }

    fn command(&self) -> Command {
        let (mut command, args) = (self.plain(), self.args);
        add_option(&mut command, "--file", &args.files);
        add_option(&mut command, "--env-file", &args.env_files);
        add_option(&mut command, "--project-directory", args.project_directory.as_slice());
        add_option(&mut command, "--project-name", args.name.as_slice());
        add_option(&mut command, "--profile", &args.profiles);
        command
    }

    fn plain(&self) -> Command {
        let mut command = Command::new(self.program[0]);
        command.args(&self.program[1..]).current_dir(&self.current_dir).env("PWD", &self.current_dir);
        command.env("COMPOSE_PROGRESS", "plain").env("COMPOSE_ANSI", "never");
        command
    }
}

/// Returns the project, and Compose's standard error.
fn resolve(compose: &mut Command) -> Result<(Definition, String), Failure> {
    // The file of `publish` may still name a service that was deleted.
    let (json, stderr) = docker::run(compose.args(["config", "--no-consistency", "--format=json"]), "")?;
    // Compose doubles each `$`, so that it can read its own output.
    Ok((decode(&json.replace("$$", "$"))?, stderr))
}

fn add_option(command: &mut Command, option: &str, values: &[Text]) {
    for value in values {
        command.arg(option).arg(path(value));
    }
}

fn path(text: &Text) -> &Path {
    Path::new(OsStr::from_bytes(text))
}

fn unusable(dir: &Path, error: &io::Error) -> Failure {
    failure(format!("Cannot use the directory {}: {}", dir.display(), os_words(error)))
}

/// Compose names the project after the path as the shell has it, with its symbolic links.
fn logical(given: &Path) -> io::Result<PathBuf> {
    let current = env::current_dir()?;
    let of_shell = env::var_os("PWD")
        .map(PathBuf::from)
        .filter(|path| path.canonicalize().is_ok_and(|real| real == current));
    let path: PathBuf = of_shell.unwrap_or(current).join(given).components().collect();
    let real = path.join(".").canonicalize()?;
    Ok(if path.iter().any(|part| part == "..") { real } else { path })
}

/// Any user who can read the directory can hold its lock.
fn lock(dir: &Path, timeout: Duration) -> Result<File, Failure> {
    let lock = Dir::open(dir).and_then(|dir| dir.reopen()).map_err(|error| unusable(dir, &error))?;
    let start = Instant::now();
    if lock.try_lock().is_err() {
        warn("Waiting for another 'villein compose' in this project.");
    }
    while let Err(error) = lock.try_lock() {
        if let TryLockError::Error(error) = error {
            return Err(unusable(dir, &error));
        } else if start.elapsed() >= timeout {
            return Err(failure(format!(
                "{0} is still locked by another process, so nothing was changed. Find it with 'fuser -v {0}', or raise -timeout.",
                dir.display()
            )));
        }
        thread::sleep(LOCK_INTERVAL);
    }
    // If this process is killed, its Compose may still be creating containers. That keeps the lock.
    fcntl_setfd(&lock, FdFlags::empty()).map_err(io::Error::from)?;
    Ok(lock)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locked_project_is_given_up() {
        let temporary = tempfile::tempdir().expect("the temporary directory can be made");
        let dir = temporary.path();
        let other = File::open(dir).expect("it exists");
        other.lock().expect("it is free");
        let locked = lock(dir, Duration::from_millis(1));
        let Err(Failure::Message(text)) = locked else { panic!("the project is locked") };
        assert!(String::from_utf8_lossy(&text).contains("is still locked by another process"));
    }
}
