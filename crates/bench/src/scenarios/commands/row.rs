//! A row of a table: the operation that is timed, what surrounds it, the peers that have it too, and its target.

use crate::cluster::Program;
use crate::resolver::RecordType;

/// The target of an operation that waits for nothing outside Villein.
pub(super) const PROMPT_SECONDS: f64 = 0.05;

/// Which interfaces a program has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Villein,
    Serf,
    Consul,
    Dnsmasq,
}

impl Kind {
    pub(super) fn of(program: &Program) -> Kind {
        let peers = [Kind::Serf, Kind::Consul, Kind::Dnsmasq];
        peers.into_iter().find(|peer| peer.name() == program.name).unwrap_or(Kind::Villein)
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Kind::Villein => "villein",
            Kind::Serf => "serf",
            Kind::Consul => "consul",
            Kind::Dnsmasq => "dnsmasq",
        }
    }
}

/// An operation at the first agent. Its texts may have the testbed's variables, such as `{peer}`.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    /// A command line that exits with 0.
    Command(&'static str),
    /// A command line that exits with 1 if it has found problems.
    Diagnosis(&'static str),
    /// A command line that does not exit, until it has printed the expected text.
    Follow(&'static str),
    /// A request of the HTTP API, as `METHOD PATH [BODY]`.
    Http(&'static str),
    /// A request of the HTTP API whose response does not end, until the expected text has arrived.
    Stream(&'static str),
    /// A request of the Consul API.
    Consul(&'static str),
    /// A DNS query over UDP that has an answer.
    Dns(RecordType, &'static str),
    /// The same over TCP.
    DnsOverTcp(RecordType, &'static str),
    /// Replaces all agents by so many new ones, which do not know each other. Villein gets these further settings.
    Start(usize, &'static str),
    /// The other agents join the first.
    Join,
    /// The agent with this number gets SIGTERM, leaves and exits.
    Stop(usize),
    /// So many instances are registered.
    Register(usize),
    /// So many events of 400 bytes are sent at once, until a client of the second agent has them all.
    Burst(usize),
    /// The agent finishes the work that it defers.
    Rest,
}

/// How often a row is timed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sampling {
    Repeated,
    /// A repetition would have nothing to do, or meet a limit for bursts.
    Once,
    /// Once, because the agent may ask its members for reports, and would reuse them.
    FanOut,
}

#[derive(Clone, Debug)]
pub(super) struct Row {
    pub(super) name: String,
    pub(super) step: Step,
    /// What each peer does in place of `step`.
    pub(super) peers: Vec<(Kind, Step)>,
    /// Text that the output of every program must contain.
    pub(super) expected: &'static str,
    /// These steps precede the first sample.
    pub(super) setup: Vec<Step>,
    /// These steps precede each sample.
    pub(super) before: Vec<Step>,
    /// These steps follow each sample.
    pub(super) after: Vec<Step>,
    pub(super) sampling: Sampling,
    pub(super) limit_seconds: f64,
    /// The share of the best peer's time that it may take.
    pub(super) share_of_peer: Option<f64>,
    /// Whether it needs answers that emulated members do not give.
    pub(super) needs_real_members: bool,
}

impl Row {
    /// A row that only Villein has, and that waits for nothing.
    pub(super) fn new(step: Step) -> Row {
        let without_body = |request: &str| request.split(' ').take(2).collect::<Vec<_>>().join(" ");
        let record = |kind: RecordType| format!("{kind:?}").to_uppercase();
        let name = match step {
            Step::Command(line) | Step::Diagnosis(line) | Step::Follow(line) => line.to_owned(),
            Step::Http(request) | Step::Stream(request) => format!("HTTP {}", without_body(request)),
            Step::Consul(request) => format!("Consul {}", without_body(request)),
            Step::Dns(kind, name) => format!("DNS {} {name}", record(kind)),
            Step::DnsOverTcp(kind, name) => format!("DNS {} {name} over TCP", record(kind)),
            Step::Start(..) => "agent".to_owned(),
            Step::Stop(_) => "SIGTERM".to_owned(),
            Step::Burst(count) => format!("{count} events of 400 bytes"),
            Step::Join | Step::Register(_) | Step::Rest => unreachable!("{step:?} only prepares a row"),
        };
        Row {
            name,
            step,
            peers: Vec::new(),
            expected: "",
            setup: Vec::new(),
            before: Vec::new(),
            after: Vec::new(),
            sampling: Sampling::Repeated,
            limit_seconds: PROMPT_SECONDS,
            share_of_peer: None,
            needs_real_members: false,
        }
    }

    /// `None` if this kind of program has no such operation.
    pub(super) fn step_of(&self, kind: Kind) -> Option<Step> {
        if kind == Kind::Villein {
            return Some(self.step);
        }
        self.peers.iter().find(|(peer, _)| *peer == kind).map(|(_, step)| *step)
    }

    pub(super) fn named(self, name: &str) -> Row {
        Row { name: name.to_owned(), ..self }
    }

    /// Adds a condition to its name.
    pub(super) fn when(self, condition: &str) -> Row {
        Row { name: format!("{} ({condition})", self.name), ..self }
    }

    /// This peer has the same operation.
    pub(super) fn also(mut self, peer: Kind) -> Row {
        self.peers.push((peer, self.step));
        self
    }

    /// Consul has this command for the same purpose.
    pub(super) fn in_consul(mut self, line: &'static str) -> Row {
        self.peers.push((Kind::Consul, Step::Command(line)));
        self
    }

    pub(super) fn prints(self, expected: &'static str) -> Row {
        Row { expected, ..self }
    }

    pub(super) fn setup(self, steps: &[Step]) -> Row {
        Row { setup: steps.to_vec(), ..self }
    }

    pub(super) fn before(self, steps: &[Step]) -> Row {
        Row { before: steps.to_vec(), ..self }
    }

    pub(super) fn after(self, steps: &[Step]) -> Row {
        Row { after: steps.to_vec(), ..self }
    }

    pub(super) fn once(self) -> Row {
        Row { sampling: Sampling::Once, ..self }
    }

    pub(super) fn fans_out(self) -> Row {
        Row { sampling: Sampling::FanOut, ..self }
    }

    pub(super) fn within(self, limit_seconds: f64) -> Row {
        Row { limit_seconds, ..self }
    }

    /// No sync, fork or round trip dominates it in the large cluster, so it may take half of the best peer's time.
    pub(super) fn compute_bound(self) -> Row {
        self.share_of_peer(0.5)
    }

    pub(super) fn share_of_peer(self, share: f64) -> Row {
        Row { share_of_peer: Some(share), ..self }
    }

    pub(super) fn with_real_members(self) -> Row {
        Row { needs_real_members: true, ..self }
    }
}
