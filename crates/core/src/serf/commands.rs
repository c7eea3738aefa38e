//! Gives each command of the operator to the part that carries it out.
//!
//! The invariant: a command is answered here, or by its part when the work is done, and never by both.

use super::Serf;
use super::outgoing_queries::Client;
use super::rotation::Party;
use crate::command::{Command, CommandError, CommandId, Reply};
use crate::cx::Cx;
use crate::swim::{Swim, seal_for_native, send_to_native};
use crate::wire::message::Message;

/// Reply of a command; `None` if its part gives it.
type Outcome = Result<Option<Reply>, CommandError>;

/// Outcome of a command that is over when its part returns.
#[expect(clippy::unnecessary_wraps, reason = "the counterpart of `begun`")]
fn done((): ()) -> Option<Reply> {
    Some(Reply::Done)
}

/// Outcome of a command that its part answers.
fn begun((): ()) -> Option<Reply> {
    None
}

impl Serf {
    /// Handles a command of the operator.
    pub(crate) fn on_command(&mut self, id: CommandId, command: Command, swim: &mut Swim, cx: &mut Cx<'_>) {
        let outcome = self.carry_out(id, command, swim, cx);
        if let Some(reply) = outcome.unwrap_or_else(|error| Some(Reply::Failed(error))) {
            cx.out.reply(id, reply);
        }
    }

    #[expect(clippy::unit_arg, reason = "one row for each command")]
    fn carry_out(&mut self, id: CommandId, command: Command, swim: &mut Swim, cx: &mut Cx<'_>) -> Outcome {
        Ok(match command {
            Command::Join { addrs, ignore_old } => {
                begun(self.join(id, (addrs, false), ignore_old, swim, cx)?)
            }
            Command::JoinSeeds { addrs, ignore_old } => {
                begun(self.join(id, (addrs, true), ignore_old, swim, cx)?)
            }
            Command::AnnounceAbsence(outage) => begun(self.announce_absence(id, outage, cx)),
            Command::Leave => begun(self.leave(id, swim, cx)?),
            Command::ForceLeave { name, prune } => begun(self.force_leave(id, &name, prune, swim, cx)?),
            Command::SetTags(tags) => begun(self.set_tags(id, tags, swim, cx)?),
            Command::Query(params) => begun(self.ask(Client::Application(id), &params, swim, cx)?),
            Command::EndQuery(key) => done(self.end_query(key, cx)),
            Command::UserEvent { name, payload, coalesce } => {
                begun(self.fire_in_turn(id, (name, payload, coalesce), swim, cx)?)
            }
            Command::Respond { key, payload } => done(self.respond(key, &payload, cx)?),
            Command::RespondWithOutput { key, output, length } => {
                Some(self.respond_with_output(key, &output, length, cx)?)
            }
            Command::RespondFailed { key, why } => done(self.respond_failed(key, &why, cx)?),
            Command::Keys(request) => begun(self.rotate(Party::Operator(id), request, swim, cx)?),
            Command::KeyringKept { token, result } => done(self.on_keyring_kept(token, result, cx)),
            Command::RememberSeeds(seeds) => done(self.snapshot.on_seeds(seeds, cx)),
            Command::RememberDrained(why) => done(self.snapshot.on_drained(why, cx)),
            Command::AmendDrained(why) => done(self.snapshot.on_drained_amended(why, cx)),
            Command::RememberTags(tags) => done(self.snapshot.on_own_tags(tags, cx)),
            Command::Call { to, body } => {
                Some(Reply::Calling { call: swim.call(to, body, cx).ok_or(CommandError::Busy)? })
            }
            Command::Say { call, body } => done(swim.send_in_call(call, body, cx)),
            Command::Tell { to, body } => done(send_to_native(to, &Message::Tell(&body), cx)),
            Command::Seal { body } => Some(Reply::Sealed(seal_for_native(&Message::Tell(&body), cx))),
            Command::HangUp(call) => done(swim.hang_up(call, cx)),
            Command::Move(ip) => {
                self.home.addr = self.home.addr.with_ip(ip);
                self.snapshot.on_moved(ip, cx.now);
                done(swim.relocate(ip, cx))
            }
            Command::Stop => {
                // Without a snapshot, nobody would deliver the events that are held for merging.
                self.delivery.flush(&self.members, cx.out);
                self.record_delivered(cx.now);
                done(self.snapshot.on_stop(cx.now, cx.out))
            }
        })
    }
}
