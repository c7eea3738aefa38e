//! The features of an agent, side by side. None imports another one.
//!
//! Every feature has the same shape, by convention:
//!
//! - `handle(input, cx)` takes a value of its own `Input` enum, which has at least `Start`, `Reload`, `Stop` and `Tick`.
//! - `deadline()` says when it needs a `Tick` at the latest.
//! - `report()` shows its state as enums and numbers. The layers above make the sentences.
//!
//! A feature gets one `Tick` at the end of an input of the agent if its deadline has passed, if it has had other inputs,
//! or if the member list has changed. So it can record what happens and do the work once. Otherwise it is not called.

pub mod cluster;
pub(crate) mod dns;
pub mod duties;
pub(crate) mod exec;
pub mod files;
pub mod handlers;
pub(crate) mod health;
pub mod instances;
pub(crate) mod jobs;
pub(crate) mod store;

use crate::cx::Cx;

use villein_config::Settings;
use villein_core::snapshot::Snapshot;
use villein_core::time::{Instant, earliest};

/// Generates what is the same for all features from the list of them.
macro_rules! features {
    ($($module:ident::$name:ident $(<$borrow:lifetime>)?,)+) => {
        /// All features. Others read their reports, and change them only through [`handle`](Features::handle).
        #[derive(Debug)]
        pub(crate) struct Features {
            $(pub(crate) $module: $module::$name,)+
            /// For each feature, whether it has had an input since its last tick.
            has_input: [bool; Feature::ALL.len()],
            /// For each feature, its deadline after its last tick. Computing one can visit every check or file.
            deadlines: [Option<Instant>; Feature::ALL.len()],
        }

        /// Identifies a feature.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Feature {
            $($name,)+
        }

        impl Feature {
            pub(crate) const ALL: &[Feature] = &[$(Feature::$name),+];
        }

        /// An input for one feature.
        pub(crate) enum Input<'a> {
            $($name($module::Input$(<$borrow>)?),)+
        }

        $(impl<'a> From<$module::Input$(<$borrow>)?> for Input<'a> {
            fn from(input: $module::Input$(<$borrow>)?) -> Input<'a> {
                Input::$name(input)
            }
        })+

        impl Features {
            /// Gives a feature an input.
            pub(crate) fn handle<'a>(&mut self, input: impl Into<Input<'a>>, cx: &mut Cx<'_>) {
                match input.into() {
                    $(Input::$name(input) => {
                        self.has_input[Feature::$name as usize] = true;
                        self.$module.handle(input, cx);
                    })+
                }
            }

            /// Tells all features that the start join is over.
            pub(crate) fn start(&mut self, cx: &mut Cx<'_>) {
                $(self.handle($module::Input::Start, cx);)+
            }

            /// Tells all features that the context has new settings.
            pub(crate) fn reload(&mut self, cx: &mut Cx<'_>) {
                $(self.handle($module::Input::Reload, cx);)+
            }

            /// Tells all features that the agent is about to leave its cluster.
            pub(crate) fn stop(&mut self, cx: &mut Cx<'_>) {
                $(self.handle($module::Input::Stop, cx);)+
            }

            pub(crate) fn tick(&mut self, feature: Feature, cx: &mut Cx<'_>) {
                self.has_input[feature as usize] = false;
                match feature {
                    $(Feature::$name => self.$module.handle($module::Input::Tick, cx),)+
                }
                self.deadlines[feature as usize] = self.compute_deadline(feature);
            }

            fn compute_deadline(&self, feature: Feature) -> Option<Instant> {
                match feature {
                    $(Feature::$name => self.$module.deadline(),)+
                }
            }
        }
    };
}

// Features get their ticks in this order, so each sees what those before it have decided. `<'a>` marks those whose
// inputs borrow.
features! {
    cluster::Cluster<'a>,
    handlers::Handlers<'a>,
    files::Files<'a>,
    instances::Instances<'a>,
    health::Health<'a>,
    exec::Exec<'a>,
    store::Store<'a>,
    duties::Duties<'a>,
    jobs::Jobs<'a>,
    dns::Dns<'a>,
}

/// Seeds for the features that need randomness.
#[derive(Debug)]
pub(crate) struct Seeds {
    pub(crate) discovery: [u8; 32],
    pub(crate) healing: [u8; 32],
    pub(crate) events: [u8; 32],
    pub(crate) leases: [u8; 32],
    pub(crate) store: [u8; 32],
    pub(crate) exec: [u8; 32],
    pub(crate) files: [u8; 32],
    pub(crate) jobs: [u8; 32],
}

impl Features {
    /// Creates the features of an agent that has not started. Restored tags and the health tags are added to `config`, so
    /// that the node announces them from its first packet on.
    pub(crate) fn new(settings: &mut Settings, snapshot: &Snapshot, seeds: &Seeds, now: Instant) -> Features {
        let restored = &snapshot.restored;
        let tags = cluster::RuntimeTags::restore(settings, &restored.own_tags);
        let health = health::Health::new(settings, restored, now);
        let mut features = Features {
            cluster: cluster::Cluster::new(settings, snapshot, tags, [seeds.discovery, seeds.healing], now),
            handlers: handlers::Handlers::new(&settings.dynamic.handlers, seeds.events),
            files: files::Files::new(snapshot, &settings.node.name, seeds.files),
            health,
            instances: instances::Instances::default(),
            exec: exec::Exec::new(seeds.exec),
            store: store::Store::new(seeds.store),
            duties: duties::Duties::new(seeds.leases),
            jobs: jobs::Jobs::new(seeds.jobs),
            dns: dns::Dns::new(settings, now),
            has_input: [false; _],
            deadlines: [None; _],
        };
        features.deadlines = std::array::from_fn(|at| features.compute_deadline(Feature::ALL[at]));
        features
    }

    /// When the first feature needs a tick at the latest.
    #[inline]
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        earliest::<{ Feature::ALL.len() }>(std::array::from_fn(|at| self.deadline(Feature::ALL[at])))
    }

    #[inline]
    fn deadline(&self, feature: Feature) -> Option<Instant> {
        if self.has_input[feature as usize] {
            return self.compute_deadline(feature);
        }
        let deadline = self.deadlines[feature as usize];
        debug_assert_eq!(deadline, self.compute_deadline(feature), "only inputs change {feature:?}");
        deadline
    }

    /// Whether a feature gets a tick at the end of the current input.
    #[inline]
    pub(crate) fn needs_tick(&self, feature: Feature, now: Instant) -> bool {
        self.has_input[feature as usize] || self.deadline(feature).is_some_and(|due| due <= now)
    }

    /// Has a feature get a tick, because something has changed that it reads from the context.
    pub(crate) fn wake(&mut self, feature: Feature) {
        self.has_input[feature as usize] = true;
    }
}
