//! Questions about clusters that the simulator answers, one in each file, with published figures beside ours.

mod arguments;
mod beliefs;
mod bootstrap;
mod convergence;
mod coordinates;
mod cost;
mod detection;
mod growth;
mod lifeguard;
mod rapid;
mod restart;
mod services;
mod settings;
mod split;
mod starvation;

use crate::report::Report;
use crate::seed::Seed;
use villein_core::config::Profile;

/// Size of the simulated worlds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Size {
    /// Small worlds, which show that a scenario works. Their figures are not for comparison.
    Quick,
    /// Worlds that give meaningful figures within about a minute.
    #[default]
    Usual,
    /// The sizes of the published experiments.
    Full,
}

/// Options of a run.
#[derive(Clone, Debug)]
pub struct Request {
    /// Seed of the run.
    pub seed: Seed,
    /// Size of the simulated worlds.
    pub size: Size,
    /// Description of the cluster that the user asks about.
    pub cluster: ClusterArguments,
    /// Timing of that cluster.
    pub profile: Profile,
}

/// A question about clusters.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// Name on the command line.
    pub name: &'static str,
    /// The question, in one line.
    pub about: &'static str,
    /// Function that answers it.
    pub run: fn(&Request) -> Report,
}

pub use arguments::ClusterArguments;

macro_rules! scenarios {
    ($($name:literal => $run:path, $about:literal;)*) => {
        /// All scenarios.
        pub const ALL: &[Scenario] = &[$(Scenario { name: $name, about: $about, run: $run }),*];
    };
}

scenarios! {
    "settings" => settings::run, "how a cluster like yours would do (see the options about clusters)";
    "convergence" => convergence::run, "how fast an event reaches everybody, with and without losses";
    "detection" => detection::run, "how soon a crash is noticed, and what watching costs";
    "lifeguard" => lifeguard::run, "how often slow members make healthy ones look dead";
    "flipflop" => rapid::flipflop, "what all believe while some members are deaf half of the time";
    "loss80" => rapid::loss, "what all believe while some members lose 80 % of their packets";
    "bootstrap" => bootstrap::run, "how long it takes when everybody joins one seed at once";
    "mass-restart" => restart::run, "how long it takes when nearly everybody restarts at once";
    "split" => split::run, "whether two halves find together that have forgotten each other";
    "coordinates" => coordinates::run, "how well network coordinates estimate round trips";
    "growth" => growth::run, "what an event, a new member and a failure cost each member, as clusters grow";
    "services" => services::run, "what the change of a service costs, beside that of a tag";
    "starvation" => starvation::run, "whether events get through while hundreds join";
}
