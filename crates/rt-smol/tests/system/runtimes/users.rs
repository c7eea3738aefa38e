//! Programs and clients of other users.

use crate::skip;
use nix::unistd::{Uid, User, setfsuid};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread;
use villein_host::children::program::run_to_end;
use villein_host::net::peer_uid::{Callers, UNMAPPED, listed};
use villein_model::io::Caller;

#[test]
fn program_of_other_user_drops_privileges() {
    assert!(run_to_end(&["id"], Some("nobody at all"), b"").is_err());
    if !Uid::effective().is_root() {
        return skip("only root can run programs as another user");
    }
    let script = "id -u; id -G; echo $HOME $USER >/dev/stdout; cat /etc/shadow";
    let (output, errors, _) = run_to_end(&["sh", "-c", script], Some("nobody"), b"").expect("it starts");
    let user = User::from_name("nobody").expect("users can be read").expect("every system has it");
    let home = user.dir.display();
    assert_eq!(output, format!("{}\n{}\n{home} nobody\n", user.uid, user.gid));
    assert!(errors.contains("denied"), "{errors}");
}

/// Both ends of a connection whose client is a program of this user, and the address of the client.
fn connection(listener: &TcpListener, user: u32) -> (TcpStream, TcpStream, SocketAddr) {
    let to = listener.local_addr().expect("it is bound");
    let to = if to.ip().is_unspecified() { SocketAddr::from(([127, 0, 0, 1], to.port())) } else { to };
    let connect = move || {
        // This is the user of what this one thread opens.
        setfsuid(Uid::from_raw(user));
        TcpStream::connect(to).expect("somebody listens")
    };
    let client = thread::spawn(connect).join().expect("it does not panic");
    let (stream, from) = listener.accept().expect("a client has come");
    (client, stream, from)
}

#[test]
fn client_uid_is_known_while_connected() {
    if !Uid::effective().is_root() {
        return skip("only root can connect as another user");
    }
    let callers = Callers::new();
    for addr in ["127.0.0.1:0", "[::1]:0", "[::]:0"] {
        let listener = TcpListener::bind(addr).expect("a free port");
        for (user, expected) in
            [(0, Caller::Owner), (1234, Caller::User(1234)), (UNMAPPED, Caller::User(UNMAPPED))]
        {
            let (client, stream, from) = connection(&listener, user);
            assert_eq!(callers.of(&stream, from), expected, "{addr}");
            let ends = [from, stream.local_addr().expect("it is there")]
                .map(|end| SocketAddr::new(end.ip().to_canonical(), end.port()));
            assert_eq!(listed(ends), Some(user), "{addr}");
            client.shutdown(Shutdown::Write).expect("it is open");
            assert_eq!(callers.of(&stream, from), expected, "{addr}: it may still read");
            drop(client);
            // A process that another test is just starting may have a copy of it for a moment.
            while callers.of(&stream, from) != Caller::Unknown || listed(ends).is_some() {
                thread::yield_now();
            }
        }
    }
}
