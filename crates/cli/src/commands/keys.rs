//! `keys`: lists and changes the encryption keys of all members (cli.md 5.9). `rotation` implements `-rotate`.

use std::io::Write;

use villein_client::{Failure, Outcome, connect, connect_as_serf, error_text};
use villein_core::character;
use villein_core::text::Secret;
use villein_rpc::client::KeyAnswer;
use villein_rpc::response::KeyReport;
use villein_rpc::{Client, RpcError, Text};

use super::{print_line, rotation};
use crate::args::KeysArgs;
use crate::output;

/// One of the four actions, with its messages.
struct Action {
    begins: &'static str,
    succeeds: &'static str,
    fails: &'static str,
    ask: Ask,
}

type Ask = fn(&mut Client, &KeysArgs) -> Result<KeyAnswer, RpcError>;

pub(crate) fn run(args: &KeysArgs, out: &mut impl Write) -> Outcome {
    let has_step =
        args.list || [&args.install, &args.primary, &args.remove].iter().any(|key| !key.is_empty());
    if args.rotate && !has_step {
        return rotation::run(&mut connect(&args.rpc)?, args.ignore_failed, out);
    }
    if args.rotate || args.ignore_failed {
        let mistake = "-rotate cannot be combined with -install, -use, -remove or -list, and \
                       -ignore-failed requires -rotate";
        return Err(Failure::Misuse(Some(mistake)));
    }
    let action = action(args)?;
    let mut client = connect_as_serf(&args.rpc)?;
    writeln!(out, "==> {}", action.begins)?;
    let (error, report) = match (action.ask)(&mut client, args) {
        Ok(KeyAnswer { error, report }) => (error.map(Text::into_bytes), report),
        Err(error) => (Some(error_text(&error)), KeyReport::default()),
    };
    if let Some(error) = error {
        let failed = |(node, message): (&Text, &Text)| [b"failed:", &node[..], &message[..]].join(&b'|');
        let rows: Vec<Vec<u8>> = report.messages.iter().map(failed).collect();
        if !rows.is_empty() {
            print_line(out, &[&output::table(&rows)])?;
        }
        return Err(Failure::Message([b"\n", action.fails.as_bytes(), b": ", &error[..]].concat()));
    }
    writeln!(out, "==> {}", action.succeeds)?;
    if args.list {
        let count = |(key, count): (&Text, &u64)| {
            [&key[..], format!("|[{count}/{}]", report.num_nodes).as_bytes()].concat()
        };
        let rows: Vec<Vec<u8>> = report.keys.iter().flatten().map(count).collect();
        print_line(out, &[b"\n", &output::table(&rows)])?;
    }
    Ok(())
}

/// Removes white space around a key, which agents of other versions refuse.
fn text(key: &Secret) -> &[u8] {
    str::from_utf8(key.reveal()).map_or(key.reveal(), |key| character::trimmed(key).as_bytes())
}

/// Finds the action. Exactly one must be named.
fn action(args: &KeysArgs) -> Result<Action, Failure> {
    let named = [args.list, !args.install.is_empty(), !args.primary.is_empty(), !args.remove.is_empty()];
    match named {
        [false, false, false, false] => Err(Failure::Misuse(None)),
        [true, false, false, false] => Ok(Action {
            begins: "Asking all members for installed keys...",
            succeeds: "Keys gathered, listing cluster keys...",
            fails: "Failed to gather member keys",
            ask: |client, _| client.list_keys(),
        }),
        [false, true, false, false] => Ok(Action {
            begins: "Installing key on all members...",
            succeeds: "Successfully installed key!",
            fails: "Error installing key",
            ask: |client, args| client.install_key(text(&args.install)),
        }),
        [false, false, true, false] => Ok(Action {
            begins: "Changing primary key on all members...",
            succeeds: "Successfully changed primary key!",
            fails: "Error changing primary key",
            ask: |client, args| client.use_key(text(&args.primary)),
        }),
        [false, false, false, true] => Ok(Action {
            begins: "Removing key on all members...",
            succeeds: "Successfully removed key!",
            fails: "Error removing key",
            ask: |client, args| client.remove_key(text(&args.remove)),
        }),
        _ => Err(Failure::Message(b"Only one of -install, -use, -remove, or -list allowed".to_vec())),
    }
}
