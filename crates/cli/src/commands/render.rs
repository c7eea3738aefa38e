//! `render`: generates a file from the agent's member list. Prints it, or installs it as the agent does: check,
//! replace, reload, and roll back on failure.

mod addresses;
mod entries;
mod inputs;

use rustix::fs::{MemfdFlags, memfd_create};
use std::fs::File;
use std::io::{self, IsTerminal, Read, Seek, Write};
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use villein_client::{Failure, Outcome, connect, connect_without_secrets, failed, is_current, warn};
use villein_config::entry::file::{self, ANY, MODE, PRIVATE_MODE, Plan};
use villein_host::fs::{file_ops, files};
use villein_model::io::ChildStatus;
use villein_model::io::processes::Observation;
use villein_model::render::selector::Choice;
use villein_model::render::template::Template;
use villein_model::render::{Form, OWN_PORT};
use villein_model::text::escape;

use villein_agent::cx::child::timeout::failure;
use villein_agent::features::files::update::{
    Change, Decision, Event, Program, Purpose, Rendered, Step, Target, Task, Update, Wanted,
};
use villein_core::time::Instant;
use villein_rpc::Text;
use villein_rpc::request::MemberFilter;

use self::inputs::Inputs;
use super::{for_stderr, tag_filter};
use crate::args::RenderArgs;

const FETCHING: &str = "Error retrieving members";

pub(crate) fn run(args: &RenderArgs, out: &mut impl Write) -> Outcome {
    if target(args).is_some_and(|path| path.as_os_str().is_empty()) {
        return Err(refused(
            "-out= has an empty value; is a variable not set? To write to standard output, omit -out.",
        ));
    }
    let form = form(args)?;
    let filter = member_filter(args, &form)?;
    let has_values = matches!(&form, Form::Template(template) if template.reads_values());
    let mut client = if has_values { connect(&args.rpc) } else { connect_without_secrets(&args.rpc) }?;
    let choices = choices(args, &filter)?;
    if let Form::Template(template) = &form
        && target(args).is_none()
        && is_current(&mut client).map_err(failed(FETCHING))?
    {
        entries::warn_of_other_settings(Path::new(&template.name), args);
    }

    let Inputs { chosen, extras, me, unresolved } = Inputs::fetch(&mut client, args, &form, &choices)?;
    for why in unresolved {
        warn(&for_stderr(&format!("skipped: {why}")));
    }
    let make = |now: Option<&[u8]>| {
        let contents = extras.render(&form, &chosen, &me, now)?;
        for why in contents.left_out.iter().chain(extras.invalid_keys().values()) {
            warn(&for_stderr(&format!("skipped: {why}")));
        }
        contents.remarks.iter().for_each(|text| warn(&for_stderr(text)));
        for fault in &contents.site_faults {
            warn(&for_stderr(&format!("the template {fault}")));
        }
        let least = usize::try_from(args.at_least).unwrap_or(0);
        if contents.members < least {
            return Err(format!("{} members match, but -at-least requires {least}", contents.members));
        }
        Ok(contents.bytes)
    };
    deliver(args, has_values, make, out)
}

/// One choice for each service, or one of members if none is named.
fn choices(args: &RenderArgs, filter: &MemberFilter) -> Result<Vec<Choice>, Failure> {
    let mut services: Vec<Option<&Text>> = args.services.iter().map(Some).collect();
    if services.is_empty() {
        services.push(None);
    }
    let all: Result<_, String> = services.into_iter().map(|service| Choice::new(filter, service)).collect();
    all.map_err(|why| Failure::Message(format!("{FETCHING}: {why}").into()))
}

fn member_filter(args: &RenderArgs, form: &Form) -> Result<MemberFilter, Failure> {
    let status = match &*args.status {
        b"" => form.usual_status().into(),
        status if status == ANY.as_bytes() => Text::default(),
        status => status.into(),
    };
    Ok(MemberFilter { tags: tag_filter(&args.tags)?, status, name: args.name.clone() })
}

/// Prints the result, or writes its file. `make` gets the file's present contents.
fn deliver(
    args: &RenderArgs,
    has_values: bool,
    make: impl Fn(Option<&[u8]>) -> Result<Vec<u8>, String>,
    out: &mut impl Write,
) -> Outcome {
    let Some(path) = target(args) else {
        if args.check.is_some() || args.reload.is_some() {
            warn("-check and -reload are ignored when writing to standard output: add -out=FILE");
        }
        let bytes = make(None).map_err(refused)?;
        let bytes = if io::stdout().is_terminal() { escape::block(&bytes).into_bytes() } else { bytes };
        return Ok(out.write_all(&bytes)?);
    };
    if has_values && files::is_world_readable(path) {
        warn(&format!(
            "{} gets values of the store, and every user can read it: run chmod o-r on it",
            path.display()
        ));
    }
    let mode = if has_values { PRIVATE_MODE } else { MODE };
    // A file named on the command line is replaced even if Villein did not write it.
    let plan = Plan { path: path.to_owned(), mode, check: args.check.clone() };
    match see_through(plan, args.reload.clone(), has_values, make).map_err(refused)? {
        Change::Written => writeln!(out, "{} written", path.display())?,
        Change::None => writeln!(out, "{} is up to date", path.display())?,
    }
    Ok(())
}

