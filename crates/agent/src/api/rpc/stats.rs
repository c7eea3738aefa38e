//! Answer to `stats`: facts and counters of the agent, all as text (rpc.md 6.19).

use std::collections::BTreeMap;

use crate::cx::Cx;
use crate::features::handlers::HandlerCounts;
use crate::problems::reports::details;
use crate::view::View;
use villein_config::entry::handler::Handler;
use villein_config::entry::service::Source;
use villein_core::member::{MemberHead, Status};
use villein_model::text::escape;
use villein_rpc::Text;
use villein_rpc::response::{Stats, TextMap};

/// Names of the node's notes about refused input and failed sending, grouped by what was lost.
const REFUSALS: [(&str, &[&str]); 4] = [
    ("outgoing", &["QueueFull", "DatagramTooLong", "LetterLost"]),
    ("packets", &["PacketRefused"]),
    (
        "messages",
        &[
            "MessageMalformed",
            "SerfMalformed",
            "PingMisdirected",
            "AliveRefused",
            "ClockJump",
            "EventTooOld",
            "QueryTooOld",
            "SlotFull",
            "FilterLimit",
            "FilterMalformed",
            "FilterInvalid",
            "RelayRefused",
            "CoordinateRefused",
            "IntentsFull",
            "MembersFull",
            "TableFull",
        ],
    ),
    ("streams", &["StreamRefused", "StreamLimit"]),
];

/// Stands for commands of handlers, which may hold secrets, in answers to those who may only read.
const HIDDEN: &str = "hidden: visible to root and the group villein";

/// All sections of the answer, with or without the commands of handlers.
pub(crate) fn of_agent(with_commands: bool, view: View<'_>, cx: &Cx<'_>) -> Stats {
    let local = cx.node.local_member();
    let machine = &cx.settings.machine;
    let cpus = machine.cpu_count.to_string();
    let agent = section([("name", local.name.clone())]);
    let runtime = section([
        ("os", machine.os.as_str().into()),
        ("arch", machine.arch.as_str().into()),
        ("version", concat!("villein ", env!("CARGO_PKG_VERSION")).into()),
        ("event_loop", cx.settings.runtime_name.as_str().into()),
        ("max_procs", cpus.as_str().into()),
        ("goroutines", "1".into()),
        ("cpu_count", cpus.as_str().into()),
    ]);
    let mut stats = Stats::from([
        ("agent".into(), agent),
        ("dialects".into(), dialects(cx)),
        ("dropped".into(), dropped(cx)),
        ("event_handlers".into(), event_handlers(with_commands, cx)),
        ("handlers".into(), handlers(with_commands, view, cx)),
        ("runtime".into(), runtime),
        ("serf".into(), serf(cx)),
        ("tags".into(), local.tags),
    ]);
    // Programs that know Serf's sections get others only from agents that have something to say there.
    let mismatches = key_mismatches(cx);
    if !mismatches.is_empty() {
        stats.insert("encryption".into(), mismatches);
    }
    if let Some(reason) = cx.stale {
        stats.insert("doubt".into(), section([("reason", reason.text().into())]));
    }
    // A client that finds no such section need not ask for `instances`, which Serf would hang up on.
    if cx.lists.total().instances > 0
        || cx.settings.dynamic.docker.is_some()
        || cx.leaders.live(cx.node).next().is_some()
        || !cx.knows_instances && cx.stale.is_none()
    {
        stats.insert("catalog".into(), catalog(view, cx));
    }
    let lists = [
        ("addresses", view.features.files.report().addresses()),
        ("checks", details::checks(view)),
        ("containers", containers(view)),
        ("drain_reasons", drain_reasons(view)),
        (
            "drains",
            view.features
                .health
                .report()
                .drains()
                .map(|(target, drain)| (target, drain.to_string()))
                .collect(),
        ),
        ("duties", details::duties(view)),
        ("files", details::files(view)),
        ("services", details::services(view)),
        ("twins", view.features.instances.report().twins()),
    ];
    for (name, lines) in lists {
        if !lines.is_empty() {
            let lines = lines.iter().map(|(key, value)| (Text::from(&**key), Text::from(&**value)));
            stats.insert(name.into(), lines.collect());
        }
    }
    stats
}

/// The name of the container that each instance comes from, by the instance's ID.
fn containers(view: View<'_>) -> BTreeMap<String, String> {
    let names = view.features.instances.report().docker.names();
    let instances = view.features.health.report().instances().into_iter().flatten();
    let lines = instances.filter_map(|(endpoint, source)| {
        let Source::Container { identity: (container, _), .. } = source else { return None };
        Some((endpoint.id, (*names.get(container)?).to_owned()))
    });
    lines.collect()
}

/// The reasons for drains, by the name of the service or the label of the instance.
fn drain_reasons(view: View<'_>) -> BTreeMap<String, String> {
    let named = view.features.health.report().drain_reasons().filter(|(name, _)| !name.is_empty());
    named.filter_map(|(name, reason)| Some((name, reason.text()?.to_owned()))).collect()
}

fn catalog(view: View<'_>, cx: &Cx<'_>) -> TextMap {
    let (all, own) = (cx.lists.total(), cx.lists.get(cx.node.name()).map_or_default(|own| own.size()));
    let docker = match view.features.instances.report().docker.failures().next().map(|(_, failure)| failure) {
        _ if cx.settings.dynamic.docker.is_none() => "off",
        Some(_) => "unreachable",
        None => "connected",
    };
    section([
        ("instances", all.instances.to_string().into()),
        ("bytes", all.bytes.to_string().into()),
        ("local_instances", own.instances.to_string().into()),
        ("local_bytes", own.bytes.to_string().into()),
        ("docker", docker.into()),
    ])
}

