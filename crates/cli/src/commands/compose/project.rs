//! Runs `docker` and `docker compose` for one project. Only Compose reads the user's files.

use std::ffi::OsStr;
use std::fs::{File, TryLockError};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, thread};

use rustix::io::{FdFlags, fcntl_setfd};
use serde::de::DeserializeOwned;
use serde_json::Value;
use villein_rpc::system::os_words;

use super::definition::{Definition, PROJECT};
use super::failure;
use super::plan::Container;
use crate::commands::{Failure, warn};

/// The files that Compose looks for, in its order.
const FILES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];

/// Pause between two attempts to lock a project.
const LOCK_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Project {
    pub(super) dir: PathBuf,
    compose: &'static [&'static str],
    _lock: File,
}

impl Project {
    /// Finds the project as Compose does, and waits until no other `villein compose` works on it, for at most `timeout`.
    pub(super) fn open(dir: &[u8], timeout: Option<Duration>) -> Result<Project, Failure> {
        let given = Path::new(OsStr::from_bytes(dir));
        let unusable = |error: io::Error| {
            failure(format!("Cannot use the directory {}: {}", given.display(), os_words(&error)))
        };
        // Compose names the project after the path as the shell has it, with its symbolic links.
        let current = env::current_dir().map_err(unusable)?;
        let logical = env::var_os("PWD")
            .map(PathBuf::from)
            .filter(|path| path.canonicalize().is_ok_and(|real| real == current));
        let mut start: PathBuf = logical.unwrap_or(current).join(given).components().collect();
        let real = start.join(".").canonicalize().map_err(unusable)?;
        if start.iter().any(|part| part == "..") {
            start = real;
        }
        let may_name_files = env::var_os("COMPOSE_FILE").is_some() || start.join(".env").exists();
        let Some(dir) = start.ancestors().find(|dir| may_name_files || main_file(dir).is_some()) else {
            return Err(failure(format!(
                "There is no compose.yaml in {}: change to the project, or use -dir.",
                start.display()
            )));
        };
        let lock = File::open(dir).map_err(unusable)?;
        if lock.try_lock().is_err() {
            warn("Waiting for another 'villein compose' in this project.");
            if !wait_for_lock(&lock, timeout).map_err(unusable)? {
                return Err(failure(format!(
                    "{0} is still locked by another process, so nothing was changed. Find it with 'fuser -v {0}', or raise -timeout.",
                    dir.display()
                )));
            }
        }
        // If this process is killed, its Compose may still be creating containers. That keeps the lock.
        fcntl_setfd(&lock, FdFlags::empty()).map_err(io::Error::from)?;
        let mut project = Project { dir: dir.to_owned(), compose: &["docker", "compose"], _lock: lock };
        if project.compose(&["version"]).is_err() {
            project.compose = &["docker-compose"];
            if !project.compose(&["version", "--short"]).is_ok_and(|version| !version.starts_with("1.")) {
                return Err(failure("Cannot run 'docker compose': install Docker Compose 2 or later."));
            }
        }
        Ok(project)
    }

    /// All services, whatever their profiles. The override file may still name one that was deleted.
    pub(super) fn definition(&self) -> Result<Definition, Failure> {
        // Compose doubles each `$`, so that it can read its own output.
        decode(&self.resolved()?.replace("$$", "$"))
    }

    fn resolved(&self) -> Result<String, Failure> {
        self.compose(&["--profile=*", "config", "--no-consistency", "--format=json"])
    }

    /// What Compose would record in a new container of this service to tell whether it is up to date.
    pub(super) fn hash(&self, service: &str) -> Result<String, Failure> {
        // On the user's own files, `--hash` leaves the variables of `env_file` out.
        let args = ["--profile=*", "--file=-", "config", &format!("--hash={service}")];
        let line = self.run(&[self.compose, &args].concat(), &self.resolved()?)?.0;
        Ok(line.split_whitespace().last().unwrap_or_default().to_owned())
    }

    /// The inspection of an image; null if this host does not have it.
    pub(super) fn image(&self, name: &str) -> Value {
        let found =
            self.docker(&["image", "inspect", "--", name]).and_then(|text| decode::<Vec<Value>>(&text));
        found.ok().and_then(|mut all| all.pop()).unwrap_or_default()
    }

