//! `lock`: runs a command while this host holds a lease. It checks the flags, and becomes the [`front`] of a guard.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

use villein_client::{Failure, Outcome};
use villein_config::guard::{GuardSpec, LEASE_NAME};
use villein_core::limits::LEASE_ENDS_IN;
use villein_guard::driver::front;
use villein_rpc::Text;

use crate::args::LockArgs;

const NESTED: &str = "This command already runs under that lock, as a job of the same name does, so it would wait for ever. \
                      Run it without 'villein lock'.";

pub(crate) fn run(args: &LockArgs) -> Outcome {
    if args.words.is_empty() || command(args).is_empty() {
        return Err(Failure::Misuse(Some("A lock name and a command must be specified.")));
    }
    // The parsed arguments do not record where `--` was. If the name is an empty variable, the command must not become
    // the name.
    let typed = std::env::args_os().collect::<Vec<OsString>>();
    let behind = typed.iter().position(|word| word == "--").map(|at| typed.len() - at - 1);
    if behind != Some(args.words.len() - 1) {
        return Err(Failure::Remark("Write -- before the command: villein lock NAME -- COMMAND".into()));
    }
    let order = order(args).map_err(|why| Failure::Remark(why.into()))?;
    let is_nested = std::env::var_os(LEASE_NAME).is_some_and(|held| held.as_bytes() == &*args.words[0]);
    if is_nested && order.waits && args.timeout_ns == 0 {
        return Err(Failure::Remark(NESTED.into()));
    }

    let words = args.words[..1].iter().chain(command(args));
    let words: Vec<OsString> = words.map(|word| OsStr::from_bytes(word).to_owned()).collect();
    match front::run(&words, order, args.timeout_ns)? {
        0 => Ok(()),
        status => Err(Failure::Status(status)),
    }
}

/// The command with its arguments.
fn command(args: &LockArgs) -> &[Text] {
    let words = args.words.get(1..).unwrap_or_default();
    if words.first().is_some_and(|word| *word == "--") { &words[1..] } else { words }
}

/// The order for the guard. `Err` says which flag is wrong.
fn order(args: &LockArgs) -> Result<GuardSpec, &'static str> {
    let at_most = u8::try_from(args.at_most).ok().filter(|number| (1..=64).contains(number));
    let priority = i32::try_from(args.priority);
    let times =
        [args.timeout_ns, args.grace_ns, args.ends_in_ns, args.at_least_ns, args.check_interval_ns - 1];
    if times.iter().any(|time| *time < 0) {
        return Err(
            "-timeout, -grace, -ends-in and -at-least cannot be negative, and -check-interval must be positive.",
        );
    }
    if args.ends_in_ns > LEASE_ENDS_IN.as_nanos() as i64 {
        return Err("-ends-in must be at most 1h.");
    }
    Ok(GuardSpec {
        at_most: at_most.ok_or("-at-most must be between 1 and 64.")?,
        priority: priority.map_err(|_| "-priority must be between -2147483648 and 2147483647.")?,
        takes_back: args.take_back,
        waits: !args.once,
        is_quiet: args.quiet,
        stop: args.stop.clone(),
        fence: args.fence.clone(),
        check: args.check.clone(),
        check_interval: args.check_interval_ns.cast_unsigned(),
        grace: args.grace_ns.cast_unsigned(),
        ends_in: args.ends_in_ns.cast_unsigned(),
        at_least: args.at_least_ns.cast_unsigned(),
        rpc_addr: args.rpc.rpc_addr.clone(),
        token: args.rpc.rpc_auth.as_ref().map(|token| token.reveal().into()),
        ..GuardSpec::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn typed(line: &str) -> LockArgs {
        use clap::{Args, FromArgMatches};
        let matches = LockArgs::augment_args(clap::Command::new("lock"))
            .get_matches_from(format!("lock {line}").split(' '));
        LockArgs::from_arg_matches(&matches).expect("it is right")
    }

    #[test]
    fn guard_spec_carries_all_flags() {
        let args = typed(
            "--try=true --ends-in=1m --at-least=2s --at-most=2 --priority=-3 --stop=a=b --grace=1ms web echo",
        );
        let order =
            GuardSpec::decode(order(&args).expect("it is right").encode().as_bytes()).expect("it is one");
        let request = order.request("web".into());
        assert_eq!(
            (request.at_most, request.priority, request.wait, request.ends_in),
            (2, -3, false, 60_000_000_000)
        );
        assert_eq!((order.at_least, order.grace, order.stop), (2_000_000_000, 1_000_000, Some("a=b".into())));
    }

    #[test]
    fn numeric_flags_are_bounded() {
        for (flag, is_right) in [
            ("-at-most=0", false),
            ("-at-most=64", true),
            ("-at-most=65", false),
            ("-priority=3000000000", false),
        ] {
            assert_eq!(order(&typed(&format!("-{flag} x"))).is_ok(), is_right, "{flag}");
        }
    }
}
