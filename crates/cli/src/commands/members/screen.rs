//! The member table for a terminal: with a header, unhealthy members first, and the time since they failed or left.
//!
//! Invariant: name, address and state are the first three columns, in Serf's words, and are never cut.

use std::collections::BTreeMap;
use std::time::Duration;

use unicode_width::UnicodeWidthStr;
use villein_client::{OwnerCheck, connect_quietly_with};
use villein_model::out_of_service::{self, OutOfService};
use villein_model::render::members;
use villein_model::text::escape;
use villein_model::text::time::span;
use villein_rpc::Text;
use villein_rpc::response::Member;

use crate::args::RpcArgs;
use crate::output;
use crate::terminal::{Colour, Terminal, cut};

type Row = Vec<(String, Option<Colour>)>;

/// Seconds since each member has failed or left.
pub(super) type Gone = BTreeMap<Text, u64>;

/// A terminal, and what is wanted on it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Screen {
    terminal: Terminal,
    /// Whether the columns are those of Serf.
    is_classic: bool,
    is_detailed: bool,
}

impl Screen {
    pub(super) fn new(terminal: Terminal, is_classic: bool, is_detailed: bool) -> Screen {
        Screen { terminal, is_classic: is_classic || is_detailed || Terminal::is_dumb(), is_detailed }
    }

    /// Fetches when members failed or left, if that is shown. Uses a separate connection, because Serf closes it.
    pub(super) fn gone(self, members: &[Member], rpc: &RpcArgs) -> Gone {
        let is_wanted = !self.is_classic && members.iter().any(|member| member.status != "alive");
        let client = is_wanted.then(|| connect_quietly_with(rpc, OwnerCheck::Never)).flatten();
        client.and_then(|mut client| client.gone().ok()).unwrap_or_default()
    }

    /// The table of members that are sorted by name. If `room` limits the lines, unhealthy members come first.
    pub(super) fn table(self, members: &[Member], gone: &Gone, room: Option<usize>) -> String {
        let mut members: Vec<&Member> = members.iter().collect();
        if !self.is_classic || room.is_some() {
            members.sort_by_cached_key(|member| urgency(member).0);
        }
        let rest = members.split_off(members.len().min(room.unwrap_or(usize::MAX)));
        let more = if rest.is_empty() { String::new() } else { format!("\nand {} more", rest.len()) };
        let mut rows: Vec<Row> = members.iter().map(|member| self.row(member, gone)).collect();
        if !self.is_classic && !rows.is_empty() {
            rows.insert(
                0,
                ["NAME", "ADDRESS", "STATE", "", "TAGS"]
                    .map(|title| (title.to_owned(), Some(Colour::Past)))
                    .into(),
            );
            if rows.iter().all(|row| row[3].0.is_empty()) {
                for row in &mut rows {
                    row.remove(3);
                }
            }
        }
        if !self.is_classic || room.is_some() {
            fit(&mut rows, Terminal::width());
        }
        self.terminal.table(&rows) + &more
    }

    fn row(self, member: &Member, gone: &Gone) -> Row {
        let (colour, mut tags) = (urgency(member).1, member.tags.clone());
        let mut row = vec![
            (member.name.to_string(), colour),
            (members::address(member), None),
            (member.status.to_string(), colour),
        ];
        if !self.is_classic {
            tags.remove(villein_model::service::SERVICES.as_bytes());
            let out = match OutOfService::of(&member.tags) {
                Some(_) if member.status != "alive" => None,
                Some(out) if out.is_drained() => Some("drained".to_owned()),
                out => out.map(|out| cut(&out.to_string(), 24)),
            };
            out_of_service::unmark(&mut tags);
            let since =
                gone.get(&member.name).map(|seconds| format!("{} ago", span(Duration::from_secs(*seconds))));
            row.push((out.or(since).unwrap_or_default(), colour));
        }
        row.push((String::from_utf8_lossy(&output::tag_list(&tags)).into_owned(), None));
        if self.is_detailed {
            row.extend(super::versions(member).map(|cell| (cell, None)));
        }
        row
    }
}

/// Truncates the cells after the state, so that each line fits the terminal.
fn fit(rows: &mut [Row], width: usize) {
    let mut used = 0;
    for column in 0..rows.first().map_or(0, Vec::len) {
        let mut widest = 0;
        for (cell, _) in rows.iter_mut().map(|row| &mut row[column]) {
            *cell = escape::line(cell.as_bytes()).into_owned();
            if column > 2 {
                *cell = cut(cell, width.saturating_sub(used));
            }
            widest = widest.max(cell.width());
        }
        used += widest + 2;
    }
}

/// Place of a member, the lowest first, and its colour.
fn urgency(member: &Member) -> (u8, Option<Colour>) {
    match &member.status[..] {
        b"failed" => (0, Some(Colour::Bad)),
        b"left" => (3, Some(Colour::Past)),
        b"alive" if out_of_service::is_in_service(&member.tags) => (2, None),
        _ => (1, Some(Colour::Odd)),
    }
}