    /// The containers of the project with this name, oldest first, except those of `docker compose run`.
    pub(super) fn containers(&self, name: &str) -> Result<Vec<Container>, Failure> {
        let project = format!("--filter=label={PROJECT}={name}");
        let ids = self.docker(&[
            "ps",
            "--all",
            "--quiet",
            &project,
            "--filter=label=com.docker.compose.oneoff=False",
        ])?;
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        decode(
            &self
                .docker(&["container", "inspect"].into_iter().chain(ids.lines().rev()).collect::<Vec<_>>())?,
        )
    }

    /// The end of a container's output.
    pub(super) fn logs(&self, container: &Container) -> String {
        self.run(&["docker", "logs", "--tail=20", &container.id], "")
            .map(|(out, err)| out + &err)
            .unwrap_or_default()
    }

    /// Stops containers with their own signals and grace periods, and removes them. Their volumes stay.
    pub(super) fn remove(&self, containers: &[Container]) -> Result<(), Failure> {
        for action in ["stop", "rm"].into_iter().filter(|_| !containers.is_empty()) {
            self.docker(
                &[action].into_iter().chain(containers.iter().map(|one| &*one.id)).collect::<Vec<_>>(),
            )?;
        }
        Ok(())
    }

    pub(super) fn compose(&self, args: &[&str]) -> Result<String, Failure> {
        Ok(self.run(&[self.compose, args].concat(), "")?.0)
    }

    fn docker(&self, args: &[&str]) -> Result<String, Failure> {
        Ok(self.run(&[&["docker"], args].concat(), "")?.0)
    }

    /// Returns the standard output and the standard error of a command that has succeeded.
    fn run(&self, words: &[&str], input: &str) -> Result<(String, String), Failure> {
        let mut command = Command::new(words[0]);
        command.args(&words[1..]).current_dir(&self.dir).env("PWD", &self.dir);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command
            .spawn()
            .map_err(|error| failure(format!("Cannot run {}: {}", words[0], os_words(&error))))?;
        let stdin = child.stdin.take();
        let output = thread::scope(|scope| {
            // A command that does not read its input says why.
            scope.spawn(|| stdin.map(|mut stdin| stdin.write_all(input.as_bytes())));
            child.wait_with_output()
        })?;
        let [stdout, stderr] =
            [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        if output.status.success() {
            Ok((stdout, stderr))
        } else {
            Err(failure(format!("'{}' failed:\n{stderr}", words.join(" "))))
        }
    }
}

/// Returns whether it has got the lock in time. Any user who can read the directory can hold that.
fn wait_for_lock(lock: &File, timeout: Option<Duration>) -> io::Result<bool> {
    let Some(timeout) = timeout else { return lock.lock().map(|()| true) };
    let start = Instant::now();
    loop {
        match lock.try_lock() {
            Ok(()) => return Ok(true),
            Err(TryLockError::Error(error)) => return Err(error),
            Err(TryLockError::WouldBlock) if start.elapsed() >= timeout => return Ok(false),
            Err(TryLockError::WouldBlock) => thread::sleep(LOCK_INTERVAL),
        }
    }
}

pub(super) fn main_file(dir: &Path) -> Option<&'static str> {
    FILES.into_iter().find(|name| dir.join(name).exists())
}

fn decode<T: DeserializeOwned>(json: &str) -> Result<T, Failure> {
    serde_json::from_str(json).map_err(|error| failure(format!("Cannot read Docker's output: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_gives_up_on_a_locked_project() {
        let dir = env::temp_dir().join(format!("villein-locked-project-{}", std::process::id()));
        std::fs::create_dir_all(&dir).expect("it can be made");
        std::fs::write(dir.join("compose.yaml"), "").expect("it is writable");
        let other = File::open(&dir).expect("it exists");
        other.lock().expect("it is free");
        let opened = Project::open(dir.as_os_str().as_bytes(), Some(Duration::from_millis(1)));
        std::fs::remove_dir_all(&dir).expect("it is ours");
        let Err(Failure::Message(text)) = opened else { panic!("the project is locked") };
        assert!(String::from_utf8_lossy(&text).contains("is still locked by another process"));
    }
}
