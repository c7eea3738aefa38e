//! `compose`: checks the flags, and has `villein-compose` publish or roll out a project.

use std::io::Write;
use std::time::Duration;

use villein_client::{Failure, Outcome};
use villein_compose::{Options, publish, rollout};
use villein_rpc::Text;

use crate::args::ComposeArgs;

pub(crate) fn run(args: &ComposeArgs, out: &mut impl Write) -> Outcome {
    let words: Vec<String> = args.words.iter().map(Text::to_string).collect();
    let misuse = match words.split_first().map(|(action, services)| (action.as_str(), services)) {
        Some(("rollout", _)) if args.timeout_ns <= 0 => "-timeout must be greater than 0",
        Some(("publish", _)) if args.recreate => "-recreate applies only to compose rollout",
        Some(("publish", _)) if args.force_recreate || args.remove_orphans || args.build || args.strict => {
            "-build, -force-recreate, -remove-orphans and -strict apply only to compose rollout"
        }
        Some(("publish", [])) => return publish(&options(args), out),
        Some(("publish", _)) => "compose publish takes no services: it covers the whole project",
        Some(("rollout", _)) if args.grace_ns < 0 => "-grace cannot be negative",
        Some(("rollout", services)) => return rollout(&options(args), services, out),
        _ => "compose takes an action: publish or rollout",
    };
    Err(Failure::Misuse(Some(misuse)))
}

fn options(args: &ComposeArgs) -> Options {
    Options {
        dir: args.dir.clone(),
        files: args.files.clone(),
        env_files: args.env_files.clone(),
        name: args.name.clone(),
        project_directory: args.project_directory.clone(),
        profiles: args.profiles.clone(),
        force: args.force,
        timeout: Duration::from_nanos(args.timeout_ns.unsigned_abs()),
        grace: Duration::from_nanos(args.grace_ns.unsigned_abs()),
        recreate: args.recreate,
        shared_volumes: args.shared_volumes,
        force_recreate: args.force_recreate,
        remove_orphans: args.remove_orphans,
        build: args.build,
        strict: args.strict,
        rpc: (&args.rpc).into(),
    }
}
