//! The start of an agent: from settings to everything that an event loop needs to run it (agent.md 1, 4.3 and 5).
//!
//! Decides the order of the start and the messages when it fails. `plan` checks everything that can be checked without
//! other programs noticing it; `validate` runs the same checks. The meaning of settings is decided in
//! [`villein_config::values`]. Invariant: nothing is announced to others before the sockets for gossip and RPC and
//! all files are open.

use crate::children::events_file::Known;
use crate::driver::console::stdout;
use crate::fs::files::{self, ConfigRead};
use crate::fs::recorder::{self, Recording};
use crate::fs::snapshot::Snapshot;
use crate::net::bind_plan::{BindPlan, is_without_members};
use crate::net::fd_store::{self, Inherited};
use crate::net::routes::Peers;
use crate::net::sinks::Sinks;
use crate::os::machine;
use crate::os::notify::{self, ServiceManager};
pub use crate::preflight::lints::command_flaw;
use crate::preflight::plan::{
    CheckedSettings, FAILED, Prepared, SETUP_FAILED, check_events, check_settings, check_snapshot,
    events_file, prepare,
};
use crate::preflight::{lints, warnings};
use crate::run::address_watch::{self, Announced};
use crate::run::boot::{self, Boot};
use crate::run::listen::open;
use crate::run::{enrollment, keyring, process_env, restart};
use std::io::{self, Write};
use std::net::IpAddr;
use std::path::Path;
use villein_agent::recording::RecordedConfig;
use villein_config::decoder::decode;
use villein_config::entry::handler::Handler;
use villein_config::setup::Setup;
use villein_config::{File, HostFacts, LogFormat, Runtime, Sources, values as check};
use villein_core::crypto::Keyring;
use villein_core::note::Level;
use villein_core::snapshot::Snapshot as SnapshotContents;
use villein_core::text::Text;
use villein_model::io::ConfigFile;
use villein_model::text::escape;
use villein_rpc::system::os_words;

/// Event loop chosen for an agent.
#[derive(Debug)]
pub struct Chosen<L> {
    /// The event loop.
    pub event_loop: L,
    /// Its name in the configuration.
    pub name: &'static str,
    /// Reason why it is not the one that the operator wanted.
    pub warning: Option<String>,
}

/// Standard output, where the progress of the start is shown.
#[derive(Debug, Default)]
pub struct Console {
    /// Log format, as far as it is known yet.
    format: LogFormat,
}

impl Console {
    /// Makes a console for an agent with these flags.
    pub fn of(flags: &File) -> Console {
        Console { format: check::log_format_of_start(&[], flags) }
    }

    /// Prints a line about the start. A failure to print is ignored: then no program reads the output. With a log in
    /// JSON the line goes to standard error, because standard output is for the log alone.
    pub fn say(&self, line: &str) {
        let line = escape::block(line.as_bytes());
        let _ = match self.format {
            LogFormat::Text => writeln!(io::stdout(), "==> {line}"),
            LogFormat::Json => writeln!(io::stderr(), "==> {line}"),
        };
    }
}

/// Starts an agent up to its first input, for the event loop that `choose` returns. `Err` is the message for the
/// operator.
///
/// **The agent owns the process from then on.** It handles `SIGINT`, `SIGTERM`, `SIGHUP` and `SIGUSR1`, reaps all children if it is
/// process 1, raises the limit of open files, marks all descriptors close-on-exec, prints to standard output, and runs duties by
/// starting this executable again. To run an agent inside another program, use the crate `villein`.
///
/// ```no_run
/// use villein_config::{File, Sources};
/// use villein_host::start::{Chosen, Console, start};
///
/// let flags = File { node_name: Some("web1".into()), ..File::default() };
/// let mut console = Console::of(&flags);
/// let sources = Sources { flags, ..Sources::default() };
/// let mine = |_| Chosen { event_loop: "mine", name: "mine", warning: None };
/// let (event_loop, boot) = start(sources, &mut console, mine)?;
/// # Ok::<(), String>(())
/// ```
pub fn start<L>(
    mut sources: Sources,
    console: &mut Console,
    choose: impl FnOnce(Runtime) -> Chosen<L>,
) -> Result<(L, Boot), String> {
    let inherited = Inherited::take();
    restart::reap_inherited();
    let (warnings, lints) = read(&mut sources, console)?;
    let enrolled = enrollment::complete(&sources.merged).map_err(|why| format!("{SETUP_FAILED}: {why}"))?;
    let file = enrolled.settings(&sources.merged);
    sources.enrollment = enrolled.enrollment;
    let warnings = [warnings, enrolled.warnings, lints.clone()].concat();
    match start_with(sources, &file, warnings, inherited, console, choose) {
        Ok((event_loop, mut boot)) => {
            fd_store::store(&boot.sockets);
            boot.driver.add_warnings(lints);
            Ok((event_loop, boot))
        }
        Err(why) if lints.is_empty() => Err(why),
        // One of them may have the place and the remedy.
        Err(why) => Err(format!("{why}\n\n{}", lints.join("\n"))),
    }
}

