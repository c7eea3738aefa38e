//! The wait for the clients of this agent's Consul API to fetch a change that the agent has.

use crate::cx::Cx;
use crate::records::discovery::Discovery;
use crate::records::discovery::index::Topic;

use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::problem::listed;

/// Time that a poller gets to apply a change, beside `DRAIN_LAG`. Traefik applies at most one in 2 s.
const READER_LAG: Duration = Duration::from_millis(2500);

/// Time between two looks at the readers that a drain waits for, some of which may have gone.
const READER_POLL: Duration = Duration::from_millis(500);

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
    /// Clients must read at this index or later.
    Fetching(u64),
    /// They have, and get until this time to apply it.
    Applying(Instant),
}

impl ReaderWait {
    /// Which clients have not fetched the change of a service. If that is empty, all count, because the host may have had others
    /// a moment ago. The text is empty while they apply it.
    pub(super) fn blocker(
        &mut self,
        service: &Text,
        discovery: &mut Discovery,
        cx: &mut Cx<'_>,
    ) -> Option<String> {
        if !discovery.is_restored() {
            return Some(String::new());
        }
        let (Discovery { index, readers, .. }, now) = (discovery, cx.clock.now);
        if matches!(self.stage, Stage::New) && readers.is_empty() {
            self.stage = Stage::Applying(now);
        } else if matches!(self.stage, Stage::New) {
            index.activate(cx);
            self.stage = Stage::Fetching(index.last());
        }
        if let Stage::Fetching(target) = self.stage {
            let topic = (!service.is_empty()).then(|| Topic::service(&service.to_string()));
            let progress = readers.progress(topic.as_ref(), target, index, now);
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
