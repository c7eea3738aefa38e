//! Flag types. Each is one attribute that also names the value for the help: `#[arg(long, time = "DURATION")]`.

use crate::govalue::{boolean, duration, integer, text};
use clap::{Arg, ArgAction};
use villein_core::text::{Secret, Text};

pub(super) trait Kinds: Into<Arg> {
    /// A boolean with its default. It takes a value only after `=`.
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

    /// Positional arguments, as the usage line shows them.
    fn words(self, usage: &'static str) -> Arg {
        self.text(usage).hide(true)
    }
}

impl Kinds for Arg {}
