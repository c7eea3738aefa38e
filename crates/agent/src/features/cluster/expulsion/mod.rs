//! Replaces a compromised key, in four steps that an operator takes on each host (native.md 9.1).
//!
//! `steps` decides what a step writes, and what it needs of the other hosts. This file asks them, and then writes. A thief can forge
//! their answers, so those only protect the operator from an outage. The new key's secrecy depends on this host alone.
//!
//! Invariant: a change takes effect once it is stored, and the node has the new key beside another one only while it is sealed.

mod steps;

use self::steps::{Step, Write};
use super::persist::Persistence;
use crate::cx::Cx;
use crate::cx::effect::Effect;
use crate::cx::fanout::{Answers, NoAnswer};
use crate::cx::ids::FanOutOwner;
use crate::cx::request::{RequestId, Response};
use crate::limits::EXPELLED_HOSTS;
use std::collections::{BTreeMap, VecDeque};
use villein_config::enrollment::Enrollment;
use villein_config::kept::keys_text;
use villein_core::io::StreamId;
use villein_core::member::{CallNews, Member};
use villein_core::note::Level;
use villein_core::text::Text;
use villein_model::expulsion::{Progress, Seal};
use villein_model::peer::PeerMessage;
use villein_model::presence::Presence;
use villein_model::problem::listed;
use villein_model::text::escape;
use villein_model::voters::lacks_quorum_without;
use villein_rpc::Reply;
use villein_rpc::expel::{Expel, Expelled};

#[derive(Debug)]
pub(super) struct Expulsion {
    /// What is on the disk.
    seal: Option<Seal>,
    /// The hosts of finished expulsions. The node knows which of them have come back since.
    barred: Vec<Vec<u8>>,
    /// Whether they are being written outside of a step.
    is_storing_barred: bool,
    running: Option<Box<Running>>,
}

/// The step that is being taken.
#[derive(Debug)]
struct Running {
    client: RequestId,
    step: Step,
    /// It would cost the quorum, and the operator has yet to hear that.
    needs_confirmation: bool,
    /// The fan-out that it waits for, and the members that it is about.
    survey: Option<(u64, Vec<Member>)>,
    /// The first one is being written, once the survey is over.
    writes: VecDeque<Write>,
    reply: Expelled,
}

impl Expulsion {
    pub(super) fn new(stored: &Enrollment) -> Expulsion {
        Expulsion {
            seal: stored.seal.clone(),
            barred: stored.barred.clone(),
            is_storing_barred: false,
            running: None,
        }
    }

    pub(super) fn seal(&self) -> Option<&Seal> {
        self.seal.as_ref()
    }

    pub(super) fn is_busy(&self) -> bool {
        self.running.is_some() || self.is_storing_barred
    }

    /// The hosts that are still barred, and those of `next` if that seal is finished.
    pub(super) fn barred_with(&self, next: Option<&Seal>, cx: &Cx<'_>) -> Vec<Vec<u8>> {
        let added = next.filter(|seal| seal.is_finished).map_or_default(|seal| &seal.hosts[..]);
        let mut hosts = self.barred.clone();
        hosts.retain(|host| !added.contains(host) && cx.node.barred().any(|name| **name == **host));
        hosts.extend_from_slice(added);
        hosts.split_off(hosts.len().saturating_sub(EXPELLED_HOSTS))
    }

    /// Stores that a host has come back, so that its next failure raises an alert also after a restart of this agent.
    pub(super) fn store_barred(&mut self, files: &mut Persistence, cx: &mut Cx<'_>) {
        let Some(path) = cx.settings.state_file(Enrollment::EXTENSION) else { return };
        self.barred = self.barred_with(None, cx);
        self.is_storing_barred = true;
        let enrollment = Enrollment {
            seal: self.seal.clone(),
            barred: self.barred.clone(),
            ..cx.settings.enrollment.clone()
        };
        files.save_for_expulsion(path, enrollment.encode(), cx);
    }

