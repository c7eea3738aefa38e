//! The `villein` program: the agent, and the commands that talk to a running one.
//!
//! [`run`] takes a command line and returns an exit status. `args` defines every flag once, for clap. `goflags` and
//! `govalue` have clap read them in Go's syntax, which scripts for the reference program use. `help` describes them,
//! and `dispatch` chooses the command. `mistyped`, `stray` and `choosing` find words that were meant otherwise.
//! `commands` has one file for each command except `agent`. The wire format is that
//! of `villein-rpc`.
//!
//! Invariant of all commands: their output and exit status are those of the reference program (cli.md), except where
//! cli.md 7 names a compatible improvement.
//!
//! ```
//! assert_eq!(villein_cli::run(&["villein".into(), "version".into()]), 0);
//! ```

mod agent;
#[doc(hidden)]
pub mod args;
mod commands;
mod dispatch;
mod extra_args;
#[doc(hidden)]
pub mod flags;
mod goflags;
mod govalue;
mod help;
mod interrupt;
mod member_filter;
mod mistyped;
mod output;
mod terminal;

pub use dispatch::run;
