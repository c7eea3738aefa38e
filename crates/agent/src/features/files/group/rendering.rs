//! The step of an update that asks what a file should hold: it reads the template, has it rendered, and says what is known about it.

use super::driver::{Arrival, Record};
use super::{Group, find_file};
use crate::cx::Cx;
use crate::cx::ids::FileOwner;
use crate::features::files::file::{self, GeneratedFile};
use crate::features::files::manifest::Manifest;
use crate::features::files::mirror::Order;
use crate::features::files::secrets;
use crate::features::files::update::{Existing, Purpose, Rendered, Step, Trust, Update, Wanted};
use crate::io::render::RenderId;
use std::path::Path;
use villein_config::entry::file::PRIVATE_MODE;
use villein_model::io::{FileId, FileOp};

pub(super) enum Rendering {
    Waiting(Render),
    Done(Rendered),
}

/// What the step waits for.
#[derive(Debug)]
pub(super) enum Render {
    Template(FileId),
    Job(RenderId),
    /// Whether every user can read the file that would get these contents.
    Permissions(FileId, Vec<u8>),
}

/// The file that the step is about.
#[derive(Clone, Copy)]
struct Subject<'a> {
    path: &'a Path,
    present: Option<&'a [u8]>,
    loaded: Option<&'a [u8]>,
    is_own: bool,
}

impl Group {
    pub(super) fn begin_render(
        &mut self,
        update: &Update,
        record: &mut Record,
        manifest: &mut Manifest,
        cx: &mut Cx<'_>,
    ) -> Rendering {
        let subject = Subject::of(update);
        if record.is_superseded {
            return Rendering::Done(leave_to_next_update(subject, record));
        }
        if let Some((file, _)) = self.withdrawn.iter().find(|(file, _)| file.rule.plan.path == subject.path) {
            let wanted = file.contents.clone().map_or(Wanted::Absent, Wanted::Contents);
            return Rendering::Done(Rendered {
                trust: Trust::Restored,
                ..Rendered::new(Ok(wanted), PRIVATE_MODE)
            });
        }

        let file = self.file_mut(subject.path).expect("only another generation removes a file");
        if file.mirror.is_some() {
            return Rendering::Done(describe(file, Ok(Wanted::Present), record, manifest));
        }
        // This update will replace or remove the backup that vouches for these contents.
        if let Some(present) = subject.present.filter(|_| subject.is_own) {
            manifest.verdicts.set_written(subject.path, file.mark(present));
            manifest.verdicts.save(cx);
        }
        let written = manifest.verdicts.history(subject.path).written;
        file.on_read(subject.loaded, subject.present, written, cx);
        if file.is_from_template() {
            self.follow_prepared(update);
        }

        let order = self.order_of(subject.path, subject.present.is_some(), record, cx);
        let file = self.file_mut(subject.path).expect("it was just found");
        if order == Some(Order::Remove) {
            let removal = describe(file, Ok(Wanted::Absent), record, manifest);
            return Rendering::Done(Rendered {
                trust: Trust::Accepted,
                existing: Existing::Generated,
                ..removal
            });
        }
        if order
            .map_or_else(|| spares(record.purpose, file, subject.present, cx), |order| order == Order::Keep)
        {
            record.spared.insert(subject.path.to_owned());
            return Rendering::Done(describe(file, Ok(Wanted::Present), record, manifest));
        }
        record.spared.remove(subject.path);
        if let Some(template) = file.unread_template() {
            let id = cx.ids.new_file(FileOwner::Files);
            cx.out.file(id, template.to_owned(), FileOp::ReadTemplate { target: subject.path });
            return Rendering::Waiting(Render::Template(id));
        }
        make(file, subject, record, manifest, cx)
    }

    /// Goes on with the step if it waits for this arrival. Returns its result once there is one.
    pub(super) fn resume_render(
        &mut self,
        render: &mut Render,
        arrival: &mut Arrival<'_>,
        update: &Update,
        record: &mut Record,
        manifest: &Manifest,
        cx: &mut Cx<'_>,
    ) -> Option<Rendered> {
        match (&*render, &*arrival) {
            (Render::Template(awaited) | Render::Permissions(awaited, _), Arrival::File(id, _))
                if awaited == id => {}
            (Render::Job(awaited), Arrival::Rendered(id, _)) if awaited == id => {}
            _ => return None,
        }
        let subject = Subject::of(update);
        if record.is_superseded {
            return Some(leave_to_next_update(subject, record));
        }

        let file = find_file(&mut self.files, subject.path).expect("only another generation removes a file");
        let next = match (&mut *render, arrival) {
            (Render::Template(_), Arrival::File(_, read)) => match file.take_template(read.clone()) {
                Ok(()) => make(file, subject, record, manifest, cx),
                Err(why) => Rendering::Done(describe(file, Err(why), record, manifest)),
            },
            (Render::Job(_), Arrival::Rendered(_, output)) => {
                let made = file.on_made(std::mem::take(output), subject.present, cx);
                if let Some(urgency) = file.take_late_news() {
                    self.schedule.change(urgency, cx.clock.now);
                }
                on_made(file, made, subject, record, manifest, cx)
            }
            (Render::Permissions(_, new), Arrival::File(_, found)) => {
                let wanted = match found {
                    Ok(None) => Ok(Wanted::Contents(std::mem::take(new))),
                    Ok(Some(_)) => Err(format!("it {}", secrets::would_expose(subject.path))),
                    Err(why) => Err(why.clone()),
                };
                Rendering::Done(describe(file, wanted, record, manifest))
            }
            _ => unreachable!("it waits for this arrival"),
        };

        match next {
            Rendering::Done(rendered) => Some(rendered),
            Rendering::Waiting(next) => {
                *render = next;
                None
            }
        }
    }
}

