//! A small change of a long `# drained:` text costs the disk a short line.

use crate::lab::{Lab, config};
use villein_core::command::{Command, Reply};
use villein_core::config::Config;
use villein_core::snapshot::Restored;
use villein_core::text::Text;
use villein_core::time::Duration;

/// A text with this part in the middle of 4 kB.
fn long(part: &str) -> Text {
    format!("{0}{part}{0}", "x".repeat(2000)).into()
}

/// Returns the bytes by which the file grows.
fn give(lab: &mut Lab, command: Command) -> usize {
    let before = lab.disk(0).bytes.len();
    assert_eq!(lab.command(0, command), Reply::Done);
    lab.run_for(Duration::from_millis(1));
    lab.disk(0).bytes.len() - before
}

fn last_whole_line(lab: &Lab) -> Option<Text> {
    lab.disk(0).text().lines().rev().find_map(|line| line.strip_prefix("# drained: ")).map(Text::from)
}

#[test]
fn amended_text_is_stored_at_once_as_an_edit_and_whole_at_the_stop() {
    let mut lab = Lab::new();
    lab.add(Config { snapshot: true, ..config("node0", 0) });
    lab.run_for(Duration::from_secs(1));
    give(&mut lab, Command::AmendDrained(long("a")));

    for part in ["ab", "", "c"] {
        assert!(give(&mut lab, Command::AmendDrained(long(part))) < 64);
        assert_eq!(Restored::parse(&lab.disk(0).bytes, false).drained, long(part));
    }
    assert_eq!(last_whole_line(&lab), Some(long("a")));

    give(&mut lab, Command::RememberDrained(long("drained")));
    assert_eq!(last_whole_line(&lab), Some(long("drained")));

    give(&mut lab, Command::AmendDrained(long("last")));
    assert_eq!(lab.command(0, Command::Stop), Reply::Done);
    assert_eq!(last_whole_line(&lab), Some(long("last")));
}
