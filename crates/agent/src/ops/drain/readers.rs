//! The wait for the clients of this agent's Consul API to fetch a change that the agent has.

use crate::cx::Cx;
use crate::limits::{READER_LAG, READER_POLL};
use crate::model::problem::listed;
use crate::ops::discovery::Discovery;
use crate::ops::discovery::index::Topic;
use std::collections::BTreeSet;
use villein_core::text::Text;
use villein_core::time::Instant;

#[derive(Debug, Default)]
pub(super) struct ReaderWait {
    stage: Stage,
    /// Time at which the answer may change although no client asks.
    pub(super) next: Option<Instant>,
}

#[derive(Debug, Default)]
enum Stage {
    #[default]
    New,
    /// Clients must read these topics at this index or later.
    Fetching(BTreeSet<Topic>, u64),
    /// They have, and get until this time to apply it.
    Applying(Instant),
}

impl ReaderWait {
    /// Which clients have not fetched the change of a host's service, or of all its services if that is empty. The text is empty
    /// while they apply it.
    pub(super) fn blocker(
        &mut self,
        (host, service): (&Text, &Text),
        discovery: &mut Discovery,
        cx: &mut Cx<'_>,
    ) -> Option<String> {
        let (Discovery { index, readers }, now) = (discovery, cx.clock.now);
        if matches!(self.stage, Stage::New) && readers.is_empty() {
            self.stage = Stage::Applying(now);
        } else if matches!(self.stage, Stage::New) {
            index.refresh(cx);
            let all = index
                .node(host)
                .into_iter()
                .flat_map(|member| index.endpoints(member, None))
                .map(|one| one.service.name);
            let names: Vec<String> =
                if service.is_empty() { all.collect() } else { vec![service.to_string()] };
            let topics = names.into_iter().map(|name| Topic::Service(name.to_ascii_lowercase()));
            self.stage = Stage::Fetching(topics.chain([Topic::All]).collect(), index.last());
        }
        if let Stage::Fetching(topics, target) = &self.stage {
            let progress = readers.progress(topics, *target, index, now);
            if !progress.behind.is_empty() {
                self.next = Some(self.next.filter(|next| *next > now).unwrap_or(now + READER_POLL));
                let clients: Vec<Text> =
                    progress.behind.iter().map(|client| client.to_string().into()).collect();
                return Some(format!("not fetched by {}", listed(&clients)));
            }
            self.stage = Stage::Applying(progress.polled_at.map_or(now, |at| at + READER_LAG));
        }
        self.next = if let Stage::Applying(until) = self.stage {
            Some(until).filter(|until| *until > now)
        } else {
            None
        };
        self.next.map(|_| String::new())
    }
}