    pub(super) fn begin(
        &mut self,
        client: RequestId,
        request: &Expel,
        abstains: bool,
        files: &mut Persistence,
        cx: &mut Cx<'_>,
    ) {
        let planned = Step::parse(request).and_then(|step| Ok((step.writes(self.seal(), cx)?, step)));
        let (writes, step) = match planned {
            Ok(planned) => planned,
            Err(why) => return cx.respond(client, Response::Done(Err(why))),
        };
        let stolen = match writes.first() {
            Some(Write::Seal(seal)) => seal.as_ref(),
            _ => self.seal(),
        };
        // After the last step, a name may belong to a rebuilt host again.
        let is_stolen = |name: &Text| {
            stolen.is_some_and(|seal| !seal.is_finished) || Presence::of(name, cx.node) != Presence::Running
        };
        let stolen: Vec<Text> = stolen.map_or_default(Seal::names).into_iter().filter(is_stolen).collect();
        let absent = [&stolen[..], &request.ignored].concat();
        let needs_recovery = lacks_quorum_without(&absent, cx.voters);
        let seated: Vec<Text> = stolen.iter().filter(|name| cx.voters.has_seat(name)).cloned().collect();
        let mut reply = Expelled { needs_recovery, names: stolen, ..Expelled::default() };
        let is_checked =
            !request.is_forced && (!writes.is_empty() || matches!(step, Step::List | Step::Finish));
        let needs_confirmation = matches!(step, Step::Seal(..)) && needs_recovery && !request.is_confirmed;
        // After the last step, nothing would ask for these seats any more.
        if is_checked && matches!(step, Step::Install(_)) && !seated.is_empty() && !needs_recovery {
            reply.awaits = format!("{} to lose its vote", listed(&seated)).into();
        }
        if is_checked && abstains {
            await_voter(&step, cx.node.name(), &mut reply);
        }
        let survey = is_checked.then(|| survey(&absent, cx));
        self.running = Some(Box::new(Running {
            client,
            step,
            needs_confirmation,
            survey,
            writes: writes.into(),
            reply,
        }));
        if !is_checked {
            self.write_next(files, cx);
        }
    }

    pub(super) fn on_call(&self, call: StreamId, news: &CallNews, abstains: bool, cx: &mut Cx<'_>) {
        if let CallNews::Heard { .. } = news {
            cx.send(call, &PeerMessage::Replacement(steps::progress(self.seal(), cx), abstains));
            cx.hang_up(call);
        }
    }

    pub(super) fn on_answers(
        &mut self,
        number: u64,
        answers: &Answers,
        files: &mut Persistence,
        cx: &mut Cx<'_>,
    ) {
        let own = steps::progress(self.seal(), cx);
        let Some(running) = &mut self.running else { return };
        let Some((_, members)) = running.survey.take_if(|(awaited, _)| *awaited == number) else { return };
        let Running { step, reply, needs_confirmation, .. } = &mut **running;
        let row = |member: Member| {
            let text = match progress_of(&member, answers, cx) {
                Ok((theirs, abstains)) => {
                    if abstains {
                        await_voter(step, &member.name, reply);
                    }
                    step.objection(&own, &theirs)?
                }
                // It cannot read this host, or has never taken part.
                Err(_) if *step == Step::Cancel => return None,
                Err(why) => why,
            };
            Some((member.name, text.into()))
        };
        let hosts: BTreeMap<Text, Text> = members.into_iter().filter_map(row).collect();
        reply.hosts = hosts;
        if *step == Step::List {
            reply.hosts.insert(cx.node.name().into(), own.to_string().into());
        }
        if reply.hosts.is_empty() && reply.awaits.is_empty() && !*needs_confirmation {
            self.write_next(files, cx);
        } else {
            self.reply(false, cx);
        }
    }

