//! Scenarios: one question in each file, which is put to every program in the same way.

mod busy;
mod catalog;
mod commands;
mod consul;
mod convergence;
mod detection;
mod dns;
mod duties;
mod failover;
mod footprint;
mod growth;
mod handlers;
mod idle;
mod instances;
mod instructions;
mod join;
mod loss;
mod overload;
mod pair;
mod query;
mod rpc;
pub(crate) mod scale;
mod slowest;
mod store;
mod voters;
mod watches;
mod wire;

use crate::cluster::Program;
use crate::figures::Figures;
use std::path::Path;
use std::time::Instant;

/// One measurement of one program.
#[derive(Clone, Copy)]
pub(crate) struct Run<'a> {
    pub(crate) program: &'a Program,
    /// Whether to use small clusters and short times, which show that a scenario works. Their figures are not for
    /// comparison.
    pub(crate) quick: bool,
    /// Directory for files that are kept.
    pub(crate) out: &'a Path,
    pub(crate) scale: &'a scale::Options,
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
    /// Names of the programs that Villein is compared with. A target refers to the first, unless it names another.
    pub(crate) references: &'static [&'static str],
    pub(crate) method: Method,
}

/// How a scenario is measured and shown.
#[derive(Clone, Copy)]
pub(crate) enum Method {
    /// A function measures a program once, and each target gets a sentence. `Err` says why the measurement failed.
    Figures(fn(&Run<'_>, &mut Figures) -> Result<(), String>),
    /// Hundreds of times, in several tables. Each is shown as soon as all programs have had their turns in it.
    Timings(&'static [TimingTable]),
}

/// A table of times with their targets.
pub(crate) struct TimingTable {
    pub(crate) title: &'static str,
    /// Function that measures a program once. It begins nothing after the given time.
    pub(crate) run: fn(&Run<'_>, Instant, &mut Figures) -> Result<(), String>,
}

macro_rules! scenarios {
    ($($references:tt { $($name:ident, $about:literal;)* })*) => {
        /// All scenarios.
        pub(crate) const ALL: &[Scenario] = &[$($(
            Scenario {
                name: stringify!($name),
                about: $about,
                references: &$references,
                method: Method::Figures($name::run),
            },
        )*)* commands::SCENARIO];
    };
}

scenarios! {
    ["serf", "baseline"] {
        convergence, "time for an event to reach every agent";
        rpc, "RPC throughput and cost per request";
    }
    ["serf"] {
        wire, "network traffic when idle, per event and per join";
        query, "time until all query responses arrive, and until the query ends";
        footprint, "memory, threads, wake-ups and CPU time of idle agents";
        join, "time and cost of many agents joining one seed at once";
        detection, "time to detect a killed, partitioned or frozen agent, and its recovery";
        handlers, "handler throughput, and whether a slow handler blocks anything";
        overload, "maximum event rate that reaches all agents, and behaviour above it";
        loss, "false positives and missed events under packet loss";
        scale, "CPU time, stalls, memory and disk writes of one agent among 500 and 5,000 emulated members";
    }
    ["baseline"] {
        watches, "CPU time of the voters while every host watches a key, compared with an earlier release";
    }
    ["consul"] {
        consul, "latency, throughput and cost of the Consul API, compared with Consul";
        idle, "CPU time and memory of an idle agent with ten services, compared with a Consul client";
    }
    ["dnsmasq", "consul"] {
        dns, "DNS answers per second for a service, compared with dnsmasq and Consul";
    }
    ["etcd", "consul"] {
        store, "throughput, failover time and memory of the key/value store, compared with etcd and Consul";
    }
    // These need features that Serf lacks. `duties`, `failover` and `busy` run keepalived themselves.
    [] {
        growth, "cost of many generated files and web UI clients in a large cluster, and ping latency under that load";
        instances, "time for the change of an instance to reach every agent, compared with an event";
        catalog, "memory of an agent that knows 100,000 instances";
        voters, "cost of ten leases to a voter while all hosts wait for them";
        duties, "failover time and mutual exclusion of duties while hosts fail";
        failover, "failover time of a floating address with a lease of 3 s, compared with keepalived";
        busy, "moves and losses of floating addresses in ten minutes of overload, compared with keepalived";
        slowest, "the costliest regular expression, filter and gRPC response that a search finds within the limits";
        instructions, "instructions per datagram, DNS query, members call and change, with budgets";
    }
}