impl Subject<'_> {
    fn of(update: &Update) -> Subject<'_> {
        let Step::Render { path, present, loaded, is_own } = update.step() else {
            unreachable!("the update waits for contents")
        };
        Subject { path, present, loaded, is_own }
    }
}

/// The files of two generations must not meet in one reload.
fn leave_to_next_update(subject: Subject<'_>, record: &mut Record) -> Rendered {
    record.spared.insert(subject.path.to_owned());
    record.has_values = true;
    Rendered::new(Ok(Wanted::Present), PRIVATE_MODE)
}

/// Whether this file stays as it is. Only a change overwrites what somebody has edited.
fn spares(purpose: Purpose, file: &GeneratedFile, present: Option<&[u8]>, cx: &Cx<'_>) -> bool {
    let may_stay = match purpose {
        Purpose::Follow | Purpose::Request | Purpose::Preview => file.is_unaffected(present, cx),
        Purpose::Retry => file.is_current(),
        Purpose::Look => true,
    };
    may_stay && !file.needs_care(present) && !file.lags_behind_mirrors()
}

fn make(
    file: &mut GeneratedFile,
    subject: Subject<'_>,
    record: &mut Record,
    manifest: &Manifest,
    cx: &mut Cx<'_>,
) -> Rendering {
    match file.make(subject.present, cx) {
        file::Rendering::Pending(id) => Rendering::Waiting(Render::Job(id)),
        file::Rendering::Done(made) => on_made(file, made, subject, record, manifest, cx),
    }
}

fn on_made(
    file: &GeneratedFile,
    made: Result<Vec<u8>, String>,
    subject: Subject<'_>,
    record: &mut Record,
    manifest: &Manifest,
    cx: &mut Cx<'_>,
) -> Rendering {
    let new = match made {
        Ok(new) => new,
        Err(why) => return Rendering::Done(describe(file, Err(why), record, manifest)),
    };
    record.origins.extend(file.disk.origin.map(|origin| (subject.path.to_owned(), origin)));
    if file.has_made(subject.present) {
        return Rendering::Done(describe(file, Ok(Wanted::Contents(new)), record, manifest));
    }

    // Each attempt may interrupt the program: HAProxy pauses all listeners while it tries to bind a port that is in use.
    if let Some(why) = file.recent_rejection(cx.clock.now).filter(|_| record.purpose != Purpose::Request) {
        return Rendering::Done(describe(file, Err(why.to_owned()), record, manifest));
    }

    let had_secret = manifest.verdicts.history(subject.path).has_secret;
    let may_expose = !had_secret && !file.rule.has_mode();
    if let Some((lookups, present)) = file.lookups.as_ref().zip(subject.present).filter(|_| may_expose)
        && secrets::is_first_secret(lookups, present, &cx.settings.dynamic.encrypted_prefixes)
    {
        let id = cx.ids.new_file(FileOwner::Files);
        cx.out.file(id, subject.path.to_owned(), FileOp::TestPublic);
        return Rendering::Waiting(Render::Permissions(id, new));
    }
    Rendering::Done(describe(file, Ok(Wanted::Contents(new)), record, manifest))
}

fn describe(
    file: &GeneratedFile,
    wanted: Result<Wanted, String>,
    record: &mut Record,
    manifest: &Manifest,
) -> Rendered {
    let path = &file.rule.plan.path;
    record.has_values |= file.lookups.is_some();

    let existing = if file.disk.edited_since.is_some() {
        Existing::Edited
    } else if file.keeps_the_rest() || manifest.has(path) {
        Existing::Generated
    } else {
        Existing::Foreign
    };
    let trust = match file.disk.origin.map_or_default(|origin| manifest.verdicts.trust(path, origin)) {
        Trust::Untried | Trust::Suspect if file.disk.awaits_rollback => Trust::Restored,
        trust => trust,
    };
    Rendered { wanted, trust, existing, mode: file.mode_if_new() }
}
