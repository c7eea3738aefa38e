//! Scenarios: one question in each file, which is put to every program in the same way.

mod convergence;
mod detection;
mod duties;
mod footprint;
mod growth;
mod handlers;
mod join;
mod loss;
mod overload;
mod query;
mod rpc;
mod voters;
mod wire;

use crate::cluster::Program;
use crate::figures::Figures;

/// One measurement of one program.
#[derive(Clone, Copy)]
pub(crate) struct Run<'a> {
    pub(crate) program: &'a Program,
    /// Whether to use small clusters and short times, which show that a scenario works. Their figures are not for
    /// comparison.
    pub(crate) quick: bool,
}

impl Run<'_> {
    /// Returns the usual size or time, or the one for a quick run.
    pub(crate) fn pick<T>(&self, usual: T, quick: T) -> T {
        if self.quick { quick } else { usual }
    }
}

/// A question about agents.
#[derive(Clone, Copy)]
pub(crate) struct Scenario {
    /// Name on the command line and of the scenario's files.
    pub(crate) name: &'static str,
    /// The question, in one line.
    pub(crate) about: &'static str,
    /// Function that measures a program once. `Err` says why the measurement failed.
    pub(crate) run: fn(&Run<'_>, &mut Figures) -> Result<(), String>,
}

macro_rules! scenarios {
    ($($name:ident, $about:literal;)*) => {
        /// All scenarios.
        pub(crate) const ALL: &[Scenario] =
            &[$(Scenario { name: stringify!($name), about: $about, run: $name::run }),*];
    };
}

scenarios! {
    convergence, "how long an event takes until every agent shows it";
    wire, "what members say to each other: idle, for an event, for a join";
    query, "how soon all answers to a query are there, and its end";
    footprint, "memory, threads, wake-ups and processor time of agents that have nothing to do";
    join, "how long it takes when many join one seed at once, and what it costs";
    detection, "how soon an agent that is killed, cut off or frozen is reported, and its return";
    rpc, "how many requests an agent answers, and what they cost";
    handlers, "how many handlers an agent runs, and whether a slow one holds up anything";
    overload, "how many events per second reach everybody, and what too many do";
    growth, "what many files and many pages cost an agent with many members, and whether it answers pings meanwhile";
    voters, "what ten leases cost a voter while all hosts wait for them";
    duties, "whether one host at a time does what one host shall do, and for how long nobody does, while hosts fail";
    loss, "who is believed dead, and what is missed, while packets are lost";
}