fn refused(why: impl AsRef<str>) -> Failure {
    Failure::Remark(for_stderr(why.as_ref()).into_bytes())
}

fn form(args: &RenderArgs) -> Result<Form, Failure> {
    match (&args.templates[..], args.format.is_empty()) {
        ([path], true) => template(path, args).map(Form::Template).map_err(refused),
        ([], false) if args.format == "prometheus" && !args.services.is_empty() && args.port.is_none() => {
            Ok(Form::Prometheus { port: OWN_PORT })
        }
        ([], false) => file::parse_form(&args.format.to_string(), args.port, args.domain.as_ref())
            .map_err(|error| refused(format!("-{}: {}", error.key, error.reason))),
        _ => Err(Failure::Misuse(Some("Either one template or -format must be specified."))),
    }
}

fn template(path: &Path, args: &RenderArgs) -> Result<Template, String> {
    target(args).map_or(Ok(()), |target| files::check_distinct(path, target))?;
    Template::read(path, &files::read_existing(path)?)
}

/// The file to write; `None` for standard output.
fn target(args: &RenderArgs) -> Option<&Path> {
    let names = ["-", "/dev/stdout", "/dev/fd/1", "/proc/self/fd/1"].map(Path::new);
    args.out.as_deref().filter(|path| !names.contains(path))
}

/// Runs an update to its end. Only the success of `reload` confirms it, so it never waits.
fn see_through(
    plan: Plan,
    reload: Option<Text>,
    has_values: bool,
    mut make: impl FnMut(Option<&[u8]>) -> Result<Vec<u8>, String>,
) -> Result<Change, String> {
    let (mode, mut program) = (plan.mode, Program::default());
    let task = Task { reload, purpose: Purpose::Request, may_repair: false, log: "its log" };
    let mut update = Update::new(task, vec![Target::new(plan)]);
    loop {
        let event = match update.step() {
            Step::File { path, op, .. } => Event::File(file_ops::work_on(&path, op)),
            Step::Render { present, .. } => {
                Event::Rendered(Rendered::new(make(present).map(Wanted::Contents), mode))
            }
            Step::Check(line) => Event::Ran(run_shell(&line, has_values)),
            Step::Reload(line) => Event::Ran(run_shell(line, has_values)),
            Step::Observe => Event::Observed(Observation::default()),
            Step::Ask(_) | Step::Pause(_) => unreachable!("there is no program to wait for"),
        };
        update = match update.handle(Instant::ORIGIN, event, &mut program) {
            Decision::Continue(update) => update,
            Decision::End(outcome) => {
                return outcome.files.into_iter().next().expect("there is one file").change;
            }
        };
    }
}

/// Runs a command line whose output the user sees on standard error. If that may quote values, a terminal gets it escaped, once the
/// command has exited.
fn run_shell(line: &[u8], has_values: bool) -> Result<(), String> {
    use std::os::unix::ffi::OsStrExt;
    use std::os::unix::process::ExitStatusExt;
    let mut shell = Command::new("/bin/sh");
    shell.arg("-c").arg(std::ffi::OsStr::from_bytes(line)).stdin(Stdio::null()).stdout(io::stderr());
    let status =
        if has_values && io::stderr().is_terminal() { run_escaped(&mut shell) } else { shell.status() };
    let status = match status {
        Ok(status) => match status.signal() {
            Some(signal) => ChildStatus::Signaled(signal),
            None => ChildStatus::Exited(status.code().unwrap_or(-1)),
        },
        Err(error) => ChildStatus::NotStarted(villein_rpc::system::os_words(&error)),
    };
    failure(&status).map_or(Ok(()), Err)
}

fn run_escaped(shell: &mut Command) -> io::Result<ExitStatus> {
    // A daemon that the command starts would keep a pipe open.
    let mut output = File::from(memfd_create("output", MemfdFlags::CLOEXEC)?);
    let status = shell.stdout(output.try_clone()?).stderr(output.try_clone()?).status()?;
    let mut printed = Vec::new();
    output.rewind()?;
    output.read_to_end(&mut printed)?;
    io::stderr().write_all(escape::block(&printed).as_bytes())?;
    Ok(status)
}
