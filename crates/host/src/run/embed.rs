//! The start of an agent inside another program, for the crate `villein`.
//!
//! Invariant: nothing of the process changes. The agent gets no signals, no children, no output and no run directory, and listens
//! only on the ports that the settings name.

use crate::children::Children;
use crate::driver::Driver;
use crate::driver::console::Console;
use crate::driver::writers::Writers;
use crate::fs::files::{self, path_error};
use crate::fs::path::Dir;
use crate::inbox::inbox;
use crate::net::bind;
use crate::net::bind_plan::BindPlan;
use crate::net::interface::Interface;
use crate::net::sinks::Sinks;
use crate::net::sockets::{Late, Sockets};
use crate::os::clock::Clock;
use crate::os::{machine, process};
use crate::port::Port;
use crate::run::boot::{Boot, discard_copied_state, seed};
use crate::run::start::snapshot;
use std::io::{self, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use villein_agent::Agent;
use villein_config::kept::kept_keys;
use villein_config::setup::Setup;
use villein_config::{HostFacts, Sources, values};
use villein_core::crypto::Keyring;
use villein_model::io::{ProcessEnv, Socket};
use villein_rpc::system::os_words;

/// Why an agent cannot start. Each has a message for people.
#[derive(Debug)]
pub enum EmbedError {
    /// It would fail on any machine.
    Settings(String),
    /// This machine lacks something, or another program has it.
    Machine(String),
}

impl From<io::Error> for EmbedError {
    fn from(error: io::Error) -> EmbedError {
        EmbedError::Machine(os_words(&error))
    }
}

/// Starts an agent up to its first input. All that it prints goes to `log`. Also returns a non-blocking RPC connection to it.
pub fn embed(
    (sources, keyring): (Sources, Option<Keyring>),
    log: impl Write + Clone + Send + 'static,
) -> Result<(Boot, UnixStream), EmbedError> {
    use EmbedError::{Machine, Settings};
    let file = sources.enrollment.apply(&sources.merged);
    if !file.tls.is_empty() {
        return Err(Settings("an embedded agent serves no HTTP: remove the setting 'tls'".to_owned()));
    }
    let tags = values::tags(&file).map_err(Settings)?;
    let interface = Interface::wanted("network interface", file.interface.as_ref()).map_err(Machine)?;
    let mut place = BindPlan::new(&file, interface, None, |_| ()).map_err(Settings)?;
    if let Some(dir) = file.snapshot_path.as_deref().and_then(|path| path.parent()) {
        Dir::create_all(dir, 0o777).map_err(|error| Machine(path_error("create", dir, &error)))?;
    }
    let (snapshot, _, restored) = snapshot(&file).map_err(Machine)?;
    let stored =
        keyring.as_ref().zip(file.keyring_file.as_deref()).map(|(given, path)| stored_keys(given, path));
    let keyring = stored.transpose().map_err(Machine)?.or(keyring);
    let announced = place.find_advertised(|| false).map_err(Machine)?;
    let rpc =
        file.rpc_addr.as_ref().map(|addr| bind::clients(&addr.to_string())).transpose().map_err(Machine)?;
    let gossip = place.listen().map_err(Machine)?;
    let facts = HostFacts {
        host_name: machine::host_name(),
        tags,
        keyring,
        addr: announced.addr,
        bind_port: gossip.port,
        ..HostFacts::new(
            (announced.addr.ip(), announced.port.unwrap_or(gossip.port)).into(),
            machine::machine(),
        )
    };
    let setup = Setup::new(sources, facts, Some(machine::fingerprint())).map_err(Settings)?;
    let tcp = [(Port::Gossip, gossip.tcp.into())]
        .into_iter()
        .chain(rpc.map(|rpc| (Port::Rpc, rpc.listener)))
        .collect();
    let sockets = Sockets { udp: vec![(Socket::Gossip, gossip.udp)], tcp, memberships: Vec::new() };

    let (clock, (sender, inbox)) = (Clock::new(), inbox());
    let console = Console::unmonitored(log.clone())?.with_format(setup.settings.log_format);
    let mut writers = Writers::new(snapshot, Sinks::default(), sender.clone())?;
    writers.errors = Some(Console::unmonitored(log)?);
    let agent = Agent::new(setup, seed()?, restored, clock.now());
    discard_copied_state(&agent, None);
    let children = Children::without_reaping(sender.clone());
    let mut driver =
        Driver::with_children(agent, clock, (sender.clone(), inbox), (console, writers), children);
    driver.settle_in(ProcessEnv { boot: process::boot().unwrap_or_default(), ..ProcessEnv::default() });
    let (ours, theirs) = UnixStream::pair()?;
    theirs.set_nonblocking(true)?;
    driver.late_sockets().send(Late::Client(ours)).expect("the driver is here");
    Ok((Boot { driver, inbox: sender, sockets }, theirs))
}

/// The stored keys, which follow rotations. They are replaced only when the program brings other keys than at its last start.
fn stored_keys(given: &Keyring, path: &Path) -> Result<Keyring, String> {
    let (text, origin) = (values::keyring_text(given), path.with_extension("origin"));
    let hash = format!("{:016x}\n", xxhash_rust::xxh64::xxh64(text.as_bytes(), 0));
    if files::read(&origin)?.is_some_and(|known| known == hash.as_bytes())
        && let Some(bytes) = files::read(path)?
    {
        return kept_keys(&bytes).map_err(|_| {
            format!("{} is damaged: delete it, and start with the current key", path.display())
        });
    }
    files::save(path, text.as_bytes())?;
    files::save(&origin, hash.as_bytes()).map(|()| given.clone())
}
