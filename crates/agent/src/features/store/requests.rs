//! The requests of `villein init` and `villein voters`. It checks what the member list can tell, and the link does the rest.

use std::collections::BTreeMap;

use super::bootstrap::Bootstrap;
use super::hosts::possible_holders;
use super::margin::Margins;
use super::{Store, accepts_plaintext, describe, hosts, recovery};
use crate::cx::Cx;
use crate::cx::effect::Effect;
use crate::cx::request::{RequestId, Response};
use crate::limits::STORE_REQUESTS;
use villein_core::member::{Member, PeerKind};
use villein_core::note::Level;
use villein_core::store::{self, Command, Link, Outcome, Refusal, Request};
use villein_core::text::Text;
use villein_model::presence::Presence;
use villein_model::text::escape;
use villein_rpc::Reply;
use villein_rpc::voters::{ChangeVoters, VotersChanged};

/// Who waits for each command of the link.
#[derive(Debug, Default)]
pub(super) struct Requests {
    last: u64,
    waiting: BTreeMap<u64, Waiter>,
    pub(super) margins: Margins,
}

#[derive(Debug)]
pub(super) enum Waiter {
    List(RequestId),
    Inspection,
    Change(RequestId),
    Eviction(Text),
    /// With the number of the question in [`Margins`].
    Margin(u64),
    Bootstrap,
    Nobody,
}

impl Requests {
    /// Returns whether this host's reservation is to end now.
    pub(super) fn finish(
        &mut self,
        number: u64,
        outcome: &Outcome,
        link: &Link,
        bootstrap: Option<&mut Bootstrap>,
        cx: &mut Cx<'_>,
    ) -> bool {
        let Some(waiter) = self.waiting.remove(&number) else { return false };
        let result = match outcome {
            Outcome::Founded | Outcome::Answered(_) | Outcome::Dismissed | Outcome::Surveyed(_) => {
                Ok(VotersChanged { is_done: true, ..VotersChanged::default() })
            }
            Outcome::Unconfirmed(plan) => Ok(recovery::plan(plan, cx.clock.unix_seconds)),
            Outcome::Conflict(conflict) => Err(recovery::conflict(conflict, cx.clock.unix_seconds)),
            Outcome::Refused(refusal) => Err(describe::refusal(refusal)),
            Outcome::TimedOut | Outcome::Leaderless(_) => Err(describe::timeout(link)),
        };
        match (waiter, result) {
            (Waiter::Margin(question), _) => return self.margins.on_outcome(question, outcome, cx),
            (Waiter::List(client), _) => {
                cx.respond(client, Response::Body(Reply::Voters(describe::voters(link.list(), outcome, cx))));
            }
            (Waiter::Inspection, _) => {
                cx.emit(Effect::StoreInspected(Some(describe::voters(link.list(), outcome, cx).into())));
            }
            (Waiter::Change(client), result) => respond(client, result, cx),
            (Waiter::Bootstrap, result) => {
                if let (Some(bootstrap), Err(why)) = (bootstrap, result) {
                    bootstrap.note(why, cx);
                }
            }
            (Waiter::Eviction(_), Ok(_)) | (Waiter::Nobody, _) => {}
            (Waiter::Eviction(name), Err(why)) => {
                cx.log(
                    Level::Warn,
                    "agent",
                    &format!("voter {} is not replaced: {why}", escape::line(&name)),
                );
            }
        }
        false
    }
}

impl Store {
    pub(super) fn list(&mut self, client: RequestId, cx: &mut Cx<'_>) {
        // Every user may list, so lists leave room for changes.
        match self.admit(STORE_REQUESTS / 2) {
            Ok(()) => self.begin(Waiter::List(client), Command::Ask(Request::Describe), cx),
            Err(why) => cx.respond(client, Response::Unavailable(why)),
        }
    }

    pub(super) fn inspect(&mut self, cx: &mut Cx<'_>) {
        match self.admit(STORE_REQUESTS) {
            Ok(()) => self.begin(Waiter::Inspection, Command::Ask(Request::Describe), cx),
            Err(_) => cx.emit(Effect::StoreInspected(None)),
        }
    }

