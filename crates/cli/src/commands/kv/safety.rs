//! Refuses the writes that a mistake in a shell makes: a prefix that is too short, and the output of a command that has failed.
//!
//! Invariant: each refusal names the way to do it on purpose.

use villein_client::Outcome;
use villein_model::problem::listed;
use villein_model::text::escape;
use villein_rpc::Text;
use villein_rpc::kv::KvRequest;

use super::{ask, refused};
use crate::args::KvArgs;

/// Refuses to delete all keys, as `"$UNSET/"` would, or the keys of `shopping/` together with those of `shop`.
pub(super) fn check_prefix(prefix: &Text, args: &KvArgs) -> Outcome {
    if prefix.is_empty() {
        return Err(refused(
            "nothing was deleted: the prefix / covers all keys. Is a variable not set? To delete all keys, pass -all",
        ));
    }
    if prefix.ends_with(b"/") {
        return Ok(());
    }

    let request = KvRequest { action: "list".into(), key: prefix.clone(), ..KvRequest::default() };
    let mut others: Vec<Text> = ask(args, request)?.entries.into_iter().map(|entry| entry.key).collect();
    others.retain(|key| key.get(prefix.len()).is_some_and(|next| *next != b'/'));
    if others.is_empty() {
        return Ok(());
    }

    let (prefix, others) = (escape::line(prefix), listed(&others));
    Err(refused(&format!(
        "nothing was deleted: the prefix {prefix} also covers {}. Write {prefix}/ to spare them, or pass -all to delete them too",
        escape::line(others.as_bytes())
    )))
}

/// Refuses to replace a value by nothing. A command before the pipe may have failed, and a shell does not tell.
pub(super) fn check_empty_input(key: &Text, args: &KvArgs) -> Outcome {
    let request = KvRequest { action: "get".into(), key: key.clone(), ..KvRequest::default() };
    if ask(args, request)?.entries.iter().all(|entry| entry.value.is_empty()) {
        return Ok(());
    }

    let key = escape::line(key);
    Err(refused(&format!(
        "the input is empty, so {key} keeps its value. To empty it, run: villein kv put {key} ''"
    )))
}
