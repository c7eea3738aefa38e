//! `/bin/sh -c` for a child, with its arguments, environment and pipes.
//!
//! A child may outlive the agent. Its output is a pipe that it can read as well as write, so the pipe always has a
//! reader: writing to it neither fails nor raises SIGPIPE when the agent is gone. The agent never reads what it printed
//! itself, and still sees the end of the output when the last process has closed it.

use crate::children::orphans::Waited;
use crate::fs::path::Entry;
use crate::limits;
use crate::os::worker::thread_named;
use crate::os::{notify, priority};
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::spawn::{PosixSpawnAttr, PosixSpawnFileActions, PosixSpawnFlags, posix_spawn};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::stat::Mode;
use nix::unistd::Pid;
use std::collections::BTreeMap;
use std::env;
use std::ffi::{CStr, CString};
use std::fs::OpenOptions;
use std::io::{self, PipeReader, PipeWriter, Write};
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;
use villein_model::io::Spawn;

const PATH: &CStr = c"/bin/sh";

/// Runs another shell, and writes into the trace when that came to its end, whether or not an agent is there. A shell that
/// a signal has killed (status 129 to 192) did not.
const PROVING: &CStr =
    c"/bin/sh -c \"$0\" 9>&-; s=$?; [ $s -gt 128 ] && [ $s -lt 193 ] || echo $s 2>/dev/null >&9; exit $s";

/// The trace's descriptor in [`PROVING`]. A path could lead elsewhere by the time that the script ends.
const TRACE_FD: RawFd = 9;

/// File by which a script shows that it has started, if the agent is killed at that moment: then the file is there.
#[derive(Debug)]
pub(crate) struct Trace {
    pub(crate) path: PathBuf,
    /// Whether the script also shows that it came to its end: then the file has content.
    pub(crate) proves_end: bool,
}

impl Trace {
    /// Has the child create the file, and keep it open if it proves its end.
    fn prepare(&self, files: &mut PosixSpawnFileActions) -> io::Result<Entry> {
        let named = Entry::named(&self.path)?;
        let entry = named.dir().renumbered(TRACE_FD + 1)?.entry(named.name());

        // `O_EXCL` follows no link, but needs the name to be free. Usually it is.
        let _ = entry.remove();
        let flags = OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_WRONLY;
        files.add_open(TRACE_FD, &*entry.pinned_path(), flags, Mode::S_IRUSR | Mode::S_IWUSR)?;
        if !self.proves_end {
            files.add_close(TRACE_FD)?;
        }
        Ok(entry)
    }
}

/// Ends of the pipes that stay in the agent.
#[derive(Debug)]
pub(crate) struct ParentPipes {
    /// Output of the shell.
    pub(crate) output: PipeReader,
    /// Thread that writes the shell's input, if it does not fit into the pipe at once.
    pub(crate) feeder: Option<JoinHandle<io::Result<()>>>,
}

/// Starts a shell as [`start_with`] does, without a trace.
pub(crate) fn start(spawn: &Spawn, waited: &Waited, private: &[RawFd]) -> io::Result<(Pid, ParentPipes)> {
    start_with(spawn, waited, private, None)
}

/// Starts a shell without copies of the `private` descriptors, which leaves a trace. Its input is in the pipe, or a thread writes the rest. The
/// agent's copies of the shell's ends of the pipes are closed when this function returns.
pub(crate) fn start_with(
    spawn: &Spawn,
    waited: &Waited,
    private: &[RawFd],
    trace: Option<&Trace>,
) -> io::Result<(Pid, ParentPipes)> {
    let (stdin, to_child) = io::pipe()?;
    let (output, stdout) = io::pipe()?;
    let stdout = with_read_access(stdout);
    let feeder = feed(to_child, spawn.stdin.clone())?;
    let mut files = PosixSpawnFileActions::init()?;
    files.add_dup2(stdin.as_raw_fd(), 0)?;
    files.add_dup2(stdout.as_raw_fd(), 1)?;
    files.add_dup2(stdout.as_raw_fd(), 2)?;

    // The directory must stay open until the child has created the trace in it.
    let place = trace.map(|trace| trace.prepare(&mut files)).transpose()?;

    // Close-on-exec would close them as well, but only after `posix_spawn` has reported that the program runs.
    for descriptor in private.iter().filter(|descriptor| place.is_none() || **descriptor != TRACE_FD) {
        files.add_close(*descriptor)?;
    }
    let mut attributes = PosixSpawnAttr::init()?;
    let mut flags = PosixSpawnFlags::POSIX_SPAWN_SETSIGDEF | PosixSpawnFlags::POSIX_SPAWN_SETSIGMASK;
    // The agent ignores SIGPIPE, and scripts would inherit that. They inherit no signal handlers.
    attributes.set_sigdefault(&SigSet::from(Signal::SIGPIPE))?;
    attributes.set_sigmask(&SigSet::empty())?;
    if spawn.own_group {
        flags |= PosixSpawnFlags::POSIX_SPAWN_SETPGROUP;
        attributes.set_pgroup(Pid::from_raw(0))?;
    }
    attributes.set_flags(flags)?;
    let (command, env) = (CString::new(&spawn.command[..])?, environment(spawn)?);
    let mut args: Vec<&CStr> = vec![PATH, c"-c", &command];
    if trace.is_some_and(|trace| trace.proves_end) {
        args.insert(2, PROVING);
    }
    let begin = || posix_spawn(PATH, &files, &attributes, &args, &env);
    let pid = waited.start(|| Ok(priority::at_original_level(begin)?))?;
    Ok((pid, ParentPipes { output, feeder }))
}

