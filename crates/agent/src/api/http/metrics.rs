//! Prometheus metrics of this agent and its cluster, in the text format or as `OpenMetrics`.
//!
//! All series except those of services, duties, jobs, sites and certificates exist from the start, and none is about a single member. Invariant: each
//! metric appears once, with its `HELP` and `TYPE` before its first sample.

use crate::api::rpc::stats;
use crate::cx::Cx;
use crate::features::duties::{Cause, LeaseState};
use crate::features::handlers::HandlerCounts;
use crate::monitor::sites::Verdict;
use crate::problems::cluster::members::flapping_members;
use crate::problems::cluster::services::Services;
use crate::problems::host::{self, certificates};
use crate::problems::jobs;
use crate::view::View;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use villein_core::limits::SERF_QUEUE;
use villein_core::member::Status;
use villein_core::metric::Metric;
use villein_core::store::{Leadership, Link, VoterList};
use villein_core::text::Text;
use villein_model::leaders::Term;
use villein_model::out_of_service;
use villein_model::problem::kind;
use villein_model::service::{Health, Instance, ServiceName};
use villein_model::text::escape;
use villein_model::voters::may_work;

/// Type of an answer in the text format, and as `OpenMetrics`.
pub(super) const KINDS: [&str; 2] = [
    "text/plain; version=0.0.4; charset=utf-8",
    "application/openmetrics-text; version=1.0.0; charset=utf-8",
];

/// A text that is being written.
struct Page {
    text: String,
    is_open: bool,
}

impl Page {
    /// Writes a metric with one value for each value of a label, or a single value without labels.
    fn put(&mut self, name: &str, kind: &str, help: &str, values: &[(&str, f64)]) {
        let total = if kind == "counter" { "_total" } else { "" };
        // `OpenMetrics` names the metric without the end that its values have.
        let family = if self.is_open { "" } else { total };
        let label = values.first().and_then(|(label, _)| label.split_once('=')).map(|(label, _)| label);
        debug_assert!(values.iter().all(|(other, _)| other.split_once('=').map(|(other, _)| other) == label));
        write!(self.text, "# HELP villein_{name}{family} {help}\n# TYPE villein_{name}{family} {kind}\n")
            .expect("a String takes everything");
        for (label, value) in values {
            let labels = label.split_once('=').map(|(name, value)| format!("{{{name}=\"{value}\"}}"));
            let labels = labels.unwrap_or_default();
            writeln!(self.text, "villein_{name}{total}{labels} {value}").expect("a String takes everything");
        }
    }

    /// Writes a gauge whose series come and go, unless it has none.
    fn put_any(&mut self, name: &str, help: &str, values: &[(String, f64)]) {
        let values: Vec<(&str, f64)> =
            values.iter().map(|(labels, value)| (labels.as_str(), *value)).collect();
        if !values.is_empty() {
            self.put(name, "gauge", help, &values);
        }
    }
}

/// Writes all metrics.
pub(super) fn text(is_open: bool, view: View<'_>, cx: &Cx<'_>) -> Vec<u8> {
    let mut page = Page { text: String::new(), is_open };
    let stats = cx.node.stats();
    let alive = stats.members.saturating_sub(stats.failed + stats.left);
    let runtime = &cx.settings.runtime_name;
    let version = concat!("version=", env!("CARGO_PKG_VERSION"));
    page.put("build_info", "gauge", "Version of the agent.", &[(version, 1.0)]);
    // Targets have a label `name` of their own, which hides this one.
    page.put(
        "event_loop_info",
        "gauge",
        "Event loop that the agent runs on.",
        &[(&format!("loop={runtime}\",name=\"{runtime}"), 1.0)],
    );
    let members = [("status=alive", alive), ("status=failed", stats.failed), ("status=left", stats.left)];
    let members = members.map(|(status, count)| (status, count as f64));
    page.put("members", "gauge", "Cluster members known to this agent, by status.", &members);
    let is_sure = f64::from(u8::from(cx.stale.is_none()));
    let help =
        "1 if this agent's member list is reliable, 0 before it has joined and while it is partitioned.";
    page.put("sees_cluster", "gauge", help, &[("", is_sure)]);
    let health = f64::from(stats.health_score);
    page.put(
        "health_score",
        "gauge",
        "Local health score: 0 is healthy, higher means that the agent is slow or poorly connected.",
        &[("", health)],
    );
    page.put(
        "encrypted",
        "gauge",
        "1 if gossip is encrypted.",
        &[("", f64::from(u8::from(stats.encrypted)))],
    );
    let queues = [
        ("queue=events", stats.event_queue),
        ("queue=intents", stats.intent_queue),
        ("queue=queries", stats.query_queue),
    ];
    page.put(
        "queue_messages",
        "gauge",
        "Messages queued for gossip, by queue.",
        &queues.map(|(queue, length)| (queue, length as f64)),
    );
    of_node(&mut page, cx);
    let dropped = stats::sums_of_dropped(cx);
    let dropped: Vec<(String, f64)> =
        dropped.into_iter().map(|(what, count)| (format!("what={what}"), count as f64)).collect();
    let dropped: Vec<(&str, f64)> = dropped.iter().map(|(what, count)| (what.as_str(), *count)).collect();
    page.put(
        "dropped",
        "counter",
        "Items that were rejected on receipt or could not be sent, by kind.",
        &dropped,
    );
    of_handlers(&mut page, view);
    let services = Services::new(view, cx);
    of_faults(&mut page, &services, view, cx);
    of_services(&mut page, &services, cx);
    of_duties(&mut page, view, cx);
    of_store(&mut page, view, cx);
    of_moves(&mut page, view, cx);
    of_certificates(&mut page, view);
    of_sites(&mut page, view, cx);
    of_jobs(&mut page, view, cx);
    if is_open {
        page.text.push_str("# EOF\n");
    }
    page.text.into_bytes()
}

