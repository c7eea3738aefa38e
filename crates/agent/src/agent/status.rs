//! Gives the ends of surveys, and the work about the status, to the parts that they are for.

use super::Agent;
use crate::cx::Cx;
use crate::cx::effect::Effect;
use crate::cx::fanout::{FanOut, Topic};
use crate::io::Outbox;
use crate::ops::status::{StatusCollector, StatusErrand, Viewer};
use villein_rpc::Reply;

impl Agent {
    pub(super) fn on_surveyed(&mut self, FanOut { topic, answers, .. }: FanOut, out: &mut Outbox) {
        with_cx!(self, out, |cx| match topic {
            Topic::Why(client, question) =>
                cx.emit(Effect::TellFound(client, Reply::Account(question.account(&answers, cx)))),
            Topic::Duties(client, listing) =>
                cx.emit(Effect::TellFound(client, Reply::Duties(listing.merged(&answers, cx)))),
            Topic::Status(began, listing) => self.overseer.on_surveyed(began, listing, &answers, cx),
            Topic::Member(viewer, question) =>
                self.overseer.on_member_surveyed(viewer, question, &answers, cx),
        });
    }

    pub(super) fn run_status_errand(&mut self, errand: StatusErrand, out: &mut Outbox) {
        with_cx!(self, out, |cx| match errand {
            wish @ (StatusErrand::Cluster(_) | StatusErrand::Doctor(..)) =>
                self.overseer.ask(wish, &self.duties, cx),
            StatusErrand::Member(viewer, name) =>
                StatusCollector::ask_member(viewer, &name, &mut self.why, cx),
            StatusErrand::Gone(viewer) =>
                cx.emit(Effect::Status(StatusErrand::Tell(viewer, Ok(StatusCollector::gone(cx))))),
            StatusErrand::Examine(request, findings, reported) =>
                self.doctor.begin(&request, (findings, reported), cx),
            StatusErrand::Tell(Viewer::Client(client), Ok(status)) =>
                self.rpc.on_found(client, &Reply::Status((*status).clone()), cx),
            StatusErrand::Tell(Viewer::Client(client), Err(why)) => self.rpc.on_left(client, Err(why), cx),
            StatusErrand::Tell(Viewer::Http(conn), status) =>
                self.http.on_status(conn, status.as_deref(), self.certainty.readiness(), cx),
        });
    }
}