/// Makes the child's end of its output one that it can also read. Without /proc it stays as it is, and a child that prints
/// after the end of the agent is killed.
pub(crate) fn with_read_access(stdout: PipeWriter) -> OwnedFd {
    make_room(&stdout, limits::CHILD_PIPE);
    let both =
        OpenOptions::new().read(true).write(true).open(format!("/proc/self/fd/{}", stdout.as_raw_fd()));
    both.map_or_else(|_| stdout.into(), OwnedFd::from)
}

/// Has a pipe hold this many bytes, if the system allows it. Returns whether it does.
fn make_room(pipe: impl AsFd, bytes: usize) -> bool {
    let size = i32::try_from(bytes).unwrap_or(i32::MAX);
    fcntl(pipe, FcntlArg::F_SETPIPE_SZ(size)).is_ok()
}

/// Environment of the agent with the changes for this child.
fn environment(spawn: &Spawn) -> io::Result<Vec<CString>> {
    let mut variables: BTreeMap<Vec<u8>, Vec<u8>> = BTreeMap::new();
    for (name, value) in env::vars_os() {
        variables.insert(name.into_vec(), value.into_vec());
    }
    // The service manager's variables are for the agent, not for its children.
    for name in notify::private_variables() {
        variables.remove(name.as_bytes());
    }
    for name in &spawn.unset {
        variables.remove(name);
    }
    for (name, value) in &spawn.env {
        variables.insert(name.clone(), value.clone());
    }
    variables.into_iter().map(|(name, value)| Ok(CString::new([name, value].join(&b'='))?)).collect()
}

/// Writes the input without making the caller wait. A thread is started only if the input may not fit into the empty
/// pipe; a child that outlives the agent lacks what that thread has not written yet.
pub(crate) fn feed(mut pipe: PipeWriter, bytes: Arc<[u8]>) -> io::Result<Option<JoinHandle<io::Result<()>>>> {
    /// Bytes that an empty pipe on Linux always takes.
    const AT_ONCE: usize = 4096;
    if bytes.len() <= AT_ONCE || (bytes.len() <= limits::CHILD_PIPE && make_room(&pipe, bytes.len())) {
        return pipe.write_all(&bytes).map(|()| None);
    }
    thread_named("child input").spawn(move || pipe.write_all(&bytes)).map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::files::tests::TempDir;
    use std::io::Read;

    fn spawn(command: &str) -> Spawn {
        Spawn {
            command: command.into(),
            env: Vec::new(),
            unset: Vec::new(),
            stdin: Arc::default(),
            own_group: false,
        }
    }

    /// Runs a script whose output loses its only reader before it prints. Returns its exit status.
    fn status_without_reader(command: &str) -> Option<i32> {
        let dir = TempDir::new();
        let go = dir.at("go");
        let command = format!("while [ ! -e {} ]; do sleep 0.01; done; {command}", go.display());
        let waited = Waited::default();
        let (pid, ends) = start(&spawn(&command), &waited, &[]).expect("it starts");
        drop(ends.output);
        std::fs::write(&go, "").expect("the directory can be written");
        waited.reap(pid).expect("its status is there").exit_status()
    }

    #[test]
    fn shell_output_without_reader_succeeds() {
        let much = limits::CHILD_PIPE - 100;
        let commands = [
            "echo a; /bin/echo b >&2 && exit 7".to_owned(),
            format!("head -c {much} /dev/zero && exit 7"),
            "echo a | tee /dev/stdout && exit 7".to_owned(),
            "echo a >/dev/stdout && exit 7".to_owned(),
        ];
        for command in commands {
            assert_eq!(status_without_reader(&command), Some(7), "{command}");
        }
    }

    #[test]
    fn trace_follows_no_link_before_or_after_the_start() {
        use std::fs;
        use std::os::unix::fs::{PermissionsExt, symlink};

        let dir = TempDir::new();
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o777)).expect("it is ours");
        let other = dir.with("other", "text");
        let trace = Trace { path: dir.at("trace"), proves_end: true };
        symlink(&other, &trace.path).expect("a link can be made");

        let script =
            spawn(&format!("cd {}; mv trace moved; ln -s other trace; exit 7", dir.path().display()));
        let waited = Waited::default();
        let (pid, _ends) = start_with(&script, &waited, &[], Some(&trace)).expect("it starts");
        assert_eq!(waited.reap(pid).expect("its status is there").exit_status(), Some(7));
        assert_eq!(
            [other, dir.at("moved")].map(|path| fs::read_to_string(path).expect("it exists")),
            ["text", "7\n"]
        );
    }

    #[test]
    fn shell_pipeline_still_gets_sigpipe() {
        // 141 is how a shell shows SIGPIPE.
        let command = "{ (yes; echo $? >&3) | head -n 1 >/dev/null; } 3>&1";
        let waited = Waited::default();
        let (pid, mut ends) = start(&spawn(command), &waited, &[]).expect("it starts");
        let mut printed = String::new();
        ends.output.read_to_string(&mut printed).expect("it is text");
        assert_eq!(printed, "141\n");
        assert_eq!(waited.reap(pid).expect("its status is there").exit_status(), Some(0));
    }

    #[test]
    fn shell_input_survives_agent_exit() {
        for (length, is_written) in
            [(4096, true), (limits::CHILD_PIPE, true), (limits::CHILD_PIPE + 1, false)]
        {
            let (mut reader, writer) = io::pipe().expect("a pipe");
            let feeder = feed(writer, vec![b'x'; length].into()).expect("it is written");
            assert_eq!(feeder.is_none(), is_written, "{length}");
            assert_eq!(reader.read_to_end(&mut Vec::new()).expect("it is there"), length);
        }
    }
}
