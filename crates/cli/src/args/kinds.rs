//! The kinds of flags. Each is one word in a flag's row, with the name of its value for the help: `#[arg(long, time = "DURATION")]`.

use crate::govalue::{boolean, duration, integer, text};
use clap::{Arg, ArgAction};
use villein_core::text::{Secret, Text};

pub(super) trait Kinds: Into<Arg> {
    /// A boolean with its default. It takes a value only behind `=`.
    fn switch(self, default: bool) -> Arg {
        let default = if default { "true" } else { "false" };
        self.into().require_equals(true).action(ArgAction::Set).default_value(default).value_parser(boolean())
    }

    fn text(self, name: &'static str) -> Arg {
        self.into().value_name(name).value_parser(text::<Text>())
    }

    fn secret(self, name: &'static str) -> Arg {
        self.into().value_name(name).value_parser(text::<Secret>())
    }

    fn number(self, name: &'static str) -> Arg {
        self.into().value_name(name).value_parser(integer())
    }

    /// A duration in nanoseconds.
    fn time(self, name: &'static str) -> Arg {
        self.into().value_name(name).value_parser(duration())
    }

    fn path(self, name: &'static str) -> Arg {
        self.into().value_name(name).value_parser(super::path())
    }

    /// The words behind the flags, as the line of usage shows them.
    fn words(self, usage: &'static str) -> Arg {
        self.text(usage).hide(true)
    }
}

impl Kinds for Arg {}
