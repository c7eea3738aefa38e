//! Whether the quorum can spare this host, for `drain`, `leave` and `voters reset` (store.md 10).
//!
//! The store's leader knows best. Without its answer, and under a static list, the member list has to tell. Only the
//! replicas' own reports tell whether this host has the last copy of the store.

use std::collections::BTreeMap;

use super::requests::Waiter;
use super::{Report, Store, describe, hosts};
use crate::cx::Cx;
use crate::cx::request::{RequestId, Response};
use crate::cx::state_file::StateFile;
use crate::limits::STORE_REQUESTS;
use villein_config::Settings;
use villein_core::store::{Command, Host, Intent, Link, Margin, Outcome, ProgressDetails, Request};
use villein_core::text::Text;
use villein_model::elections;
use villein_model::voters::stays;
use villein_rpc::Reply;
use villein_rpc::voters::{self, MarginFor, intent};

/// The clients that wait for the leader's answer, and for the survey of copies that runs beside it.
#[derive(Debug, Default)]
pub(super) struct Margins {
    last: u64,
    questions: BTreeMap<u64, Question>,
}

#[derive(Debug)]
struct Question {
    client: RequestId,
    intent: Intent,
    reserves: bool,
    open_commands: usize,
    answer: Option<ProgressDetails>,
    has_last_copy: bool,
}

impl Margins {
    fn add(&mut self, question: Question) -> u64 {
        self.last += 1;
        self.questions.insert(self.last, question);
        self.last
    }

    /// Returns whether this host's reservation is to end now.
    pub(super) fn on_outcome(&mut self, number: u64, outcome: &Outcome, cx: &mut Cx<'_>) -> bool {
        let Some(mut question) = self.questions.remove(&number) else { return false };
        match outcome {
            Outcome::Answered(progress) => question.answer = Some(progress.details.clone()),
            Outcome::Surveyed(inventory) => {
                question.has_last_copy = inventory.has_last_copy(&cx.node.name().into());
            }
            _ => {}
        }
        question.open_commands -= 1;
        if question.open_commands > 0 {
            self.questions.insert(number, question);
            return false;
        }

        cx.respond(
            question.client,
            reply(question.intent, question.answer.as_ref(), question.has_last_copy, cx),
        );
        !question.reserves
    }
}

impl Report<'_> {
    /// Valid while the margin is [watched](super::Input::WatchMargin).
    pub(crate) fn margin(self, cx: &Cx<'_>) -> Margin {
        match self.link {
            Some(link) if !is_alone(cx) => link.margin(cx.voters.can_spare_this_host(cx.node), cx.clock.now),
            _ => Margin::Holds,
        }
    }

    /// Whether that rests on the member list alone, because the leader has not answered yet.
    pub(crate) fn awaits_margin(self, cx: &Cx<'_>) -> bool {
        !is_alone(cx) && self.link.is_some_and(Link::awaits_margin)
    }
}

impl Store {
    pub(super) fn ask_margin(&mut self, client: RequestId, wanted: &MarginFor, cx: &mut Cx<'_>) {
        let intent = match &*wanted.intent.to_string() {
            intent::DRAIN => Intent::Drain,
            intent::DRAIN_SERVICES => Intent::DrainServices,
            intent::LEAVE => Intent::Leave,
            intent::NONE => {
                self.release(cx);
                return cx.respond(client, Response::Body(Reply::Margin(voters::Margin::default())));
            }
            _ => {
                let why = "the intent must be drain, drain-services, leave or none";
                return cx.respond(client, Response::Done(Err(why.to_owned())));
            }
        };
        match (self.admit(STORE_REQUESTS), &self.link) {
            // Without a quorum, the question would only delay the leave.
            (Ok(()), Some(link)) if intent == Intent::Leave && link.id().is_none() => {
                cx.respond(client, reply(intent, None, false, cx));
            }
            (Ok(()), link) => {
                let mut commands = vec![Command::Ask(Request::Reserve(intent))];
                // A host with a log has a replica ID, even if that log has no owner.
                if link.as_deref().and_then(Link::id).is_some() {
                    // A drain discards nothing, so it is not worth a question to every member.
                    let is_asked = |host: &Host| {
                        *host.name == *cx.node.name() || intent == Intent::Leave && host.is_alive
                    };
                    commands.push(Command::Survey(hosts(cx).into_iter().filter(is_asked).collect()));
                }

                let number = self.requests.margins.add(Question {
                    client,
                    intent,
                    reserves: wanted.reserves,
                    open_commands: commands.len(),
                    answer: None,
                    has_last_copy: false,
                });
                for command in commands {
                    self.begin(Waiter::Margin(number), command, cx);
                }
            }
            (Err(why), _) => cx.respond(client, Response::Done(Err(why))),
        }
    }

    pub(super) fn release(&mut self, cx: &mut Cx<'_>) {
        if self.admit(STORE_REQUESTS).is_ok() {
            self.begin(Waiter::Nobody, Command::Ask(Request::Release), cx);
        }
    }
}

/// The reply to `margin`, from the leader's answer if there is one.
fn reply(intent: Intent, answer: Option<&ProgressDetails>, has_last_copy: bool, cx: &Cx<'_>) -> Response {
    let is_needed = match answer.and_then(|answer| answer.margin) {
        Some(margin) => margin == Margin::Needed,
        None => intent != Intent::DrainServices && !cx.voters.can_spare_this_host(cx.node),
    };
    Response::Body(Reply::Margin(voters::Margin {
        warning: if is_needed && !is_alone(cx) { warning(cx).into() } else { Text::default() },
        earlier: answer.map_or_default(|answer| answer.earlier.clone()),
        duties: cx.settings.dynamic.duties.iter().map(|duty| duty.name.clone()).collect(),
        has_last_copy,
        forgets_drains: !can_store_drains(cx.settings),
    }))
}

fn can_store_drains(settings: &Settings) -> bool {
    settings.snapshot_path.is_some()
        || settings.tags_file.is_some()
        || StateFile::Health.path(settings).is_some()
}

/// Says that the quorum needs this host, and why.
pub(crate) fn warning(cx: &Cx<'_>) -> String {
    let is_missing = |name: &&Text| ***name != *cx.node.name() && !stays(name, cx.node);
    let missing: Vec<Text> = cx.voters.all().filter(is_missing).cloned().collect();
    let others = match missing.len() {
        0 => String::new(),
        1 => format!(", because {} is drained or down", describe::names(&missing)),
        _ => format!(", because {} are drained or down", describe::names(&missing)),
    };
    let (why, keys) = match cx.voters.managed() {
        Some((list, _)) if list.pins.is_empty() => {
            ("No other host can take its vote", ", and no key can be written")
        }
        Some(_) => ("The voters are pinned, so no other host takes its vote", ", and no key can be written"),
        None => ("The voters are those in lease_voters", ""),
    };
    let which = if elections::exist(cx.lists) { " with a quorum" } else { "" };
    format!("the quorum needs this host{others}. {why}. While it is down, no duty{which} runs{keys}.")
}

/// The only host takes everything down with it, which needs no warning.
fn is_alone(cx: &Cx<'_>) -> bool {
    !cx.node.others_live()
}
