//! Runs `docker`, for what Compose cannot do with single containers.

use std::io::{self, Write};
use std::process::{Child, Command, Stdio};

use serde::de::DeserializeOwned;
use serde_json::Value;
use villein_rpc::system::os_words;

use super::container::Container;
use super::failure;
use crate::commands::{Failure, Outcome};

/// The inspection of an image; null if this host does not have it.
pub(super) fn image(name: &str) -> Value {
    let found = docker(&["image", "inspect", "--", name]).and_then(|(text, _)| decode::<Vec<Value>>(&text));
    found.ok().and_then(|mut all| all.pop()).unwrap_or_default()
}

/// The containers of the project with this name, oldest first, except those of `docker compose run`.
pub(super) fn containers(project: &str) -> Result<Vec<Container>, Failure> {
    let project = format!("--filter=label=com.docker.compose.project={project}");
    inspect(&["--all", &project, "--filter=label=com.docker.compose.oneoff=False"])
}

/// The running containers of the whole host.
pub(super) fn running() -> Result<Vec<Container>, Failure> {
    inspect(&[])
}

fn inspect(filters: &[&str]) -> Result<Vec<Container>, Failure> {
    let list = || docker(&[&["ps", "--quiet"], filters].concat()).map(|(ids, _)| ids);
    let mut ids = list()?;
    while !ids.is_empty() {
        match run(Command::new("docker").args(["container", "inspect"]).args(ids.lines().rev()), "") {
            Ok((json, _)) => return decode(&json),
            // One may have been removed since.
            Err(error) => ids = Some(list()?).filter(|now| *now != ids).ok_or(error)?,
        }
    }
    Ok(Vec::new())
}

/// The end of a container's output.
pub(super) fn logs(container: &Container) -> String {
    // A job is started again in the same container. One that its policy restarts may have printed nothing yet.
    let since = container.started_at().filter(|_| container.status() == "exited").unwrap_or("0");
    docker(&["logs", "--tail=20", "--since", since, &container.id])
        .map(|(out, err)| out + &err)
        .unwrap_or_default()
}

/// Runs a command such as `stop` on containers.
pub(super) fn apply(action: &str, containers: &[Container]) -> Outcome {
    if !containers.is_empty() {
        run(Command::new("docker").arg(action).args(containers.iter().map(|one| &one.id)), "")?;
    }
    Ok(())
}

/// Sends a request to the Engine API of the daemon that `docker` uses, whatever its context is.
pub(super) fn post(path: &str, body: &Value) -> Outcome {
    let (mut child, body) = (spawn(Command::new("docker").args(["system", "dial-stdio"]))?, body.to_string());
    let head = format!("POST {path} HTTP/1.0\r\nHost: docker\r\nContent-Type: application/json");
    // The daemon cancels a request whose input is closed.
    let mut stdin = child.stdin.take().expect("it is piped");
    let _ = write!(stdin, "{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    let output = child.wait_with_output()?;
    let response = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if response.split(' ').nth(1).is_some_and(|status| status.starts_with('2')) {
        return Ok(());
    }
    Err(failure(format!("Docker has refused {path}: {}", response.trim().lines().last().unwrap_or_default())))
}

fn docker(args: &[&str]) -> Result<(String, String), Failure> {
    run(Command::new("docker").args(args), "")
}

fn spawn(command: &mut Command) -> Result<Child, Failure> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().map_err(|error| {
        let is_missing = error.kind() == io::ErrorKind::NotFound;
        let remedy = if is_missing { ". Install Docker's client, which also works with Podman." } else { "" };
        failure(format!("Cannot run {}: {}{remedy}", command.get_program().display(), os_words(&error)))
    })
}

/// Returns the standard output and the standard error of a command that has succeeded. The input must fit into a pipe.
pub(super) fn run(command: &mut Command, input: &str) -> Result<(String, String), Failure> {
    let mut child = spawn(command)?;
    // A command that does not read its input says why.
    let _ = child.stdin.take().map(|mut stdin| stdin.write_all(input.as_bytes()));
    let output = child.wait_with_output()?;
    let [stdout, stderr] =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    if output.status.success() {
        return Ok((stdout, stderr));
    }
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    // The variables of a hook may be secret.
    let words: Vec<_> =
        words.map(|word| word.to_string_lossy()).filter(|word| !word.starts_with("--env=")).collect();
    Err(failure(format!("'{}' failed:\n{stderr}", words.join(" "))))
}

pub(super) fn decode<T: DeserializeOwned>(json: &str) -> Result<T, Failure> {
    serde_json::from_str(json).map_err(|error| failure(format!("Cannot read Docker's output: {error}")))
}
