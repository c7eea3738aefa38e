//! `members -watch`: shows the table whenever it changes, until interrupted.
//!
//! Invariant: a terminal never shows a stale table as current.

use std::io::Write;
use std::thread;
use std::time::Duration;

use villein_client::{Failure, Outcome, OwnerCheck, connect_as_serf, connect_quietly_with};
use villein_model::text::time::time_text;
use villein_rpc::Client;
use villein_rpc::request::MemberFilter;
use villein_rpc::response::Listing;

use super::screen::Screen;
use crate::args::MembersArgs;
use crate::commands::{Format, output_format, print_line, tag_filter};
use crate::terminal::Terminal;

/// Polling interval.
const GLANCE: Duration = Duration::from_millis(300);

/// Time after which the agent counts as unresponsive.
const PATIENCE: Duration = Duration::from_secs(3);

pub(super) fn run(args: &MembersArgs, screen: Option<Screen>, out: &mut impl Write) -> Outcome {
    if output_format(&args.format)? != Format::Text {
        return Err(Failure::Misuse(Some(
            "-watch supports only text format. To follow changes in a script, use 'monitor'.",
        )));
    }
    let filter =
        MemberFilter { tags: tag_filter(&args.tags)?, status: args.status.clone(), name: args.name.clone() };
    let mut client = Some(connect_as_serf(&args.rpc)?);
    let (mut last, mut table, mut heard) = (String::new(), String::new(), now());
    loop {
        let ask = |client: &mut Client| {
            client.set_reply_timeout(Some(PATIENCE));
            client.members_filtered(filter.clone()).ok()
        };
        let answer = client.as_mut().and_then(ask);
        let text = match (&answer, screen) {
            (Some(listing), None) => format!(
                "{}\n\n{}\n",
                count(listing),
                String::from_utf8_lossy(&super::table(&sorted(listing), args.detailed))
            ),
            (None, None) => "the agent is not responding\n".to_owned(),
            (Some(listing), Some(screen)) => {
                let room = Terminal::rows().saturating_sub(5).max(1);
                (table, heard) = (
                    screen.table(&sorted(listing), &screen.gone(&listing.members, &args.rpc), Some(room)),
                    now(),
                );
                on_screen(
                    &format!(
                        "{heard}  {}",
                        super::incomplete_warning(&listing.incomplete)
                            .map_or_else(|| count(listing), str::to_owned)
                    ),
                    &table,
                )
            }
            (None, Some(_)) => {
                on_screen(&format!("The agent has not responded since {heard}. Last known state:"), &table)
            }
        };
        if text != last {
            print_line(out, &[text.as_bytes()])?;
            last = text;
        }
        if answer.is_none() {
            // The agent may be restarted.
            client = connect_quietly_with(&args.rpc, OwnerCheck::Never);
        }
        thread::sleep(GLANCE);
    }
}

fn sorted(listing: &Listing) -> Vec<villein_rpc::response::Member> {
    let mut members = listing.members.clone();
    members.sort_by(|one, other| one.name.cmp(&other.name));
    members
}

fn count(Listing { members, .. }: &Listing) -> String {
    format!(
        "{} of {} members are alive",
        members.iter().filter(|member| member.status == "alive").count(),
        members.len()
    )
}

/// Goes home, and clears what is below: unlike a cleared screen this does not flicker.
fn on_screen(head: &str, table: &str) -> String {
    format!("\x1b[H\x1b[J{head}\n\n{table}")
}

/// Time of day, which shows that the display is live.
fn now() -> String {
    let text = time_text(villein_host::os::clock::Clock::new().read());
    text.split_once(' ').map_or_default(|(_, time)| time.to_owned())
}
