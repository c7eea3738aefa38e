//! Log of a world, line by line, to find the cause of a failure.

use crate::say;
use crate::world::{Sight, Watcher, World};
use villein_core::io::Action;
use villein_core::note::Level;

/// Prints deeds, notes and events.
#[derive(Debug)]
pub(super) struct Trace;

impl Watcher for Trace {
    fn see(&mut self, world: &World, sight: &Sight<'_>) {
        let name = |host| world.host(host).name();
        let at = world.now().as_nanos() as f64 / 1e9;
        match sight {
            Sight::Deed(deed) => say::line(format_args!("{at:9.3} ---- {deed:?}")),
            Sight::Started(host) => say::line(format_args!("{at:9.3} {} started", name(*host))),
            Sight::Ended(host) => say::line(format_args!("{at:9.3} {} stopped", name(*host))),
            Sight::Action(host, Action::Note(note)) if note.level() > Level::Trace => {
                say::line(format_args!("{at:9.3} {} {:?}: {note}", name(*host), note.level()));
            }
            Sight::Action(host, Action::Event(event)) => {
                say::line(format_args!("{at:9.3} {} {event:?}", name(*host)));
            }
            Sight::Action(host, Action::Reply { id, reply }) => {
                say::line(format_args!("{at:9.3} {} {id:?} {reply:?}", name(*host)));
            }
            Sight::Action(..) | Sight::Input(..) | Sight::Handled(_) => {}
        }
    }
}
