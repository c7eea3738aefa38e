//! An encrypted cluster whose keys change, as cli/22-keys describes it.

use super::{Host, Ongoing};
use crate::support::transcript::Replay;
use crate::support::{PATIENCE, Runtime};
use std::time::Instant;

pub(super) fn keys(runtime: Runtime) -> Vec<String> {
    let host = Host::new(runtime, "keys");
    let mut replay = Replay::open("cli/22-keys", &host.shell());
    replay.put_file();
    std::fs::copy(host.dir().join("ring-a.json"), host.dir().join("ring-b.json"))
        .expect("the directory is writable");
    let alpha = host.agent("serf agent -node=alpha -bind=127.0.0.1 -keyring-file=ring-a.json");
    let beta = host.agent("serf agent -node=beta -bind=127.0.0.2 -rpc-addr=127.0.0.2:7373 -keyring-file=ring-b.json -join=127.0.0.1");
    let _gamma = host.agent("serf agent -node=gamma -bind=127.0.0.3 -rpc-addr=127.0.0.3:7373 -encrypt=5K9OtfP7efFrNKe5WCQvXvnaXJ5cWP0SvXiwe0kkjM4= -join=127.0.0.1");
    alpha.wait_for("EventMemberJoin: gamma");
    beta.wait_for("EventMemberJoin: gamma");
    while replay.line().is_some_and(|_| !replay.expected().contains("2/3 nodes")) {
        let case = replay.take().expect("a command is left");
        replay.ask(&case);
    }
    // Both at once, because a silent member counts only as long as it is suspected; and again if that was too short.
    let cases = [(); 2].map(|()| replay.take().expect("a command is left"));
    let start = Instant::now();
    let (list, install) = loop {
        beta.signal("STOP");
        let asking = cases.clone().map(|case| Ongoing::start(&replay.shell, case));
        let [list, install] = asking.map(Ongoing::end);
        let has_failed =
            !String::from_utf8_lossy(&host.run("serf members -name=beta").stdout).contains("alive");
        beta.signal("CONT");
        host.wait_for("serf members -name=beta", "alive");
        if !has_failed || start.elapsed() > PATIENCE {
            break (list, install);
        }
    };
    for (case, printed) in [list, install] {
        replay.compare(&case, &printed);
    }
    std::fs::remove_file(host.dir().join("ring-b.json")).expect("it was there");
    std::fs::create_dir(host.dir().join("ring-b.json")).expect("the directory is writable");
    replay.finish()
}
