//! Runs a program without a shell, optionally as another user.
//!
//! The program leads its own process group. Invariant: a program for another user has none of the agent's privileges:
//! it runs with that user's groups, or not at all.

use crate::children::orphans::Waited;
use crate::children::output::{self, BoundedOutput};
use crate::children::shell::{feed, with_read_access};
use crate::limits;
use crate::os::worker::thread_named;
use crate::os::{notify, priority};
use nix::unistd::{Gid, Pid, Uid, User, fchown, setgid, setgroups, setuid};
use std::ffi::OsStr;
use std::io::{self, PipeReader};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use villein_config::guard::GUARD;
use villein_model::io::{PROGRAM_OUTPUT, Program};
use villein_rpc::system::os_words;

/// A program that runs.
pub(crate) struct RunningProgram {
    pub(crate) pid: Pid,
    /// `None` for a program that prints to the agent's standard error.
    outputs: Option<[Output; 2]>,
}

/// An output of a program: a thread reads it to its end, also when the program has exited and a descendant holds it.
struct Output {
    heard: Arc<Mutex<BoundedOutput>>,
    reader: JoinHandle<()>,
}

impl Output {
    /// Reads until nobody holds the output any more. Until then the program keeps its `place`.
    fn read(mut pipe: PipeReader, place: Arc<()>) -> io::Result<Output> {
        let heard = Arc::new(Mutex::new(BoundedOutput::new(PROGRAM_OUTPUT, PROGRAM_OUTPUT)));
        let sender = heard.clone();
        let reader = thread_named("child output").spawn(move || {
            while output::read(&mut pipe, |bytes| lock(&sender).push(bytes)) {}
            drop(place);
        })?;
        Ok(Output { heard, reader })
    }
}

fn lock(heard: &Mutex<BoundedOutput>) -> MutexGuard<'_, BoundedOutput> {
    heard.lock().unwrap_or_else(PoisonError::into_inner)
}

impl RunningProgram {
    /// What the program has printed. It has exited, and its outputs are closed soon, unless a descendant holds them.
    pub(crate) fn printed(self) -> [(Vec<u8>, Vec<u8>, u64); 2] {
        let Some(outputs) = self.outputs else { return Default::default() };
        let give_up = Instant::now() + limits::CHILD_GRACE;
        while outputs.iter().any(|output| !output.reader.is_finished()) && Instant::now() < give_up {
            thread::sleep(Duration::from_millis(1));
        }
        outputs.map(|output| lock(&output.heard).clone().into_parts())
    }
}

/// Starts a program. Its input is in the pipe, or a thread writes the rest.
pub(crate) fn start(program: &Program, waited: &Waited, place: &Arc<()>) -> io::Result<RunningProgram> {
    let Some((name, words)) = program.words.split_first() else {
        return Err(io::Error::other("the command is empty"));
    };
    let (stdin, to_child) = io::pipe()?;
    let ((output, stdout), (errors, stderr)) = (io::pipe()?, io::pipe()?);
    let (stdout, stderr) = (with_read_access(stdout), with_read_access(stderr));
    // A program need not read its input, so nobody waits for the thread that may write it.
    feed(to_child, program.stdin.clone())?;
    let mut command = Command::new(OsStr::from_bytes(name));
    command.args(words.iter().map(|word| OsStr::from_bytes(word)));
    command.process_group(0);
    // The service manager's variables are for the agent, not for its children.
    for name in notify::private_variables() {
        command.env_remove(name);
    }
    command.envs(program.env.iter().map(|(name, value)| (OsStr::from_bytes(name), OsStr::from_bytes(value))));
    if let Some(user) = &program.user {
        let identity = Identity::of(user)?;
        identity.apply(&mut command);
        // Scripts open /dev/stdout and /dev/stderr, which only the owner of the pipe may do.
        for output in [&stdout, &stderr] {
            fchown(output, Some(identity.user.uid), None)?;
        }
    }
    command.stdin(stdin);
    if program.prints {
        command.stdout(io::stderr().as_fd().try_clone_to_owned()?).stderr(Stdio::inherit());
    } else {
        command.stdout(stdout).stderr(stderr);
    }
    // Dropping the child neither ends it nor waits for it.
    let begin = || Ok(Pid::from_raw(spawn(&mut command, program)?.id().cast_signed()));
    let named = |error: io::Error| {
        let name = String::from_utf8_lossy(name);
        io::Error::new(error.kind(), format!("cannot run '{name}': {}", os_words(&error)))
    };
    let pid = waited.start(begin).map_err(named)?;
    if program.prints {
        return Ok(RunningProgram { pid, outputs: None });
    }
    let outputs = [Output::read(output, place.clone())?, Output::read(errors, place.clone())?];
    Ok(RunningProgram { pid, outputs: Some(outputs) })
}

