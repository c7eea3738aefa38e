//! An agent that cannot start names the cause, and exits with status 1.

use crate::agents::bad_input::villein;
use std::net::TcpListener;

/// Runs an agent that cannot start.
fn refused(args: &[&str]) -> String {
    let printed = villein(&[&["agent"], args].concat());
    assert_eq!(printed.status, Some(1), "{printed:?}");
    printed.stdout
}

#[test]
fn startup_error_names_the_invalid_value() {
    let at = |last: u8| (format!("-bind=127.61.0.{last}"), format!("-rpc-addr=127.61.0.{last}:7373"));
    let (bind, rpc) = at(1);
    for (args, expected) in [
        (&["-iface=nosuch0"][..], "nosuch0"),
        (&["-bind=256.1.1.1"], "256.1.1.1"),
        (&["-bind=127.0.0.1:99999"], "99999"),
        (&["-profile=fast"], "Unknown profile: fast"),
        (&["-protocol=1"], "Protocol version '1' too low. Must be in range: [2, 5]"),
        (&["-log-level=LOUD"], "Invalid log level: LOUD"),
        (&["-tag=novalue"], "Invalid tag: 'novalue'"),
        (&["-event-handler=bogus=x.sh"], "Event 'bogus' invoking 'x.sh'"),
        (&["-retry-interval=5"], "missing unit in duration"),
    ] {
        // The flag under test comes last, and the last one counts.
        let args = [&[rpc.as_str(), bind.as_str()], args].concat();
        let stdout = refused(&args);
        assert!(stdout.contains(expected), "{args:?} says {expected:?}: {stdout}");
        assert!(stdout.lines().any(|line| line.starts_with("==> ")), "{stdout}");
    }
    let printed = villein(&["agent", "-nosuch"]);
    assert_eq!(
        printed.stderr,
        "flag provided but not defined: -nosuch\nRun 'villein agent -help' to list the flags.\n"
    );
    assert_eq!(printed.status, Some(1));
}

#[test]
fn startup_error_names_the_busy_port() {
    let gossip = TcpListener::bind("127.61.1.1:7946").expect("the port is free");
    let stdout = refused(&["-bind=127.61.1.1", "-rpc-addr=127.61.1.1:7373"]);
    assert!(stdout.contains("127.61.1.1:7946") && stdout.contains("address already in use"), "{stdout}");
    drop(gossip);
    let rpc = TcpListener::bind("127.61.1.1:7373").expect("the port is free");
    let stdout = refused(&["-bind=127.61.1.1", "-rpc-addr=127.61.1.1:7373"]);
    assert!(stdout.contains("Error starting RPC listener") && stdout.contains("127.61.1.1:7373"), "{stdout}");
    drop(rpc);
}