/// Goes on with a start whose files are read. `file_warnings` are the warnings about them, and `file` includes the enrollment.
fn start_with<L>(
    sources: Sources,
    file: &File,
    file_warnings: Vec<String>,
    inherited: Inherited,
    console: &mut Console,
    choose: impl FnOnce(Runtime) -> Chosen<L>,
) -> Result<(L, Boot), String> {
    let checked = check_settings(file, |line| console.say(line))?;
    console.say("Starting Serf agent...");
    let Prepared { host_name, node, keyring, keyring_is_new, lines } = correct_and_prepare(file, &checked)?;
    let mut place = checked.place;
    let (mut snapshot, mut known, mut restored) = snapshot(file).map_err(creating)?;
    let is_unjoined = enrollment::is_unjoined(file, &known).map_err(creating)?;
    let (events, not_kept) = events(file, &checked.handlers)?;
    if let Some(keyring) = keyring.as_ref().filter(|_| keyring_is_new) {
        save_keys(file, keyring, snapshot.as_mut(), &mut known)?;
        restored = SnapshotContents::parse(&known, file.rejoin_after_leave == Some(true));
    }
    let sinks = sinks(file);
    let Chosen { event_loop, name: runtime_name, warning: fallback } = choose(checked.runtime);
    place.remember_members(&restored.restored, &node.name);
    let announced = place
        .find_advertised(|| is_without_members(file, &node.name, &known))
        .map_err(|why| format!("{FAILED}: {why}"))?;
    let mut opened = open(file, &place, checked.families.as_deref(), inherited)?;
    console.say("Starting Serf agent RPC...");

    let (surroundings, not_lasting) = process_env::find(file, &node.name);
    let answers = opened.answers(checked.dns_domain.as_deref());
    let warnings = file_warnings
        .into_iter()
        .chain([fallback, announced.warning, not_kept, not_lasting].into_iter().flatten())
        .chain(setting_warnings(file, &node.name, (!opened.rpc.is_local).then_some(&*opened.rpc.shown)))
        .chain(std::mem::take(&mut opened.multicast.troubles))
        .map(|text| (Level::Warn, text));
    let recording = recording(file)?;
    let recorded = recording.as_ref().map(|(_, line)| (Level::Info, line.clone()));
    let facts = HostFacts {
        host_name,
        tags: node.tags,
        keyring,
        addr: announced.addr,
        port: announced.port.unwrap_or(opened.gossip.port),
        bind_text: place.bind.shown(opened.gossip.port),
        advertise_text: place.advertise.map(|addr| addr.to_string()),
        rpc_text: opened.rpc.shown.clone(),
        bind_port: opened.gossip.port,
        families: opened.multicast.pairs.iter().map(|pair| pair.family).collect(),
        journal: notify::journal_reads_output(),
        runtime_name: runtime_name.to_owned(),
        machine: machine::machine(),
        service_manager: sinks.service_manager.as_ref().map(ServiceManager::wishes),
        start_lines: lines.into_iter().chain(answers).chain(recorded).chain(warnings).collect(),
        is_serf: lints::is_called_serf(),
        is_unjoined,
        saved_drains: process_env::saved_drains(file, &surroundings).map_err(creating)?,
    };
    let machine = Some(machine::fingerprint());
    let recording = recording.map(|(file, _)| (file, RecordedConfig::new(&sources, facts.clone(), machine)));
    let kept = boot::Kept { known, snapshot, events, sinks, recording };
    let setup = Setup::new(sources, facts, machine).map_err(creating)?;
    let (port, (sockets, extra)) = (opened.gossip.port, opened.sockets());
    let failed = |error: io::Error| format!("{FAILED}: {}", os_words(&error));
    let mut boot = Boot::restored(setup, sockets, (kept, restored), stdout).map_err(failed)?;
    boot.driver.settle_in(surroundings);
    boot.watch_signals().map_err(failed)?;
    extra.hand_over(&boot.late()).map_err(failed)?;
    follow_address(&boot, &place, (announced.addr.ip(), port));
    Ok((event_loop, boot))
}

fn creating(why: impl std::fmt::Display) -> String {
    format!("{FAILED}: Error creating Serf: {why}")
}

/// What is unusual about these settings on this machine. `open_rpc` is the RPC address, if other hosts can reach it.
fn setting_warnings(file: &File, name: &Text, open_rpc: Option<&str>) -> Vec<String> {
    let all = warnings::of_node(file, name, open_rpc).into_iter().chain(warnings::of_machine(file));
    all.chain(warnings::of_consul(file)).map(|warning| warning.reason).collect()
}

