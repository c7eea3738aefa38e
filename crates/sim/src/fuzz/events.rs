//! Events files, as a crash or a broken disk may leave them.

use super::isolated::{self, IsolatedAgent};
use super::twins;
use villein_agent::features::duties::standbys;
use villein_agent::features::files::{mirror_records, verdicts, wanted_services};
use villein_agent::features::handlers::events_file;
use villein_agent::io::Input;
use villein_agent::monitor::refused;
use villein_agent::records::{catch_up, departures, history_file};
use villein_core::time::Duration;
use villein_model::io::{ChildId, Process};
use villein_model::peer::trailer;
use villein_model::text::colours::Colours;
use villein_model::text::escape;
use villein_model::{alerts, leaders, marker};

/// Checks that an agent bears the file, comes to the end of all that it asks for, and leaves a file that says nothing.
pub fn events(bytes: &[u8]) {
    check_handler_output(bytes);

    // The other file that one agent leaves to the handlers of the next.
    let members = catch_up::decode(&[b"villein members 1\n", bytes].concat());
    assert!(members.len() <= bytes.len());
    // The history is the third. What an agent makes of it, the next one keeps as it is.
    let history = history_file::rewrite(&[b"villein history 1\n", bytes].concat());
    assert_eq!(history.as_deref().and_then(history_file::rewrite), history);
    let departed = departures::rewrite(&[b"villein departures 1\n", bytes].concat());
    assert_eq!(departed.as_deref().and_then(departures::rewrite), departed);
    let terms = leaders::rewrite(&[b"villein leaders 1\n", bytes].concat());
    assert_eq!(terms.as_deref().and_then(leaders::rewrite), terms);
    let peers = standbys::rewrite(&[b"villein standbys 1\n", bytes].concat());
    assert_eq!(peers.as_deref().and_then(standbys::rewrite), peers);
    let wanted = wanted_services::rewrite(&[b"villein file-services 1\n", bytes].concat());
    assert_eq!(wanted.as_deref().and_then(wanted_services::rewrite), wanted);
    let verdicts = verdicts::rewrite(&[b"villein file-verdicts 1\n", bytes].concat());
    assert_eq!(verdicts.as_deref().and_then(verdicts::rewrite), verdicts);
    let mirrors = mirror_records::rewrite(bytes);
    assert_eq!(mirrors.as_deref().and_then(mirror_records::rewrite), mirrors);
    let refused = refused::rewrite(&[b"villein refused 1\n", bytes].concat());
    assert_eq!(refused.as_deref().and_then(refused::rewrite), refused);
    villein_model::jobs::exercise(bytes);
    marker::verify_round_trip(bytes);
    let ledger = alerts::rewrite(&[b"villein alerts 1\n", bytes].concat());
    assert_eq!(ledger.as_deref().and_then(alerts::rewrite), ledger);
    // Messages carry the same ledger, and the problems from which it is made.
    let message = trailer::rewrite(bytes);
    assert_eq!(message.as_deref().and_then(trailer::rewrite), message);
    let mut agent = IsolatedAgent::new(isolated::config(twins::settings(0)));
    agent.give(Input::EventsRead(bytes));
    agent.pass(Duration::from_secs(3));
    assert_eq!(agent.exit, None, "an agent bears any file");
    assert!(events_file::is_events_file(&agent.events));
    assert_eq!(agent.events.len(), events_file::HEADER, "{}", agent.events.escape_ascii());
    for (id, _) in events_file::children(bytes) {
        // The additions of a driver can be read.
        let ended = [bytes, &events_file::about_child(bytes, id, None)].concat();
        assert!(events_file::children(&ended).len() < events_file::children(bytes).len());
    }
    let process = Some(Process::default());
    assert!(!events_file::about_child(&agent.events, ChildId(0), process).is_empty());
}

/// Checks that the bytes, as the output of a handler, send a terminal no sequence but colours.
fn check_handler_output(bytes: &[u8]) {
    let line =
        format!("2026/01/02 03:04:05 [DEBUG] agent: Event 'user' script output: {}", escape::block(bytes));
    for sequence in Colours::Shown.apply(&line).unwrap_or_default().split('\x1b').skip(1) {
        let parameters = sequence.strip_prefix('[').expect("it is a control sequence");
        assert!(parameters.trim_start_matches(|one| matches!(one, '0'..='9' | ';')).starts_with('m'));
    }
}