fn of_handlers(page: &mut Page, view: View<'_>) {
    let handlers = view.features.handlers.report().counts();
    let sum = |of: fn(&HandlerCounts) -> u64| handlers.iter().map(of).sum::<u64>() as f64;
    page.put(
        "handler_runs",
        "counter",
        "Event handler runs that have finished.",
        &[("", sum(|counts| counts.runs))],
    );
    page.put(
        "handler_failures",
        "counter",
        "Event handler runs that failed.",
        &[("", sum(|counts| counts.failed))],
    );
}

/// Writes what is worth an alert. Faults are those of this host alone, so that each raises one.
fn of_faults(page: &mut Page, services: &Services<'_>, view: View<'_>, cx: &Cx<'_>) {
    let mut findings = host::problems(view, cx);
    findings.retain(|problem| !services.explains(problem));
    let labels = kind::COUNTED.map(|kind| {
        (format!("fault={kind}"), findings.iter().filter(|one| one.is_fault() && one.kind() == kind).count())
    });
    let faults: Vec<(&str, f64)> =
        labels.iter().map(|(label, count)| (label.as_str(), *count as f64)).collect();
    page.put(
        "faults",
        "gauge",
        "Current problems on this host, by kind; 'villein status' lists them.",
        &faults,
    );
    let out = out_of_service::members(cx.node).filter(|member| member.status == Status::Alive).count();
    // A voter that has failed or is expected back has an alert of its own, or needs none.
    let is_missing = |voter: &&Text| {
        cx.node.member(voter).is_none_or(|member| match member.status {
            Status::Alive => {
                !member.versions.is_agent() && cx.node.absence(voter).is_none() && !cx.node.awaits(voter)
            }
            Status::Failed => false,
            _ => cx.node.absence(voter).is_none(),
        })
    };
    let gauges = [
        (
            "members_out_of_work",
            "Live members that are out of service: drained, or not passing their health checks.",
            out as f64,
        ),
        (
            "takes_work",
            "1 if this host is in service.",
            f64::from(out_of_service::is_in_service(&cx.node.local_member().tags)),
        ),
        (
            "voters_missing",
            "Voters that are not members, have left, or cannot vote.",
            cx.voters.names().iter().filter(is_missing).count() as f64,
        ),
        (
            "members_flapping",
            "Members that have failed three times within an hour.",
            flapping_members(view, cx) as f64,
        ),
        ("queue_limit_messages", "Capacity of each gossip queue.", SERF_QUEUE as f64),
        (
            "start_time_seconds",
            "Start time of the agent, in seconds since the Unix epoch.",
            cx.counters.started_at as f64,
        ),
        (
            "time_seconds",
            "System time of this host, in seconds since the Unix epoch.",
            cx.clock.unix_seconds as f64,
        ),
    ];
    for (name, help, value) in gauges {
        page.put(name, "gauge", help, &[("", value)]);
    }
}

