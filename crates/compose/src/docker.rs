//! Runs `docker`, for what Compose cannot do with single containers.

use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use jiff::Timestamp;
use serde::de::DeserializeOwned;
use serde_json::Value;
use villein_client::{Failure, Outcome};
use villein_model::text::secrets::hide_credentials;
use villein_rpc::system::os_words;

use super::container::Container;
use super::definition::Hook;
use super::failure;

/// Bytes of a line that Docker surely accepts in a file of variables.
const ENV_LINE: usize = 32 << 10;

/// Whether commands get a process group of their own. Like the handling of signals, it belongs to the whole process.
static IS_SHIELDED: AtomicBool = AtomicBool::new(false);

/// Keeps Ctrl-C and a hang-up from reaching later commands. Compose would otherwise die between a stop and a start.
pub(super) fn shield_from_terminal() {
    IS_SHIELDED.store(true, Ordering::Relaxed);
}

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
pub(super) fn logs(container: &Container, rollout_began: Timestamp) -> String {
    // A job is started again in the same container, whose earlier output would mislead. The container's own start is no
    // usable limit, because Docker may stamp it after the first output.
    let is_reused = container.created().is_some_and(|created| created < rollout_began)
        && container.started().is_some_and(|started| started >= rollout_began);
    let since =
        if is_reused && container.status() == "exited" { rollout_began.to_string() } else { "0".to_owned() };
    docker(&["logs", "--tail=20", "--since", &since, &container.id]).map_or_default(|(out, err)| out + &err)
}

/// Runs a command such as `stop` on containers.
pub(super) fn apply(action: &str, containers: &[Container]) -> Outcome {
    if !containers.is_empty() {
        run(Command::new("docker").arg(action).args(containers.iter().map(|one| &one.id)), "")?;
    }
    Ok(())
}

/// `docker compose stop` takes only whole services, and Compose 5 runs no hook when it scales down.
pub(super) fn run_hook(hook: &Hook, container: &Container) -> Outcome {
    let (mut command, input) = hook_command(hook, &container.id);
    run(&mut command, &input).map(drop)
}

/// The command for a hook, and its input. Every user can read arguments, so they contain no value of a variable.
fn hook_command(hook: &Hook, container: &str) -> (Command, String) {
    let mut command = Command::new("docker");
    command.args(["exec", "--env-file=/dev/stdin"]);
    command.args(hook.user.iter().map(|user| format!("--user={user}")));
    command.args(hook.working_dir.iter().map(|dir| format!("--workdir={dir}")));
    command.args(hook.privileged.then_some("--privileged"));

    // A variable such as `HOME` would affect Docker's client, so its environment gets only what does not fit on a line.
    let mut lines = Vec::new();
    for (name, value) in &hook.environment {
        let Some(value) = value else { continue };
        if value.len() > ENV_LINE || value.contains(['\n', '\r']) {
            command.arg(format!("--env={name}")).env(name, value);
        } else {
            lines.push(format!("{name}={value}\n"));
        }
    }

    command.args(["--", container]).args(&hook.command);
    (command, lines.concat())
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

pub(super) fn docker(args: &[&str]) -> Result<(String, String), Failure> {
    run(Command::new("docker").args(args), "")
}

fn spawn(command: &mut Command) -> Result<Child, Failure> {
    if IS_SHIELDED.load(Ordering::Relaxed) {
        command.process_group(0);
    }
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().map_err(|error| {
        let is_missing = error.kind() == io::ErrorKind::NotFound;
        let remedy = if is_missing { ". Install Docker's client, which also works with Podman." } else { "" };
        failure(format!("Cannot run {}: {}{remedy}", command.get_program().display(), os_words(&error)))
    })
}

/// Returns the standard output and the standard error of a command that has succeeded. It must read its input before it prints much.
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
    let words: Vec<_> = words.map(|word| word.to_string_lossy()).collect();
    Err(failure(format!("'{}' failed:\n{stderr}", hide_credentials(&words.join(" ")))))
}

pub(super) fn decode<T: DeserializeOwned>(json: &str) -> Result<T, Failure> {
    serde_json::from_str(json).map_err(|error| failure(format!("Cannot read Docker's output: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ffi::OsStr;

    #[test]
    fn hook_gets_its_variables_outside_the_arguments() {
        let json =
            r#"{"command": ["stop"], "environment": {"HOME": "secret", "PEM": "a\nsecret", "UNSET": null}}"#;
        let hook: Hook = serde_json::from_str(json).expect("it is a hook");
        let (command, input) = hook_command(&hook, "id");

        assert_eq!(
            command.get_args().collect::<Vec<_>>(),
            ["exec", "--env-file=/dev/stdin", "--env=PEM", "--", "id", "stop"]
        );
        assert_eq!(
            command.get_envs().collect::<Vec<_>>(),
            [(OsStr::new("PEM"), Some(OsStr::new("a\nsecret")))]
        );
        assert_eq!(input, "HOME=secret\n");
    }
}