    pub(super) fn on_saved(&mut self, result: Result<(), &str>, files: &mut Persistence, cx: &mut Cx<'_>) {
        self.is_storing_barred = false;
        let Some(write) = self.running.as_mut().and_then(|running| running.writes.pop_front()) else {
            return;
        };
        match (result, write) {
            (Ok(()), Write::Seal(seal)) => {
                self.barred = self.barred_with(seal.as_ref(), cx);
                cx.emit(Effect::Bar(self.barred.iter().map(|name| name[..].into()).collect()));
                cx.emit(Effect::Seal(seal.as_ref().and_then(Seal::expelled)));
                self.seal = seal;
            }
            (Ok(()), Write::Keys(keyring)) => cx.emit(Effect::ReplaceKeyring(keyring)),
            (Err(why), _) => {
                let Some(running) = self.running.take() else { return };
                let text = format!("{}. Correct that, and repeat this step", escape::line(why.as_bytes()));
                return cx.respond(running.client, Response::Done(Err(text)));
            }
        }
        self.write_next(files, cx);
    }

    fn write_next(&mut self, files: &mut Persistence, cx: &mut Cx<'_>) {
        let (path, text) = match self.running.as_ref().and_then(|running| running.writes.front()) {
            Some(Write::Seal(seal)) => {
                let enrollment = Enrollment {
                    seal: seal.clone(),
                    barred: self.barred_with(seal.as_ref(), cx),
                    ..cx.settings.enrollment.clone()
                };
                (cx.settings.state_file(Enrollment::EXTENSION), enrollment.encode())
            }
            Some(Write::Keys(keyring)) => (cx.settings.keyring_file.clone(), keys_text(keyring.keys())),
            None => return self.reply(true, cx),
        };
        files.save_for_expulsion(path.expect("a host without these files takes no step"), text, cx);
    }

    fn reply(&mut self, is_done: bool, cx: &mut Cx<'_>) {
        let Some(running) = self.running.take() else { return };
        if is_done && let Some(news) = running.step.news() {
            cx.log(Level::Warn, "agent", &format!("key replacement: {news}"));
        }
        let reply = Expelled { is_done, ..running.reply };
        cx.respond(running.client, Response::Body(Reply::Expelled(reply)));
    }
}

/// A seal takes the stolen hosts out of the quorum, so it waits for a voter that abstains after a boot.
fn await_voter(step: &Step, voter: &[u8], reply: &mut Expelled) {
    if matches!(step, Step::Seal(..)) && !reply.needs_recovery {
        reply.awaits = format!("the voter {} to grant leases", escape::line(voter)).into();
    }
}

/// Asks all other members that are expected back, also those that seem to have failed: a thief can make them look so.
fn survey(absent: &[Text], cx: &mut Cx<'_>) -> (u64, Vec<Member>) {
    let counts = |member: &Member| {
        let is_gone = Presence::of_member(member, cx.node) == Presence::Left;
        !is_gone && *member.name != *cx.node.name() && !absent.contains(&member.name)
    };
    let members: Vec<Member> = cx.node.members().filter(counts).collect();
    let asked = members.iter().filter(|member| member.versions.is_agent());
    let number =
        cx.fan_out(FanOutOwner::Expulsion, asked.map(|member| (member.clone(), PeerMessage::AskReplacement)));
    (number, members)
}

/// `Err` says why there is no answer.
fn progress_of(member: &Member, answers: &Answers, cx: &Cx<'_>) -> Result<(Progress, bool), String> {
    let answer = answers.get(&member.name).and_then(|answer| answer.as_ref().ok());
    match answer.and_then(|body| PeerMessage::decode(body)) {
        Some(PeerMessage::Replacement(progress, abstains)) => Ok((progress, abstains)),
        _ if matches!(answers.get(&member.name), Some(Err(NoAnswer::NotAsked))) => {
            Err(format!("was {}: run the command again", NoAnswer::NotAsked))
        }
        _ if Presence::of_member(member, cx.node) != Presence::Running => {
            let name = escape::line(&member.name);
            Err(format!(
                "does not answer: start its agent, or run 'villein force-leave {name}' here if it is gone"
            ))
        }
        _ if !member.versions.is_agent() => {
            Err("cannot take part: it runs Serf or an old Villein".to_owned())
        }
        _ => Err("does not answer: check that it is reachable, and that 'villein status' does not report its release as too old".to_owned()),
    }
}
