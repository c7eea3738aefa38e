//! The three ways in which an agent shuts down, and how it finds out which one a signal means.
//!
//! After a restart the next agent starts within moments, a shutdown takes the host down, and a stop is permanent. systemd can
//! be asked which job it is running; other supervisors indicate it by their choice of signal. What the agent does next is
//! decided elsewhere.

use crate::io::{ProcessEnv, Program, Service, Signal};

/// Kind of an agent's end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The next agent starts at once.
    Restart,
    /// The host shuts down.
    Shutdown,
    /// The agent does not come back by itself.
    Stop,
}

/// End of an agent, with what it means to other processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Departure {
    pub ending: Ending,
    /// Whether processes that the agent has started can live on.
    pub spares_others: bool,
}

/// Question to systemd: how it ends the service, and which jobs it has. It prints both or nothing.
///
/// Without root, `systemctl` needs D-Bus, which a host may lack and which stops during a shutdown. So the package's unit asks
/// as root before it sends the signal, and leaves the answer in a file.
pub fn question(Service { unit, is_of_user }: &Service) -> Program {
    const SCRIPT: &str = r#"[ "$0" = --system ] && [ -s "/run/$1.jobs" ] && exec cat "/run/$1.jobs"
mode=$(systemctl "$0" show --property=KillMode -- "$1") && jobs=$(systemctl "$0" list-jobs --no-legend --full) &&
printf '%s\n%s\n' "$mode" "$jobs""#;
    let manager = if *is_of_user { "--user" } else { "--system" };
    let words = ["/bin/sh", "-c", SCRIPT, manager, unit].map(|word| word.as_bytes().to_vec());
    Program { words: words.into(), user: None, env: Vec::new(), prints: false, stdin: [].into() }
}

/// Decides what a signal means. `leaves` says whether the agent leaves its cluster then, and `answer` is that of systemd;
/// it is empty if there was none.
pub fn decide(signal: Signal, leaves: bool, surroundings: &ProcessEnv, answer: &str) -> Departure {
    let unit = surroundings.service.as_ref().map(|service| &*service.unit);
    // Lines are `NUMBER UNIT TYPE STATE`.
    let jobs =
        answer.lines().filter_map(|line| match line.split_ascii_whitespace().collect::<Vec<_>>()[..] {
            [_, unit, kind, state] => Some((unit, kind, state)),
            _ => None,
        });
    let jobs: Vec<(&str, &str, &str)> = jobs.collect();
    let own = jobs.iter().find(|(of, ..)| Some(*of) == unit);
    let ending = match own {
        // The others expect a host back after a shutdown, and report it if it stays away. After a stop, nobody would.
        _ if unit.is_some() && answer.is_empty() => Ending::Shutdown,
        _ if jobs.iter().any(|(of, kind, _)| (*of, *kind) == ("shutdown.target", "start")) => {
            Ending::Shutdown
        }
        // A start that waits has come after a stop.
        Some((_, "restart" | "try-restart", _) | (_, "start", "waiting")) => Ending::Restart,
        Some((_, "stop", _)) => Ending::Stop,
        _ if signal == Signal::Terminate && !leaves => Ending::Restart,
        _ => Ending::Stop,
    };
    let spares_others = match unit {
        Some(_) => answer.lines().any(|line| matches!(line, "KillMode=process" | "KillMode=none")),
        None => !surroundings.is_first,
    };
    Departure { ending, spares_others }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Jobs of systemd 252 while it powers a host off.
    const POWER_OFF: &str = "KillMode=process
636 tmp.mount                          stop  waiting
604 swap.target                        stop  waiting
552 shutdown.target                    start waiting
589 villein.service                    stop  running
551 systemd-poweroff.service           start waiting
550 poweroff.target                    start waiting
634 umount.target                      start waiting
";

    fn service(is_first: bool) -> ProcessEnv {
        let service = Service { unit: "villein.service".to_owned(), is_of_user: false };
        ProcessEnv { service: Some(service), is_first, ..ProcessEnv::default() }
    }

    #[test]
    fn systemd_jobs_distinguish_restart_from_stop() {
        let cases = [
            ("KillMode=process\n154 villein.service restart running\n", Ending::Restart, true),
            ("KillMode=process\n349 villein.service stop running\n", Ending::Stop, true),
            ("KillMode=process\n400 villein.service start waiting\n", Ending::Restart, true),
            ("KillMode=process\n", Ending::Stop, true),
            ("KillMode=process\nNo jobs running.\n", Ending::Stop, true),
            ("KillMode=process\n7 other.service restart running\n", Ending::Stop, true),
            (
                "KillMode=process\n7 shutdown.target stop waiting\n8 villein.service restart running\n",
                Ending::Restart,
                true,
            ),
            ("KillMode=mixed\n154 villein.service restart running\n", Ending::Restart, false),
            ("KillMode=control-group\n154 villein.service restart running\n", Ending::Restart, false),
            ("KillMode=none\n154 villein.service restart running\n", Ending::Restart, true),
            (POWER_OFF, Ending::Shutdown, true),
            ("", Ending::Shutdown, false),
        ];
        for (answer, ending, spares_others) in cases {
            let decided = decide(Signal::Interrupt, true, &service(false), answer);
            assert_eq!(decided, Departure { ending, spares_others }, "{answer}");
        }
        // systemd's answer overrides the signal.
        let stopped = decide(
            Signal::Terminate,
            false,
            &service(false),
            "KillMode=process\n1 villein.service stop running\n",
        );
        assert_eq!(stopped.ending, Ending::Stop);
        let killed = decide(Signal::Terminate, false, &service(false), "KillMode=process\n");
        assert_eq!(killed, Departure { ending: Ending::Restart, spares_others: true });
    }

    #[test]
    fn signal_distinguishes_restart_from_stop_without_systemd() {
        let alone = ProcessEnv::default();
        let first = ProcessEnv { is_first: true, ..ProcessEnv::default() };
        let cases = [
            (Signal::Terminate, false, &alone, Ending::Restart, true),
            (Signal::Terminate, true, &alone, Ending::Stop, true),
            (Signal::Interrupt, true, &alone, Ending::Stop, true),
            (Signal::Interrupt, false, &alone, Ending::Stop, true),
            (Signal::Terminate, false, &first, Ending::Restart, false),
        ];
        for (signal, leaves, surroundings, ending, spares_others) in cases {
            let decided = decide(signal, leaves, surroundings, "");
            assert_eq!(decided, Departure { ending, spares_others }, "{signal:?} {leaves} {surroundings:?}");
        }
    }
}