/// Counts the instances of the services that this host offers or routes to, and of those that are down. With all services on
/// all agents, a large cluster would have millions of series.
fn of_services(page: &mut Page, services: &Services<'_>, cx: &Cx<'_>) {
    let offered: BTreeSet<_> = cx.services.on(cx.node.name()).map(Instance::service).collect();
    let shown = services.0.iter().filter(|(name, service)| {
        let is_own = !service.wanted_by.is_empty() || offered.contains(&ServiceName(name.0.as_str()));
        is_own || !service.is_available()
    });
    // Host tags become labels of targets, and `service` and `state` are common tags.
    let values: Vec<(String, f64)> = shown
        .flat_map(|(name, service)| {
            Health::PRESENT.map(|health| {
                let word = health.word();
                (format!("service_name={name}\",service_state=\"{word}"), service.count(health) as f64)
            })
        })
        .collect();
    let values: Vec<(&str, f64)> = values.iter().map(|(labels, count)| (labels.as_str(), *count)).collect();
    page.put("service_instances", "gauge", "Service instances in the whole cluster, by state.", &values);
}

/// Writes which duties and locks this host holds.
fn of_duties(page: &mut Page, view: View<'_>, cx: &Cx<'_>) {
    if !cx.voters.exist() && cx.settings.dynamic.duties.is_empty() {
        return;
    }
    // A duty that this host cannot do is not absent, so that an alert sees when nobody has it.
    let report = view.features.duties.report();
    let (leases, blocked) = (report.leases(), report.blocked());
    let configured: BTreeSet<&Text> = cx.settings.dynamic.duty_names().collect();
    let names = leases.keys().chain(blocked.keys().copied()).chain(configured.iter().copied());
    // Names that differ only in invalid UTF-8 share a label.
    let duties: BTreeMap<String, &Text> = names.map(|name| (name.to_string(), name)).collect();
    let labels: Vec<String> = duties.keys().map(|name| duty_label(name)).collect();
    let is_drained = view.features.health.report().drained_at().is_some();
    let (mut held, mut stuck, mut offered, mut unable) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    let mut standby = Vec::new();
    for (label, &name) in labels.iter().zip(duties.values()) {
        held.push((label.as_str(), f64::from(matches!(leases.get(name), Some(LeaseState::Held(_))))));
        if configured.contains(name) {
            offered.push((label.as_str(), 1.0));
            let is_able = view.features.health.report().is_in_service()
                && !blocked.contains_key(name)
                && !report.is_failing_standby(name);
            unable.push((label.as_str(), f64::from(!is_able && !is_drained)));
            standby.push((
                label.as_str(),
                f64::from(is_able && !matches!(leases.get(name), Some(LeaseState::Held(_)))),
            ));
        }
        let is_stuck = blocked.get(name).is_some_and(|blocked| blocked.cause == Cause::Stuck);
        stuck.push((label.as_str(), f64::from(is_stuck)));
    }
    page.put(
        "duty_held",
        "gauge",
        "1 if this host holds the duty or lock, 0 if it is waiting or cannot run it.",
        &held,
    );
    page.put("duty_offered", "gauge", "1 for each duty configured on this host.", &offered);
    page.put("duty_stuck", "gauge", "1 if this host cannot stop the job of the duty or lock.", &stuck);
    page.put("duty_standby", "gauge", "1 if this host is a standby that could take over the duty.", &standby);
    page.put("duty_unable", "gauge", "1 if this host cannot run the duty and is not drained.", &unable);
    let has_quorum = cx.voters.spare(cx.node).is_some();
    page.put(
        "quorum",
        "gauge",
        "1 while this agent sees a majority of the voters alive.",
        &[("", f64::from(has_quorum))],
    );
}

fn of_certificates(page: &mut Page, view: View<'_>) {
    let mut dates = Vec::new();
    for ((source, name), validity) in certificates::all(view) {
        let labels = format!("{}\",certificate_source=\"{}", label("certificate", &name), source.word());
        dates.push((labels, validity.not_after as f64));
    }
    let help =
        "Expiry of a certificate that this agent presents or verifies, in seconds since the Unix epoch.";
    page.put_any("certificate_expiry_time_seconds", help, &dates);
}

