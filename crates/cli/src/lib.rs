//! An implementation detail of Villein: the `villein` binary, with the agent and the commands that talk to a running one.
//!
//! [`run`] takes a command line and returns an exit status. `args` defines every flag once, for clap. `goflags` and
//! `govalue` make clap accept Go's flag syntax, which scripts written for Serf use. `help` formats the help, and
//! `dispatch` selects the command. `mistyped`, `extra_args` and `member_filter` detect likely typing errors, and `habits`
//! knows the spellings of other tools. `commands` has one file for each command except `agent`.
//! `villein-rpc` implements the wire format.
//!
//! Invariant of all commands: their output and exit status are those of the reference program (cli.md), except where
//! cli.md 7 or serf-compatibility.md names a compatible improvement.
//!
//! ```
//! assert_eq!(villein_cli::run(&["villein".into(), "version".into()]), 0);
//! ```

// Only for their features; see the manifest.
use {num_traits as _, regex_syntax as _, scopeguard as _};

mod agent;
pub mod args;
mod commands;
mod completion;
mod dispatch;
mod extra_args;
pub mod flags;
mod goflags;
mod govalue;
mod habits;
mod help;
mod interrupt;
mod member_filter;
mod misplaced_token;
mod mistyped;
mod output;
mod overview;
mod persona;
mod prompt;
mod replica;
mod terminal;
mod wrap;

pub use dispatch::run;
