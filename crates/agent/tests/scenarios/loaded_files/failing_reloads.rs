//! A `reload` that fails whatever the file says. None of this needs `loaded`.

use super::{Site, url};
use crate::lab::proxy::Proxy;
use crate::voters::{CLIENT, assert_has};
use serde_json::json;
use villein_rpc::Request;

/// Its reload fails while the program is stopped, which it is now.
fn stopped_site() -> Site {
    let mut site = Site::new(&json!({}));
    site.proxy().needs_process = true;
    site.proxy().running = None;
    site
}

#[test]
fn first_file_stays_for_a_program_that_needs_it_to_start() {
    let mut site = Site::with(&json!({}), Proxy { needs_process: true, ..Proxy::default() });
    assert_eq!(site.file(), "answer none\nserver n1\n");
    for words in ["the new file was kept", "probably not running", "start the program"] {
        assert_has(&site.problems(), words);
    }

    site.edit_template("corrected");
    site.pass(600);
    assert!(site.file().ends_with("corrected"), "it is still a first file");

    site.start_proxy();
    site.pass(50);
    assert_eq!(site.codes(), "");
    let files = site.cluster.hosts[site.at].files.keys();
    assert_eq!(files.filter(|path| path.contains(".lb.cfg")).count(), 0, "no backup is left");
}

#[test]
fn unchanged_template_keeps_following_and_confirms_no_drain() {
    for restarts in [false, true] {
        let mut site = stopped_site();
        if restarts {
            site.restart_agent();
        }
        assert_has(&site.drain(), "the new file was kept");
        assert_eq!((site.file().as_str(), site.codes().as_str()), ("answer none\n", "bad file-failing"));

        site.restart_agent();
        assert_has(&site.blockers(), "the new file was kept");
        site.start_proxy();
        site.pass(50);
        assert_eq!((site.codes(), site.blockers()), (String::new(), String::new()));
    }
}

#[test]
fn changed_template_or_entry_is_rolled_back() {
    let changes: [fn(&mut Site); 3] = [
        |site| site.edit_template("untried"),
        |site| {
            site.write("/lb.j2", "untried");
            site.restart_agent();
        },
        |site| {
            site.config["files"][0]["name"] = "other".into();
            site.restart_agent();
        },
    ];
    for change in changes {
        let mut site = stopped_site();
        let good = site.file();
        change(&mut site);
        site.pass(100);
        assert_eq!(site.file(), good);
        assert_has(
            &site.problems(),
            "restored, but reloading it failed too: the program is probably not running",
        );
    }
}

#[test]
fn refused_reload_during_the_shutdown_is_no_problem_and_delays_no_drain() {
    for keys in [json!({}), url()] {
        let mut site = Site::new(&keys);
        site.cluster.hosts[0].failing.insert("reload-lb".to_owned());
        let mut request = Vec::new();
        Request::Retire.encode(1, &mut request);
        site.cluster.client_sends(0, CLIENT, &request);
        site.pass(1);
        site.cluster.take(0, CLIENT);

        assert_eq!(site.blockers(), "");
        site.pass(30);
        assert_eq!(site.codes(), "");
        assert_has(&site.log(), "its host is shutting down, and its reload has failed");
    }
}