/// Reads the tags and the keys, after a corrected `encrypt_key` has replaced the keyring file.
fn correct_and_prepare(file: &File, checked: &CheckedSettings) -> Result<Prepared, String> {
    let correction = keyring::correct(file);
    let mut prepared = prepare(file, checked)?;
    prepared.lines.extend(correction);
    Ok(prepared)
}

/// Has the agent follow its host from this address to another one, as far as the settings allow that.
fn follow_address(boot: &Boot, place: &BindPlan, (ip, port): (IpAddr, u16)) {
    let is_chosen = place.is_private() || (place.advertise.is_none() && place.bind.ip.is_unspecified());
    let announced = Announced { ip, is_chosen, ipv6: place.bind.ip.is_ipv6() || ip.is_ipv6() };
    let peers = if is_chosen { place.peers.clone() } else { Peers::default() };
    // Some sandboxes do not report addresses. There the agent keeps its address.
    let _ = address_watch::watch(announced, boot.late(), place.is_private().then_some(port), peers);
}

/// Reads the configuration files, and stores the merged settings. Returns warnings and lints for the log.
fn read(sources: &mut Sources, console: &mut Console) -> Result<(Vec<String>, Vec<String>), String> {
    let ConfigRead { files, passed_over } = files::read_config(&sources.paths)?;
    console.format = check::log_format_of_start(&files, &sources.flags);
    let mut warnings = sources.read(&files)?;
    check::check_first(&sources.merged)?;
    for ConfigFile { path, bytes } in &files {
        let exposed =
            decode(bytes).ok().and_then(|decoded| warnings::exposed_secret(Path::new(path), &decoded.file));
        warnings.extend(exposed.map(|exposed| exposed.in_file(path)));
    }
    warnings.extend(passed_over);
    Ok((warnings, lints::lines(&files, &sources.flags)))
}

/// Receivers of metrics and of the agent's state.
fn sinks(file: &File) -> Sinks {
    let text = |addr: &Option<Text>| addr.as_ref().map(Text::to_string);
    Sinks {
        statsd: text(&file.statsd_addr),
        statsite: text(&file.statsite_addr),
        service_manager: notify::service_manager(),
    }
}

/// Makes the keyring file, which may add a record to the snapshot and to its bytes in `known`.
fn save_keys(
    file: &File,
    keys: &Keyring,
    snapshot: Option<&mut Snapshot>,
    known: &mut Vec<u8>,
) -> Result<(), String> {
    let Some(path) = &file.keyring_file else { return Ok(()) };
    let saved = keyring::create(path, keys.primary(), snapshot, known);
    saved.map_err(|why| format!("{SETUP_FAILED}: Failed to write keyring file: {why}"))
}

/// Opens and reads the snapshot, before any port is open. A large one takes seconds, and others wait for a port that refuses
/// them but give up one that is silent.
pub(super) fn snapshot(file: &File) -> Result<(Option<Snapshot>, Vec<u8>, SnapshotContents), String> {
    let Some(path) = &file.snapshot_path else { return Ok((None, Vec::new(), SnapshotContents::default())) };
    let opened = Snapshot::open(path)
        .and_then(|(snapshot, known)| check_snapshot(path, &known).map(|()| (snapshot, known)));
    let (snapshot, known) =
        opened.map_err(|why| format!("Failed to setup snapshot: failed to open snapshot: {why}"))?;
    let restored = SnapshotContents::parse(&known, file.rejoin_after_leave == Some(true));
    Ok((Some(snapshot), known, restored))
}

/// Opens and reads the events file. If it cannot be written, the agent starts with a warning; only a file that was asked
/// for must be fit to be one.
fn events(file: &File, handlers: &[Handler]) -> Result<(Option<Known>, Option<String>), String> {
    let Some(path) = events_file(file) else { return Ok((None, None)) };
    let opened = Known::open(&path).and_then(|events| {
        check_events(&path, &events.content)?;
        Ok(events)
    });
    let why = match opened {
        Err(why) if file.events_file.is_some() => return Err(format!("{SETUP_FAILED}: {why}")),
        Err(why) => why,
        Ok(events) => match events.file.write_error() {
            None => return Ok((Some(events), None)),
            Some(why) => why.to_owned(),
        },
    };
    let warning = format!("events queued for handlers will not survive a restart: {why}");
    Ok((None, (!handlers.is_empty()).then_some(warning)))
}

/// Creates the file of the recording. This comes after everything that can fail, so that an agent that does not start
/// replaces no earlier recording. Also returns a line for the log.
fn recording(file: &File) -> Result<Option<(Recording, String)>, String> {
    let Some(path) = &file.record else { return Ok(None) };
    let limit =
        file.record_limit.and_then(|limit| u64::try_from(limit).ok()).unwrap_or(recorder::DEFAULT_MIB);
    let recording =
        Recording::create(path, limit).map_err(|why| format!("{FAILED}: cannot record: {why}"))?;
    let path = path.display();
    let line = format!("recording to {path}, up to {limit} MiB; the file contains keys, tokens and payloads");
    Ok(Some((recording, line)))
}