fn of_sites(page: &mut Page, view: View<'_>, cx: &Cx<'_>) {
    let value = |verdict| f64::from(!matches!(verdict, Verdict::Down { .. }));
    let (mut sites, mut hosts) = (Vec::new(), Vec::new());
    for site in view.sites.iter() {
        // `site` is a common tag of hosts, which become labels of targets.
        let name = label("site_name", site.name());
        sites.extend(site.verdict().map(|verdict| (name.clone(), value(verdict))));
        for (member, verdict) in site.host_verdicts(cx) {
            let host = label("site_host", &member.name.to_string()).replacen('=', "=\"", 1);
            hosts.push((format!("{name}\",{host}"), value(verdict)));
        }
    }
    page.put_any("site_up", "1 if this agent's site check passes, 0 if the site is down.", &sites);
    page.put_any("site_host_up", "The same on each host of the site's duty that is in service.", &hosts);
}

/// Writes the jobs that this host has. The values are those of the whole cluster.
fn of_jobs(page: &mut Page, view: View<'_>, cx: &Cx<'_>) {
    let (mut healthy, mut running, mut succeeded, mut next) =
        (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for (job, record) in view.features.jobs.report().records() {
        // Prometheus gives each target a label `job`.
        let name = label("job_name", job);
        let fault = jobs::fault(record, cx.clock.unix_seconds, cx);
        healthy.push((name.clone(), f64::from(fault.is_none())));
        running.push((name.clone(), f64::from(record.running().is_some())));
        succeeded.extend(record.succeeded.map(|time| (name.clone(), time as f64)));
        next.extend(record.next.map(|time| (name, time as f64)));
    }
    page.put_any(
        "job_healthy",
        "0 from a failed, lost or missed run of a job until its next success.",
        &healthy,
    );
    page.put_any("job_running", "1 while a host runs the job.", &running);
    page.put_any("job_last_success_timestamp_seconds", "End of the job's last successful run.", &succeeded);
    page.put_any("job_next_run_timestamp_seconds", "Scheduled time of the job's next run.", &next);
}

/// Writes the state of managed voters.
fn of_store(page: &mut Page, view: View<'_>, cx: &Cx<'_>) {
    let Some((list, id)) = cx.voters.managed() else { return };
    let leadership = view.features.store.report().leadership(cx.clock.now);
    of_commits(page, list, &leadership, cx);
    let mut gauge = |name, help, value: f64| page.put(name, "gauge", help, &[("", value)]);
    gauge("voters", "Number of voters.", cx.voters.names().len() as f64);
    gauge(
        "voter_failures_tolerated",
        "Further failures of voters that the quorum tolerates.",
        cx.voters.tolerance(&leadership, cx.node).unwrap_or(0) as f64,
    );
    if id.is_some_and(|id| list.seat(id).is_some()) {
        let leads = view.features.store.report().link.is_some_and(Link::leads);
        gauge("store_leader", "1 if this host leads the store, 0 if it has another replica.", leads.into());
    }
    if let Some(status) = view.features.store.report().link.and_then(Link::replica) {
        gauge(
            "store_lagging",
            "1 if this host leads the store, and a voter lags.",
            status.lagging.is_some().into(),
        );
        gauge("store_keys", "Keys in the store.", status.usage.keys as f64);
        gauge("store_bytes", "Bytes of their names and values.", status.usage.bytes as f64);
        gauge("store_sessions", "Sessions in the store.", status.usage.sessions as f64);
        let fullest =
            villein_model::kv::shares(status.usage).map(|(_, share)| share).into_iter().fold(0.0, f64::max);
        gauge("store_usage_ratio", "The largest share of a limit that the store uses.", fullest);
    }
}

/// Writes what the store's leader has last observed. One of release 0.5 says nothing.
fn of_commits(page: &mut Page, list: &VoterList, leadership: &Leadership, cx: &Cx<'_>) {
    if *leadership == Leadership::Unknown {
        return;
    }
    let commits = f64::from(cx.voters.tolerance(leadership, cx.node).is_some());
    page.put(
        "store_commits",
        "gauge",
        "1 while the store has a leader that commits its entries.",
        &[("", commits)],
    );
    let Leadership::Held(observation) = leadership else { return };
    let help = "Time since the last commit that this agent knows of.";
    page.put("store_last_commit_age_seconds", "gauge", help, &[("", observation.committed.as_secs() as f64)]);
    // A rebuilt host has two seats for a while, of which the later one counts.
    let replicas: BTreeMap<String, (bool, u64)> = list
        .seats
        .iter()
        .filter_map(|seat| {
            let replica = observation.replica(seat.id)?;
            let works = replica.works() && may_work(seat, cx.node);
            Some((label("replica", &seat.name.to_string()), (works, replica.lag.as_secs())))
        })
        .collect();
    let values = |value: fn(&(bool, u64)) -> f64| -> Vec<(&str, f64)> {
        replicas.iter().map(|(label, state)| (label.as_str(), value(state))).collect()
    };
    let help = "1 if the replica answers the leader, and stores its entries.";
    page.put("store_replica_working", "gauge", help, &values(|(works, _)| f64::from(*works)));
    let help = "Time for which the replica has lacked an entry.";
    page.put("store_replica_lag_seconds", "gauge", help, &values(|(_, lag)| *lag as f64));
}

/// Counts the moves of the duties that this host offers or votes on. With all duties on all agents, a large cluster would
/// have too many series.
fn of_moves(page: &mut Page, view: View<'_>, cx: &Cx<'_>) {
    let (report, voters) = (view.features.duties.report(), cx.voters.names());
    if voters.is_empty() {
        return;
    }
    let is_voter = voters.iter().any(|voter| **voter == *cx.node.name());
    // Terms outlast the removal of their duty. A host before 0.7 does not list its offer, but its open term shows it.
    let exists = |last: &&Term| last.end.is_none() || report.hosts(&last.id.duty).next().is_some();
    let last_terms = report.terms().slots().filter(|_| is_voter).filter_map(<[Term]>::last);
    let known = last_terms.filter(exists).map(|term| &term.id.duty);
    let names = known.chain(cx.settings.dynamic.duty_names());
    let duties: BTreeMap<String, &Text> = names.map(|name| (duty_label(&name.to_string()), name)).collect();
    let flapping = report.terms().flapping(cx.clock.unix_seconds);
    let (mut moves, mut flaps) = (Vec::new(), Vec::new());
    for (label, name) in &duties {
        let counts = report.move_counts(name);
        moves.push((format!("{label}\",planned=\"true"), counts.planned as f64));
        moves.push((format!("{label}\",planned=\"false"), counts.unplanned as f64));
        flaps.push((label.as_str(), f64::from(flapping.contains_key(name))));
    }
    let moves: Vec<(&str, f64)> = moves.iter().map(|(labels, count)| (labels.as_str(), *count)).collect();
    page.put(
        "duty_moves",
        "counter",
        "Moves of the duty in the whole cluster, including restarts on its leader.",
        &moves,
    );
    page.put(
        "duty_flapping",
        "gauge",
        "1 if the duty has had three unplanned moves within 30 minutes.",
        &flaps,
    );
}

fn duty_label(name: &str) -> String {
    label("duty", name)
}

fn label(name: &str, value: &str) -> String {
    format!("{name}={}", escape::line(value.as_bytes()).replace('\\', "\\\\").replace('"', "\\\""))
}

/// Writes what the node counts and measures.
fn of_node(page: &mut Page, cx: &Cx<'_>) {
    let sum = |metric| cx.telemetry.total(metric, cx.node).sum;
    let changes = [
        ("change=join", Metric::MemberJoin),
        ("change=failed", Metric::MemberFailed),
        ("change=left", Metric::MemberLeft),
        ("change=update", Metric::MemberUpdate),
        ("change=flap", Metric::MemberFlap),
    ];
    let changes = changes.map(|(change, metric)| (change, sum(metric)));
    page.put(
        "member_changes",
        "counter",
        "Membership changes, by kind; a flap is a member that rejoins within a minute.",
        &changes,
    );
    page.put("events", "counter", "User events received.", &[("", sum(Metric::Events))]);
    page.put("queries", "counter", "Queries received.", &[("", sum(Metric::Queries))]);
    let sent = [("transport=udp", sum(Metric::UdpSent)), ("transport=tcp", sum(Metric::TcpSent))];
    page.put("sent_bytes", "counter", "Gossip bytes sent, by transport.", &sent);
    page.put(
        "received_bytes",
        "counter",
        "Gossip bytes received over UDP.",
        &[("", sum(Metric::UdpReceived))],
    );
    for (name, help, metric) in [
        (
            "probe_duration_seconds",
            "Duration of member probes, until the response or the timeout.",
            Metric::ProbeNode,
        ),
        (
            "exchange_duration_seconds",
            "Duration of full state syncs (push/pull) with other agents.",
            Metric::PushPullNode,
        ),
    ] {
        let total = cx.telemetry.total(metric, cx.node);
        let (seconds, count) = (total.sum / 1000.0, total.count);
        let lines = format!(
            "# HELP villein_{name} {help}\n# TYPE villein_{name} summary\n\
             villein_{name}_sum {seconds}\nvillein_{name}_count {count}\n"
        );
        page.text.push_str(&lines);
    }
}
