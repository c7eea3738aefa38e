//! Pastes the blocks of the README, the first pages and the guides to members and events whole, as those pages have them.

use super::console::{Console, ROOT, UNPRIVILEGED, blocks, page};
use crate::harness::namespaces::can_run;

const PROGRAMS: [(&str, &str); 3] = [("python3", "python3"), ("dig", "dnsutils"), ("setpriv", "util-linux")];

/// What "Concepts" describes in words: a cluster of three voters, in which `lb1` leads and `lb2` is the standby.
const CLUSTER: &str = "
boot lb1 10.0.0.1 && boot lb2 10.0.0.2 && boot web1 10.0.0.11 &&
on lb2 villein init >token &&
on lb1 villein join -token-file=token &&
on web1 villein join -token-file=token &&
until on lb2 villein voters | grep -q 'tolerates 1 failure'; do sleep 0.5; done &&
offer_address lb1 &&
until on lb2 villein duties | grep -q '^vip *lb1 '; do sleep 0.5; done &&
offer_address lb2";

/// All `console` blocks but those that build Villein.
fn sessions(page: &str) -> Vec<&str> {
    blocks(page, "console").into_iter().filter(|block| !block.starts_with("$ cargo ")).collect()
}

#[test]
fn quick_start_without_root_prints_what_it_shows() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let (page, mut console) = (page("docs/getting-started/quick-start.md"), Console::open(UNPRIVILEGED));

    let sessions = sessions(&page);
    let (first, rest) = sessions.split_first().expect("the page has sessions");
    console.paste(first);
    console.run(&blocks(&page, "sh").concat());
    for block in rest {
        console.paste(block);
    }

    // The last step leaves nothing behind.
    console.paste("$ jobs -r\n$ ls ~\nshell.log");
}

#[test]
fn readme_on_one_machine_prints_what_it_shows() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let page = page("README.md");
    let [service] = sessions(&page)[..] else { panic!("each session needs a test") };

    let mut console = Console::open(UNPRIVILEGED);
    console.paste(service);
}

#[test]
fn concepts_floating_address_survives_a_power_loss_and_a_mistake() {
    if !can_run(&[("busybox", "busybox-static")]) {
        return;
    }
    let page = page("docs/getting-started/concepts.md");
    let [before, after, mistake] = sessions(&page)[..] else { panic!("each session needs a test") };
    let connect = "on web1 bash -c ': </dev/tcp/10.0.0.100/80'";
    let is_reachable = format!("until {connect}; do sleep 0.5; done");

    let mut console = Console::open(ROOT);
    console.run(include_str!("three_hosts.sh"));
    console.run(&format!("cat >vip.json <<'EOF'\n{}EOF", blocks(&page, "json").concat()));
    console.run(CLUSTER);
    console.paste(before);
    console.run(&is_reachable);

    console.run("cut_power lb1");
    console.paste(after);
    console.run(&is_reachable);

    console.paste(&mistake.replace("/etc/villein/", "lb2/etc/"));
    console.run(connect);
}

/// The `console` blocks whose prompts name a host, with each host's own directory in place of `/etc/villein`.
fn host_sessions(page: &str) -> Vec<String> {
    let localize = |line: &str| match line.split_once("# ") {
        Some((host, _)) => line.replace("/etc/villein/", &format!("{host}/etc/")),
        None => line.to_owned(),
    };
    let sessions = sessions(page).into_iter().filter(|block| block.starts_with("web"));
    sessions.map(|block| block.lines().map(localize).collect::<Vec<_>>().join("\n")).collect()
}

/// Follows "Form a cluster". The token goes through a file, where a reader pastes it.
fn form_cluster() -> Console {
    let sessions = host_sessions(&page("docs/getting-started/form-a-cluster.md"));
    let [init, join, members, voters] = &sessions[..] else { panic!("each session needs a test") };

    let mut console = Console::open(ROOT);
    console.run(include_str!("three_hosts.sh"));
    console.run("boot web1 10.0.0.11 && boot web2 10.0.0.12 && boot web3 10.0.0.13");
    console.paste(&init.replace("villein init", "villein init | tee token"));
    console.paste(&join.replace("-token-file=-", "-token-file=token"));
    console.paste(members);
    console.await_success("on web1 villein voters | grep -q 'tolerates 1 failure'");
    console.paste(voters);
    console
}

#[test]
fn guides_to_members_and_events_print_what_they_show() {
    if !can_run(&[("busybox", "busybox-static")]) {
        return;
    }
    let mut console = form_cluster();

    let sessions = host_sessions(&page("docs/guides/members.md ## Events and queries"));
    let [handler, event, result, responder, query] = &sessions[..] else {
        panic!("each session needs a test")
    };
    console.paste(handler);
    console.paste(event);
    console.await_success("test -s /run/release");
    console.paste(result);
    console.paste(responder);
    console.paste(query);

    let guide = page("docs/guides/members.md ## Members and tags");
    let sessions = host_sessions(&guide);
    let [list, tag, select, handler, leave, result] = &sessions[..] else {
        panic!("each session needs a test")
    };
    console.paste(list);
    console.paste(tag);
    console.await_success("on web1 villein members | grep -q role=db");
    console.paste(select);
    console.run(&format!("cat >web1/etc/gone.sh <<'EOF'\n{}EOF", blocks(&guide, "sh").concat()));
    console.paste(handler);
    console.paste(leave);
    console.await_success("test -s /run/gone.log");
    console.paste(result);
}
