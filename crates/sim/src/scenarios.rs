//! Questions about clusters that the simulator answers, one in each file, with published figures beside ours.

mod arguments;
mod beliefs;
mod bootstrap;
mod catalogs;
mod convergence;
mod coordinates;
mod cost;
mod detection;
mod growth;
mod instances;
mod lifeguard;
mod rapid;
mod restart;
mod services;
pub mod settings;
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
    "settings" => settings::run, "predict how your cluster would perform";
    "convergence" => convergence::run, "event propagation time, with and without packet loss";
    "detection" => detection::run, "failure detection time, and the cost of probing";
    "lifeguard" => lifeguard::run, "false positives caused by slow members";
    "flipflop" => rapid::flipflop, "membership stability while some members receive nothing half of the time";
    "loss80" => rapid::loss, "membership stability while some members lose 80 % of their packets";
    "bootstrap" => bootstrap::run, "convergence time when all nodes join one seed at once";
    "mass-restart" => restart::run, "convergence time when nearly all nodes restart at once";
    "split" => split::run, "recovery from a partition after both sides have reaped each other";
    "coordinates" => coordinates::run, "accuracy of round-trip times estimated from network coordinates";
    "growth" => growth::run, "per-member cost of an event, a join and a failure as the cluster grows";
    "services" => services::run, "cost of a service change, compared with a tag change";
    "instances" => instances::run, "cost of replicating 20 instances per host, when idle and per change";
    "starvation" => starvation::run, "event delivery while hundreds of nodes join";
}