    pub(super) fn change(
        &mut self,
        client: RequestId,
        ChangeVoters { action, mut names, is_confirmed, source }: ChangeVoters,
        cx: &mut Cx<'_>,
    ) {
        names.sort();
        let has_unowned_log = self.link.as_ref().is_some_and(|link| link.unowned_log().is_some());
        let command = self.admit(STORE_REQUESTS).and_then(|()| match &*action {
            // The link answers these without asking any member.
            b"init" if cx.voters.store().is_some() || has_unowned_log => Ok(Command::Init(Vec::new())),
            b"init" => check_init(cx).map(|()| Command::Init(hosts(cx))),
            b"set" if names.is_empty() => Err(describe::refusal(&Refusal::Count)),
            b"set" => check_members(&names, cx).map(|()| Command::Ask(Request::Pin(names))),
            b"auto" => Ok(Command::Ask(Request::Pin(Vec::new()))),
            b"dismiss" => Ok(Command::Dismiss(hosts(cx).into_iter().filter(|host| host.is_alive).collect())),
            b"recover" => Ok(Command::Recover {
                hosts: possible_holders(cx),
                confirmed: is_confirmed.then_some(names),
                source: (!source.is_empty()).then_some(source),
            }),
            _ => Err("the action must be init, set, auto, dismiss or recover".to_owned()),
        });
        match command {
            Ok(Command::Init(_)) if cx.node.keyring().is_none() && !has_unowned_log => {
                respond(client, Ok(VotersChanged { needs_key: true, ..VotersChanged::default() }), cx);
            }
            Ok(command) => self.begin(Waiter::Change(client), command, cx),
            Err(why) => respond(client, Err(why), cx),
        }
    }

    pub(super) fn evict(&mut self, name: Text, cx: &mut Cx<'_>) {
        if cx.voters.has_seat(&name) && self.admit(STORE_REQUESTS).is_ok() {
            self.begin(Waiter::Eviction(name.clone()), Command::Ask(Request::Evict(name)), cx);
        }
    }

    pub(super) fn admit(&self, limit: usize) -> Result<(), String> {
        match (&self.link, &self.unreadable) {
            (_, Some(failed)) => Err(format!("cannot read the voter list: {}", failed.reason)),
            (None, _) => Err(villein_rpc::voters::VOTERS_UNKNOWN.to_owned()),
            _ if self.requests.waiting.len() >= limit => {
                Err("too many requests wait for the voters; try again".to_owned())
            }
            _ => Ok(()),
        }
    }

    pub(super) fn begin(&mut self, waiter: Waiter, command: Command, cx: &mut Cx<'_>) {
        self.requests.last += 1;
        self.requests.waiting.insert(self.requests.last, waiter);
        self.drive(store::Input::Command(self.requests.last, command), cx);
    }
}

fn respond(client: RequestId, result: Result<VotersChanged, String>, cx: &mut Cx<'_>) {
    cx.respond(
        client,
        result.map_or_else(|why| Response::Done(Err(why)), |body| Response::Body(Reply::VotersChanged(body))),
    );
}

fn check_members(names: &[Text], cx: &Cx<'_>) -> Result<(), String> {
    match names.iter().find(|name| cx.node.member(name).is_none() && !cx.voters.includes(name)) {
        Some(name) => Err(format!("'{}' is not a member; see 'villein members'", escape::line(name))),
        None => Ok(()),
    }
}

/// A member that cannot be asked may have a store already, or grant leases under the static list afterwards.
pub(super) fn check_init(cx: &Cx<'_>) -> Result<(), String> {
    if accepts_plaintext(cx) {
        return Err(describe::refusal(&Refusal::AcceptsPlaintext(cx.node.name().into())));
    }
    let members: Vec<Member> =
        cx.node.members().filter(|member| Presence::of_member(member, cx.node) != Presence::Left).collect();
    let names = |is_meant: fn(&Member, &Cx<'_>) -> bool| {
        let names: Vec<Text> =
            members.iter().filter(|member| is_meant(member, cx)).map(|member| member.name.clone()).collect();
        (!names.is_empty()).then(|| describe::names(&names))
    };
    if let Some(absent) = names(|member, cx| Presence::of_member(member, cx.node) != Presence::Running) {
        return Err(format!(
            "these members are not alive: {absent}. Start their agents, or remove them with 'villein force-leave'"
        ));
    }
    if let Some(old) = names(|member, _| member.versions.kind() == PeerKind::Outdated) {
        return Err(format!(
            "these members run an unsupported release, which knows no managed voters: {old}. Upgrade them first"
        ));
    }
    match members.len() {
        1 if cx.stale.is_some() => Err("this host has join addresses that it has not reached, and their cluster may have voters already. \
             Wait until it has joined, or remove them from its configuration".to_owned()),
        1 if !cx.settings.is_embedded && cx.settings.state_file("voter").is_none() => {
            Err("this agent has nowhere to keep the store. Start the agent with -snapshot=PATH, or set snapshot_path".to_owned())
        }
        1 if !cx.settings.may_vote => Err(describe::refusal(&Refusal::Ineligible(cx.node.name().into()))),
        2.. if cx.node.keyring().is_none() => {
            Err("the cluster is not encrypted. Give all hosts an encrypt_key from 'villein keygen' first".to_owned())
        }
        _ => Ok(()),
    }
}
