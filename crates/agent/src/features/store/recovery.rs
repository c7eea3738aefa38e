//! What `voters recover` tells an operator about the copies of the store, before anything changes.

use villein_core::store::{Conflict, LogCopy, LogId, Position, Recovery};
use villein_model::remedy;
use villein_model::text::escape;
use villein_model::voters::describe_unowned;
use villein_rpc::voters::VotersChanged;

pub(super) fn plan(recovery: &Recovery, unix_seconds: i64) -> VotersChanged {
    let source = recovery.source.as_ref();
    let unowned = source.and_then(|copy| copy.unowned.as_deref());
    VotersChanged {
        lost: recovery.lost.clone(),
        source: source.map_or_default(|copy| copy.host.clone()),
        seconds: recovery.wait.as_secs() + 1,
        unowned: unowned.map_or_default(|log| describe_unowned(log, unix_seconds)).into(),
        is_new_store: recovery.is_new_store,
        passed_over: recovery.passed_over.clone(),
        unknown: recovery.unknown.clone(),
        ..VotersChanged::default()
    }
}

/// This is an error instead of a plan, so that a client of an earlier release stops too, and prints it.
pub(super) fn conflict(Conflict { best, newer, incomparable }: &Conflict, unix_seconds: i64) -> String {
    let compare = |copy: &LogCopy, relation: &str| {
        format!("The log on {} {relation} the log on {}.", escape::line(&copy.host), escape::line(&best.host))
    };
    let mut lines =
        vec!["a log without an owner may be a clone's, so you must choose the source.".to_owned()];
    lines.extend(newer.iter().map(|copy| compare(copy, "is newer than")));
    lines.extend(incomparable.iter().map(|copy| compare(copy, relation(copy.log, best.log))));

    lines.push(String::new());
    lines.extend(newer.iter().chain([best]).chain(incomparable).map(|copy| details(copy, unix_seconds)));
    lines.push(String::new());

    let newest = newer.as_ref().unwrap_or(best);
    lines.push(format!(
        "Nothing has changed. Name the host whose log you trust, as in: villein voters recover {}",
        remedy::argument(&[&b"-from="[..], &newest.host[..]].concat()).trim_start_matches("-- ")
    ));
    lines.join("\n")
}

fn relation(log: LogId, best: LogId) -> &'static str {
    if log.store != best.store {
        "belongs to another store, so it cannot be compared with"
    } else if log.epoch > best.epoch {
        "is from a newer epoch, so its entries cannot be compared with"
    } else if log.epoch < best.epoch {
        "is from an older epoch, so its entries cannot be compared with"
    } else {
        "is from another recovery, so it cannot be compared with"
    }
}

fn details(copy: &LogCopy, unix_seconds: i64) -> String {
    let LogId { store, epoch, .. } = copy.log;
    let Position { term, index } = copy.position;
    let owner = match &copy.unowned {
        Some(log) => format!("no owner, {}", describe_unowned(log, unix_seconds)),
        None => "its own log".to_owned(),
    };
    format!(
        "  {}: store {store:016x}, epoch {epoch}, term {term}, index {index}; {}",
        escape::line(&copy.host),
        escape::line(owner.as_bytes())
    )
}
