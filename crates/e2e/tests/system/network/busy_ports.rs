//! HTTP and DNS ports that another program holds at startup.

use crate::support::{Agent, Program, Runtime, client, count, run, wait_until};
use std::net::{TcpListener, TcpStream};
use std::process::Command;

#[test]
fn http_and_dns_ports_are_bound_once_free() {
    for (runtime, ip) in [(Runtime::Smol, "127.83.8.1"), (Runtime::Glommio.or_smol(), "127.83.8.2")] {
        let (http, dns) = (format!("{ip}:7380"), format!("{ip}:7353"));
        let others = [&http, &dns].map(|addr| TcpListener::bind(addr).expect("nobody else is here"));
        let agent = Agent::on_loopback(runtime, ip, "a", &["-http-addr", &http, "-dns-addr", &dns]);
        let doctor = || client(Program::Villein, &agent, &["doctor"]);
        wait_until("doctor knows", || count(&doctor().stdout, "in use") == 2, || doctor().stdout);
        drop(others);
        agent.wait_for(&format!("HTTP is now listening on {http}"));
        agent.wait_for(&format!("DNS is now listening on {dns}"));
        TcpStream::connect(&dns).expect("the agent listens");
        let page =
            run(Command::new("curl").args(["-sf", "--noproxy", "*", &format!("http://{http}/v1/members")]));
        assert!(page.stdout.contains(ip), "{page:?}");
        assert_eq!(doctor().status, Some(0));
    }
}
