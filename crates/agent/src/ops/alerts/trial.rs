//! `villein notify-test`: delivers a sample alert to this host's handlers.
//!
//! Invariant: the sample is as long as a real message that cannot be split any further.

use super::delivery::Delivery;
use super::news;
use crate::cx::Cx;
use crate::cx::request::{RequestId, Response};
use villein_core::text::Text;
use villein_model::alerts::{Alert, AlertId, Ledger, News, State};
use villein_model::limits::ALERT_TEXT;
use villein_model::problem::Severity;

#[derive(Debug)]
pub(super) struct Trial {
    client: RequestId,
    pub(super) delivery: Delivery,
}

impl Trial {
    pub(super) fn begin(client: RequestId, cx: &mut Cx<'_>) -> Trial {
        let alert = sample(cx);
        let id = AlertId::of(&[cx.node.name(), &alert.time.to_be_bytes()]);
        let approved = vec![News { id, sequence: alert.sequence }];

        let mut ledger = Ledger::default();
        ledger.put(id, alert);
        Trial { client, delivery: Delivery::begin(approved, 0, &ledger, cx) }
    }

    pub(super) fn respond(self, cx: &mut Cx<'_>) {
        let failures = self.delivery.failures;
        let result = if failures.is_empty() { Ok(()) } else { Err(failures.join("; ")) };
        cx.respond(self.client, Response::Done(result));
    }
}

pub(super) fn sample(cx: &Cx<'_>) -> Alert {
    let padded = |text: &str| format!("{text}{}", " .".repeat((ALERT_TEXT - text.len()) / 2));
    Alert {
        kind: "test".to_owned(),
        sentence: format!("this is a test from {}", Text::from(cx.node.name())),
        effects: vec![
            padded("none; the dots make this message as long as a real one can be"),
            padded(r#"these characters must arrive unchanged: "a" 'b' <c> & *d* _e_ `f` \g $h %i é"#),
        ],
        remedy: padded("none is needed"),
        ..news::blank(State::Test, Severity::Info, cx)
    }
}
