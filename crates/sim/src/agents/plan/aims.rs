//! Worlds that aim at a rule which few random worlds give anything to decide.
//!
//! A campaign fails if a rule without an aim has applied in fewer than a tenth of its worlds.

use super::{Ending, Kind, Operation, Plan, ReaderRole, Role, Service, Store, Template};
use crate::agents::rules::Rule;
use crate::network::HostId;
use crate::seed::Seed;
use villein_core::time::Duration;

/// Long enough for an isolated host to know it, and for a session to end.
const LONG: Duration = Duration::from_secs(40);

/// Operations that leave nothing wrong for good.
const PASSING: [Kind; 10] = [
    Kind::Restart,
    Kind::Stop,
    Kind::Kill,
    Kind::Reboot,
    Kind::PowerLoss,
    Kind::Isolate,
    Kind::Outage,
    Kind::BadReload,
    Kind::FullDisk,
    Kind::Event,
];

/// Operations among which a fault is often the only one of its time.
const fn seldom(faults: [Kind; 3]) -> [Kind; 16] {
    let mut kinds = [Kind::Tag; 16];
    kinds[0] = faults[0];
    kinds[1] = faults[1];
    kinds[2] = faults[2];
    kinds
}

/// A rule, and what draws its worlds.
type Aim = (Rule, fn(Seed) -> Plan);

const AIMS: [Aim; 15] = [
    (Rule::HeardStaysIn, |seed| Plan::draw_from(seed, &seldom([Kind::ForceLeave, Kind::Kill, Kind::Drain]))),
    (Rule::IsolatedBlamesNobody, |seed| {
        isolating(Plan::draw_from(seed, &seldom([Kind::Isolate, Kind::Stop, Kind::Kill])))
    }),
    (Rule::WriteFailuresShow, unwritable),
    (Rule::DrainsReachReaders, with_readers),
    (Rule::StoreServes, |seed| Plan::draw_from(seed, &PASSING).with_store(Store::Managed)),
    (Rule::SessionsLast, |seed| {
        let plan = Plan::draw_from(seed, &seldom([Kind::Isolate, Kind::Restart, Kind::Freeze]));
        isolating(plan).with_store(Store::Managed)
    }),
    (Rule::SecretsStayReadable, with_secrets),
    (Rule::NamedInstanceIsMeant, with_twins),
    (Rule::DrainIsLoaded, with_drained_site),
    (Rule::RollbackIsPartial, |seed| with_edits(seed, [Template::Unloadable, Template::BreaksSite])),
    (Rule::ReloadIsTrue, |seed| with_edits(seed, [Template::Sound, Template::BreaksSite])),
    (Rule::FailuresAreNotified, with_dead_host),
    (Rule::ProblemsAreNotified, |seed| with_handler(Plan::draw_random(seed))),
    (Rule::StatusIsClean, without_lasting_problem),
    (Rule::DrainSucceeds, |seed| Plan { at_least: 0, ..Plan::draw_random(seed) }),
];

impl Rule {
    pub(in crate::agents) fn needs_full_ending(self) -> bool {
        matches!(
            self,
            Rule::FailuresAreNotified | Rule::ProblemsAreNotified | Rule::StatusIsClean | Rule::DrainSucceeds
        )
    }

    pub(in crate::agents) fn has_aim(self) -> bool {
        Rule::OF_JOB.contains(&self) || AIMS.iter().any(|(rule, _)| *rule == self)
    }
}

impl Plan {
    /// A world that aims at this rule, or at one that the seed chooses. A rule without an aim gets a random world.
    pub(in crate::agents) fn draw_aimed(seed: Seed, rule: Option<Rule>) -> Plan {
        let rule = rule.unwrap_or_else(|| AIMS[seed.rng("aimed rule").below(AIMS.len())].0);
        if Rule::OF_JOB.contains(&rule) {
            return Plan { ending: Ending::Brief, ..Plan::draw_with_job(seed, rule) };
        }
        let Some((_, draw)) = AIMS.iter().find(|(known, _)| *known == rule) else {
            return Plan::draw_random(seed);
        };
        let ending = if rule.needs_full_ending() { Ending::Full } else { Ending::Brief };
        Plan { ending, ..draw(seed) }
    }
}

fn isolating(mut plan: Plan) -> Plan {
    for step in &mut plan.steps {
        if let Operation::Isolate(time) = &mut step.operation {
            *time = LONG;
        }
    }
    plan
}

/// Each change of a tag makes the agent write its state files.
fn unwritable(seed: Seed) -> Plan {
    let mut plan = Plan::draw_from(seed, &seldom([Kind::Drain, Kind::Restart, Kind::Outage]));
    plan.add_step(Duration::ZERO, HostId(0), Operation::Unwritable(LONG));
    plan
}

fn with_readers(seed: Seed) -> Plan {
    let mut plan =
        Plan::draw_from(seed, &[Kind::Drain, Kind::Drain, Kind::Undrain, Kind::Restart, Kind::Tag]);
    let reader = |interval| ReaderRole { service: Service::Web.name(), interval };
    plan.roles[0].readers = vec![reader(None), reader(Some(Duration::from_secs(5)))];
    plan
}

fn with_secrets(seed: Seed) -> Plan {
    let mut plan = Plan::draw_from(seed, &seldom([Kind::Restart, Kind::Isolate, Kind::Wipe]));
    plan.store = Some(Store::Managed);
    plan.has_duty = true;
    plan.add_secrets();
    plan
}

fn with_twins(seed: Seed) -> Plan {
    let mut plan = Plan::draw_from(seed, &seldom([Kind::Restart, Kind::Kill, Kind::SlowDisk]));
    plan.add_twins();
    plan
}

fn with_drained_site(seed: Seed) -> Plan {
    let mut plan =
        Plan::draw_from(seed, &[Kind::Drain, Kind::Drain, Kind::Undrain, Kind::Restart, Kind::Tag]);
    plan.add_site();
    plan
}

/// Few faults, so that most reloads reach their end.
fn with_edits(seed: Seed, templates: [Template; 2]) -> Plan {
    let rng = &mut seed.rng("edits");
    let mut plan = Plan::draw_from(seed, &seldom([Kind::Drain, Kind::Outage, Kind::Restart]));
    plan.add_site();
    for step in &mut plan.steps {
        if let Operation::EditTemplate(template, _) = &mut step.operation {
            *template = templates[rng.below(templates.len())];
        }
    }
    plan
}

fn with_handler(mut plan: Plan) -> Plan {
    plan.roles[1].has_listeners = true;
    plan.roles[1].has_apis = true;
    plan
}

fn with_dead_host(seed: Seed) -> Plan {
    let mut plan = with_handler(Plan::draw_from(seed, &PASSING));
    plan.roles.push(Role::default());
    // The others notice the failure before the further faults begin.
    for step in &mut plan.steps {
        step.at = step.at + LONG / 4;
    }
    plan.add_step(Duration::ZERO, HostId(plan.roles.len() as u32 - 1), Operation::Retire(false));
    plan
}

fn without_lasting_problem(seed: Seed) -> Plan {
    let mut plan = Plan::draw_from(seed, &PASSING);
    plan.has_instances = false;
    plan.steps.retain(|step| {
        let kind = step.operation.kind();
        !kind.needs_instances() && kind != Kind::Respell && kind != Kind::StepClock
    });
    for role in &mut plan.roles {
        role.speaks_serf = false;
        role.readers.retain(|reader| reader.service == Service::Web.name());
    }
    plan.roles[2].services = Service::ALL.into();
    plan.draw_features();
    plan
}