/// Spawns a guard at the agent's priority, and any other program at the original one.
fn spawn(command: &mut Command, program: &Program) -> io::Result<Child> {
    if program.prints && program.words.get(1).is_some_and(|word| word == GUARD.as_bytes()) {
        priority::pass_on(command);
        command.spawn()
    } else if program.user.is_some() {
        // Changing the user takes a fork, which locks the allocator. That must not happen at a low priority.
        priority::reset_before_exec(command);
        command.spawn()
    } else {
        priority::at_original_level(|| command.spawn())
    }
}

/// A user of this host, with all of the user's groups.
#[derive(Debug)]
pub struct Identity {
    user: User,
    groups: Vec<Gid>,
}

impl Identity {
    /// Looks the user up, which can block.
    pub fn of(name: &[u8]) -> io::Result<Identity> {
        let shown = String::from_utf8_lossy(name);
        let user = crate::os::accounts::user_named(&shown)?;
        let user =
            user.ok_or_else(|| io::Error::other(format!("user {shown} does not exist on this host")))?;
        Ok(Identity { groups: crate::os::accounts::groups_of(&user)?, user })
    }

    /// Has a command run as this user.
    pub fn apply(&self, command: &mut Command) {
        let Identity { user, groups } = self;
        command
            .env("HOME", &user.dir)
            .env("SHELL", &user.shell)
            .env("USER", &user.name)
            .env("LOGNAME", &user.name);
        if Uid::effective() != user.uid {
            become_user(command, user.uid, user.gid, groups.clone());
        }
    }
}

#[expect(unsafe_code, reason = "only the child itself can give up its rights, between fork and exec")]
fn become_user(command: &mut Command, uid: Uid, gid: Gid, groups: Vec<Gid>) {
    let begin = move || {
        setgroups(&groups)?;
        setgid(gid)?;
        setuid(uid)?;
        Ok(())
    };
    // SAFETY: the three functions are system calls that neither take a lock nor allocate, so they may be called in a
    // process that has just been forked. The list of groups was made before.
    unsafe {
        command.pre_exec(begin);
    }
}

/// Runs a program for a test. Returns its outputs and its exit status.
#[cfg(any(test, feature = "conformance"))]
pub fn run_to_end(
    words: &[&str],
    user: Option<&str>,
    stdin: &[u8],
) -> io::Result<(String, String, Option<i32>)> {
    let words = words.iter().map(|word| word.as_bytes().to_vec()).collect();
    let user = user.map(|user| user.as_bytes().to_vec());
    let waited = Waited::default();
    let program = Program { words, user, env: Vec::new(), prints: false, stdin: Arc::from(stdin) };
    let running = start(&program, &waited, &Arc::default())?;
    let status = waited.reap(running.pid)?.exit_status();
    let [output, errors] = running.printed().map(|(_, last, _)| String::from_utf8(last).expect("it is text"));
    Ok((output, errors, status))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn program_keeps_arguments_and_outputs_apart() {
        let script = "cat; printf '%s,' \"$@\"; echo oh >&2; exit 3";
        let (output, errors, status) =
            run_to_end(&["sh", "-c", script, "sh", "a b", "$HOME;", ""], None, b"in ").expect("it starts");
        assert_eq!((&output[..], &errors[..], status), ("in a b,$HOME;,,", "oh\n", Some(3)));
        assert!(run_to_end(&["no/such/program"], None, b"").is_err());
        assert!(run_to_end(&[], None, b"").is_err());
    }
}
