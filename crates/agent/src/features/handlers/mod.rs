//! Event handlers: their input, their queues and running scripts, and their responses to queries.

pub mod events_file;
mod invoke;
mod report;
mod reported;
mod responses;
mod script;

pub(crate) use self::invoke::Handlers;
pub(crate) use self::report::{HandlerCounts, Report};

use crate::cx::Cx;
use villein_core::command::Reply;
use villein_core::member::Event;
use villein_core::text::Text;
use villein_model::contact::Contact;
use villein_model::io::{ChildId, ChildStatus, Printed};
use villein_model::service::Instance;

/// Inputs of [`Handlers`].
#[derive(Clone, Copy)]
pub(crate) enum Input<'a> {
    Start,
    Reload,
    Stop,
    Tick,
    Event(&'a Event),
    /// This agent is partitioned from its cluster, or has found it again.
    Contact(Contact),
    /// These service instances have changed.
    Services(&'a [Instance<'a>]),
    /// This agent has reported every instance that there is.
    ServicesReported,
    /// The state files have all instances that were reported.
    ServicesSaved,
    /// The beginning of a script's output, which may be the response to a query.
    Output(ChildId, &'a [u8]),
    Child(ChildId, &'a ChildStatus, &'a Printed<'a>),
    /// A handler of `problem`, which runs outside the queues, has ended: its program, and the reason if it has failed.
    Ended(&'a str, Option<&'a str>),
    /// The node's reply to a response of this many bytes.
    Responded {
        query: &'a Text,
        length: u64,
        reply: &'a Reply,
    },
    /// The events file that the previous agent has left.
    EventsFile(&'a [u8]),
    /// A write to the events file has failed.
    EventsFileFailed(&'a str),
    /// The process is about to exit.
    Close,
}

impl Handlers {
    pub(crate) fn handle(&mut self, input: Input<'_>, cx: &mut Cx<'_>) {
        match input {
            Input::Start | Input::Stop => {}
            Input::Reload => self.replace_handlers(&cx.settings.dynamic.handlers, cx),
            Input::Tick => self.on_tick(cx),
            Input::Event(event) => self.on_event(event, cx),
            Input::Contact(contact) => self.on_contact(contact, cx),
            Input::Services(changes) => self.on_services(changes, cx),
            Input::ServicesReported => self.on_services_reported(cx),
            Input::ServicesSaved => self.on_services_saved(cx),
            Input::Output(id, beginning) => self.on_output(id, beginning),
            Input::Child(id, status, output) => self.on_child((id, status), output.last, output.total, cx),
            Input::Ended(program, failure) => self.record_end(program, failure.map(str::to_owned), cx),
            Input::Responded { query, length, reply } => responses::on_reply(query, length, reply, cx),
            Input::EventsFile(_) if cx.settings.is_state_copied => self.restore(&[], cx),
            Input::EventsFile(file) => self.restore(file, cx),
            Input::EventsFileFailed(why) => self.on_events_file_failed(why, cx),
            Input::Close => self.close(cx),
        }
    }

    pub(crate) fn report(&self) -> Report<'_> {
        Report(self)
    }
}

#[cfg(test)]
mod tests;
