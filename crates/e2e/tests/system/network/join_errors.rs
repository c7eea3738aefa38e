//! Failed joins. One case asks the machine's resolver, which may be slow.

use crate::harness::on_every_runtime;
use crate::support::{Agent, Kind, Program, Runtime, client, run};

on_every_runtime! {
    failed_join_reports_address_and_cause,
}

fn failed_join_reports_address_and_cause(runtime: Runtime) {
    let agent = Agent::on_loopback(runtime, &runtime.here("127.61.2.1"), "lonely", &[]);
    for (address, expected) in [
        ("127.61.2.9", "Failed to join 127.61.2.9: dial tcp 127.61.2.9:7946: connect: connection refused"),
        ("no-such-host.invalid", "Failed to resolve no-such-host.invalid: lookup no-such-host.invalid"),
        ("127.61.2.9:99999", "Failed to resolve 127.61.2.9:99999"),
        ("/127.61.2.9", "Failed to resolve /127.61.2.9: empty node name provided"),
    ] {
        let (address, expected) = (&*runtime.here(address), &*runtime.here(expected));
        let printed = client(Program::Villein, &agent, &["join", address]);
        assert!(printed.stdout.starts_with("Error joining the cluster: 1 error occurred:\n"), "{printed:?}");
        assert!(printed.stdout.contains(expected), "{printed:?} has {expected:?}");
        assert_eq!(printed.status, Some(1));
    }
    let args = ["-bind=127.61.2.2", "-rpc-addr=127.61.2.2:7373", "-join=127.61.2.9"];
    let stdout = run(Kind::from(runtime).command().args(args.map(|word| runtime.here(word)))).stdout;
    assert!(stdout.contains(&runtime.here("Failed to join 127.61.2.9")), "{stdout}");
}
