//! A program that hands its process to an agent: it starts the agent, lists the members, sends an event to all of them, and
//! has the agent leave.
//!
//! Such an agent takes over signals and standard output. An application should use the crate `villein` instead.

use std::error::Error;
use std::thread;
use std::time::Duration;
use villein_config::{File, Sources};
use villein_host::start::{Chosen, Console, start};
use villein_rpc::Client;
use villein_rpc::request::UserEvent;

const RPC: &str = "127.0.0.9:7373";

pub(crate) fn main() -> Result<(), Box<dyn Error>> {
    // The settings have the same names as in a configuration file.
    let flags = File {
        node_name: Some("embedded".into()),
        bind: Some("127.0.0.9:7946".into()),
        rpc_addr: Some(RPC.into()),
        log_level: Some("warn".into()),
        ..File::default()
    };
    let agent = thread::spawn(move || {
        let smol = |_| Chosen { event_loop: (), name: "smol", warning: None };
        let sources = Sources { flags, ..Sources::default() };
        let ((), boot) = start(sources, &mut Console::default(), smol)?;
        villein_rt_smol::run(boot).map_err(|error| error.to_string())
    });
    let mut client = loop {
        match Client::connect(RPC, None) {
            Ok(client) => break client,
            Err(_) if !agent.is_finished() => thread::sleep(Duration::from_millis(10)),
            Err(error) => return Err(error.into()),
        }
    };
    for member in client.members()? {
        println!("{} is {}", member.name, member.status);
    }
    client.event(UserEvent { name: "hello".into(), payload: None, coalesce: true })?;
    client.leave()?;
    let status = agent.join().map_err(|_| "the agent panicked")??;
    println!("the agent ended with {status}");
    Ok(())
}