fn serf(cx: &Cx<'_>) -> TextMap {
    let stats = cx.node.stats();
    let number = |number: u64| Text::from(number.to_string());
    let mut section = section([
        ("members", number(stats.members as u64)),
        ("failed", number(stats.failed as u64)),
        ("left", number(stats.left as u64)),
        ("health_score", number(stats.health_score.into())),
        ("member_time", number(stats.member_time)),
        ("event_time", number(stats.event_time)),
        ("query_time", number(stats.query_time)),
        ("intent_queue", number(stats.intent_queue as u64)),
        ("event_queue", number(stats.event_queue as u64)),
        ("query_queue", number(stats.query_queue as u64)),
        ("encrypted", stats.encrypted.to_string().into()),
    ]);
    if cx.settings.node.coordinates {
        section.insert("coordinate_resets".into(), number(stats.coordinate_resets));
    }
    section
}

/// Hosts whose encryption key this agent does not have, with what to do.
fn key_mismatches(cx: &Cx<'_>) -> TextMap {
    let remedy = if cx.node.others_live() {
        "ignored: its key is not installed here. If it belongs to this cluster, copy a member's keyring file to it"
    } else {
        "uses a key that this agent does not have: copy the keyring file of another member to this host"
    };
    cx.node.strangers().map(|ip| (ip.to_string().into(), remedy.into())).collect()
}

/// Number of live members with which this agent speaks each dialect.
fn dialects(cx: &Cx<'_>) -> TextMap {
    let local = cx.node.local_member();
    let others = MemberHead::all(cx.node)
        .filter(|member| member.status == Status::Alive && *member.name != *local.name);
    let (native, serf): (Vec<_>, Vec<_>) =
        others.partition(|other| local.versions.are_native() && other.versions.are_native());
    section([("native", native.len().to_string().into()), ("serf", serf.len().to_string().into())])
}

/// Counters of dropped and refused items. The sums are always present, the single notes only if they are not
/// zero.
fn dropped(cx: &Cx<'_>) -> TextMap {
    let count = |note: &str| cx.counters.notes.get(note).copied().unwrap_or(0);
    let number = |number: u64| Text::from(number.to_string());
    let mut section = TextMap::new();
    section.extend(sums_of_dropped(cx).map(|(sum, total)| (sum.into(), number(total))));
    for (_, notes) in REFUSALS {
        for note in notes.iter().filter(|note| count(note) > 0) {
            section.insert((*note).into(), count(note).to_string().into());
        }
    }
    if cx.counters.overflow > 0 {
        section.insert("Overflow".into(), cx.counters.overflow.to_string().into());
    }
    section
}

/// Number of things that were dropped or refused, by their kind.
pub(crate) fn sums_of_dropped(cx: &Cx<'_>) -> [(&'static str, u64); 8] {
    let count = |note: &&str| cx.counters.notes.get(note).copied().unwrap_or(0);
    let [outgoing, packets, messages, streams] =
        REFUSALS.map(|(sum, notes)| (sum, notes.iter().map(count).sum::<u64>()));
    [
        ("handlers", cx.counters.handlers_dropped),
        ("records", cx.counters.records),
        ("rpc", cx.counters.rpc),
        outgoing,
        (packets.0, packets.1 + cx.counters.overflow),
        messages,
        streams,
        ("tokens", cx.counters.tokens.total()),
    ]
}

/// Commands by `EVENT:NAME`, with an empty name for all names. Commands with the same filter are listed in their order.
fn event_handlers(with_commands: bool, cx: &Cx<'_>) -> TextMap {
    let mut section = TextMap::new();
    for handler in &cx.settings.dynamic.handlers {
        for mut word in handler.filter.words() {
            if !word.contains(&b':') {
                word.push(b':');
            }
            let commands = section.entry(Text::from(word)).or_default();
            if !with_commands {
                *commands = HIDDEN.into();
                continue;
            }
            let separator: &[u8] = if commands.is_empty() { b"" } else { b", " };
            *commands = [commands.as_bytes(), separator, &handler.command].concat().into();
        }
    }
    section
}

/// One line about each handler. Keys begin with the number of the handler, padded to equal length, so that they sort in
/// the order of the configuration. The command comes last, because it may contain anything.
fn handlers(with_commands: bool, view: View<'_>, cx: &Cx<'_>) -> TextMap {
    let handlers = &cx.settings.dynamic.handlers;
    let digits = handlers.len().to_string().len();
    let counts = view.features.handlers.report().counts();
    let entry = |((number, handler), counts): ((usize, &Handler), HandlerCounts)| {
        let words: Vec<Vec<u8>> = handler.filter.words().collect();
        let key = format!("{number:0digits$} {}", escape::line(&words.join(&b','))).into();
        let command = if with_commands {
            format!(" command={}", escape::line(&handler.command))
        } else {
            String::new()
        };
        (key, format!("{}{command}", shown(&counts)).into())
    };
    (1..).zip(handlers).zip(counts).map(entry).collect()
}

fn shown(counts: &HandlerCounts) -> String {
    let HandlerCounts { runs, failed, timeouts, dropped, waiting, running, last } = counts;
    let (exit, took) = match last {
        None => ("-".to_owned(), "-".to_owned()),
        Some((exit, took)) => (exit.to_string(), took.as_millis().to_string()),
    };
    format!(
        "runs={runs} failed={failed} timeouts={timeouts} dropped={dropped} waiting={waiting} running={running} \
         last_exit={exit} last_ms={took}"
    )
}

fn section<const N: usize>(entries: [(&str, Text); N]) -> TextMap {
    entries.into_iter().map(|(key, value)| (key.into(), value)).collect()
}
