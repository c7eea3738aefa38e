//! Runs routine operations on the site, each as the manual describes it, and checks that the site stays quiet.
//!
//! The rule: no command fails or needs `-force` unless the manual says so, nothing becomes critical, nothing but planned moves is
//! sent, and `status` is green soon after each procedure. Every [`Procedure`] leaves the site served, redundant and correctly
//! configured.

mod hosts;
mod operator;
mod services;
mod settings;
mod watch;

use self::operator::Operator;
use self::watch::Watch;
use super::Lab;
use super::site::Site;
use super::site::machines::Machines;
use crate::harness::namespaces::GUESTS;
use std::{fmt, thread};
use villein_core::rng::Rng;

macro_rules! procedures {
    ($($name:ident => $function:path,)+) => {
        /// Something that an operator does. The seed chooses its hosts.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Procedure {
            $($name,)+
        }

        impl Procedure {
            const ALL: &[Procedure] = &[$(Procedure::$name,)+];

            fn perform(self, operator: &mut Operator<'_>) {
                match self {
                    $(Procedure::$name => $function(operator),)+
                }
            }
        }
    };
}

procedures! {
    Drain => hosts::drain,
    RestartAgent => hosts::restart_agent,
    RestartAgentsInTurn => hosts::restart_agents_in_turn,
    RestartAgentsAtOnce => hosts::restart_agents_at_once,
    Reboot => hosts::reboot,
    RebootInTurn => hosts::reboot_in_turn,
    LeaveAndReturn => hosts::leave_and_return,
    RenameHost => hosts::rename,
    ReplaceHost => hosts::replace,
    RemoveAndAddHost => hosts::remove_and_add,
    Deploy => services::deploy,
    RedeployAll => services::redeploy_all,
    AddService => services::add,
    RetireService => services::retire,
    RenameService => services::rename,
    EditTemplate => settings::edit_template,
    CorrectMistake => settings::correct_mistake,
    ChangeByReload => settings::change_by_reload,
    ChangeByRestart => settings::change_by_restart,
    RotateKey => settings::rotate_key,
    ChangeVoters => settings::change_voters,
    BackUpAndRestore => settings::back_up_and_restore,
    ProvisionAgain => settings::provision_again,
}

/// How the rule was broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Breach {
    CommandFailed,
    Critical,
    Notified,
    NotGreen,
    NotServed,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FalseAlert {
    /// The number of the procedure in its sequence, and its name.
    during: String,
    breach: Breach,
    /// The problem, or the command.
    subject: String,
    details: String,
}

/// What a sequence has caused.
#[derive(Debug, Default)]
pub(crate) struct Record {
    pub(crate) alerts: Vec<FalseAlert>,
    pub(crate) commands: usize,
    pub(crate) requests: usize,
    pub(crate) lost_requests: usize,
    /// The notifications of planned moves, which show that the handler works.
    pub(crate) moves: usize,
    /// Whether an agent has reported that the machine is too busy for it. That is true, and so no alert.
    pub(crate) was_overloaded: bool,
}

/// Every procedure comes once before any comes again.
pub(crate) fn sequence(seed: u8, length: usize) -> Vec<Procedure> {
    let mut rng = Rng::new([seed; 32]);
    let mut all = Vec::new();
    while all.len() < length {
        let mut round = Procedure::ALL.to_vec();
        rng.shuffle(&mut round);
        all.extend(round);
    }
    all.truncate(length);
    all
}

impl Lab {
    /// Performs these procedures on a new site, under requests.
    pub(crate) fn operate(&self, procedures: &[Procedure], seed: u8) -> Record {
        let mut site = Site::build(self, false);
        if self.is_current {
            for host in GUESTS {
                site.add_site_check(host);
            }
        }
        let machines = Machines::of(&mut site);
        let watch = Watch::new(&site);
        let mut operator = Operator::new(&site, machines, &watch, seed);

        thread::scope(|scope| {
            let _running = watch.start(scope);
            settings::adopt_package_defaults(&mut operator);
            operator.settle();

            for (number, procedure) in procedures.iter().enumerate() {
                watch.begin(format!("{seed}.{number} {procedure:?}"));
                procedure.perform(&mut operator);
                operator.settle();
            }
            watch.await_notifications();
        });
        watch.record()
    }
}

impl fmt::Display for FalseAlert {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let FalseAlert { during, breach, subject, details } = self;
        write!(f, "{during}: {breach:?} {subject}: {details}")
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Record { alerts, commands, requests, lost_requests, moves, was_overloaded } = self;
        let load = if *was_overloaded { "; the machine was overloaded" } else { "" };
        writeln!(
            f,
            "{commands} commands, {lost_requests} of {requests} requests lost, {moves} planned moves, {} false alerts{load}",
            alerts.len()
        )?;
        alerts.iter().try_for_each(|alert| writeln!(f, "  {alert}"))
    }
}
