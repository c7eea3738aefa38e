//! The lists of a status, and the facts that their items carry as text.
//!
//! Commands read those facts from agents of every release, so their form is part of the protocol. Invariant: each form is written
//! and read only here.

use super::drain::DrainReason;
use std::fmt;
use villein_core::text::Text;
use villein_rpc::response::{StatusItem, StatusList};

/// Titles that identify lists, in a status and in the reports of other agents. Programs match them.
pub mod title {
    /// Drained hosts and services, and hosts that are expected back.
    pub const OUT_OF_SERVICE: &str = "Out of service";
    /// Changes of members and moves of duties during the last day.
    pub const CHANGES: &str = "Changes";
    pub const CHECKS: &str = "Checks";
    /// Facts that are no problem.
    pub const NOTES: &str = "Notes";
    /// Services with their health.
    pub const SERVICES: &str = "Services";
    pub const SERVICE_CHECKS: &str = "Service checks";
    pub const FILES: &str = "Files";
    pub const DUTIES: &str = "Duties";
    /// The sites that answer.
    pub const SITES: &str = "Sites";
    pub const JOBS: &str = "Jobs";
    pub(crate) const JOB_CHECKS: &str = "Job checks";
}

pub fn item(name: impl Into<Text>, text: impl Into<Text>) -> StatusItem {
    StatusItem { name: name.into(), text: text.into(), at: 0 }
}

/// An item of [`title::OUT_OF_SERVICE`]: `[service NAME ]STATE[ (reason: TEXT)]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutOfServiceLine<'a> {
    /// The drained service or instance; `None` if the item is about its whole host.
    pub service: Option<&'a str>,
    /// Such as `drained 5 s ago`.
    pub state: &'a str,
    /// The operator's reason for the drain.
    pub reason: Option<&'a str>,
}

impl<'a> OutOfServiceLine<'a> {
    const SERVICE: &'static str = "service ";

    /// Takes any text. What it does not recognise is the state.
    pub fn parse(text: &'a str) -> OutOfServiceLine<'a> {
        // The reason goes first, because an operator may have written anything there.
        let (drain, reason) = DrainReason::split(text);
        match drain.strip_prefix(Self::SERVICE).and_then(|rest| rest.split_once(' ')) {
            Some((service, state)) => OutOfServiceLine { service: Some(service), state, reason },
            None => OutOfServiceLine { service: None, state: drain, reason },
        }
    }

    /// The items of this list that concern a host.
    pub fn all_of(host: &[u8], lists: &'a [StatusList]) -> Vec<OutOfServiceLine<'a>> {
        let items =
            lists.iter().filter(|list| list.title == title::OUT_OF_SERVICE).flat_map(|list| &list.items);
        let texts =
            items.filter(|item| *item.name == *host).filter_map(|item| str::from_utf8(&item.text).ok());
        texts.map(OutOfServiceLine::parse).collect()
    }
}

impl fmt::Display for OutOfServiceLine<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(service) = self.service {
            write!(f, "{}{service} ", Self::SERVICE)?;
        }
        f.write_str(&DrainReason::join(self.state, self.reason))
    }
}

/// An item of [`title::SERVICES`] in the status of one member: `STATE[; CHECK]`. The web UI reads it too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InstanceLine<'a> {
    /// Such as `port 80, healthy`. It has no semicolon.
    pub state: &'a str,
    /// The last result of the instance's check, such as `its check passes`; `None` if its host has reported none.
    pub check: Option<&'a str>,
}

impl<'a> InstanceLine<'a> {
    const SEPARATOR: &'static str = "; ";

    /// Takes any text.
    pub fn parse(text: &'a str) -> InstanceLine<'a> {
        match text.split_once(Self::SEPARATOR) {
            Some((state, check)) => InstanceLine { state, check: Some(check) },
            None => InstanceLine { state: text, check: None },
        }
    }
}

impl fmt::Display for InstanceLine<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.check {
            Some(check) => write!(f, "{}{}{check}", self.state, Self::SEPARATOR),
            None => f.write_str(self.state),
        }
    }
}

/// An item of [`title::SERVICES`] in the cluster's status: `2/3 healthy`.
pub fn service_item(name: &str, healthy: usize, total: usize) -> StatusItem {
    item(name, format!("{healthy}/{total} healthy"))
}

/// The healthy instances and all instances of such an item.
pub fn service_counts(item: &StatusItem) -> Option<(u32, u32)> {
    let (healthy, total) = str::from_utf8(&item.text).ok()?.strip_suffix(" healthy")?.split_once('/')?;
    Some((healthy.parse().ok()?, total.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn out_of_service_lines_have_their_released_form() {
        for (text, service, state, reason) in [
            ("drained 5 s ago; check disk fails", None, "drained 5 s ago; check disk fails", None),
            ("drained (reason: service db (reason: x))", None, "drained", Some("service db (reason: x)")),
            ("service web:a drained 1 s ago (reason: a; b)", Some("web:a"), "drained 1 s ago", Some("a; b")),
        ] {
            let line = OutOfServiceLine { service, state, reason };
            assert_eq!(line.to_string(), text);
            assert_eq!(OutOfServiceLine::parse(text), line);
        }
    }

    #[test]
    fn instance_line_keeps_the_semicolons_of_its_check() {
        let text = "port 80, unhealthy; its check fails: a; b";
        let line = InstanceLine { state: "port 80, unhealthy", check: Some("its check fails: a; b") };
        assert_eq!(line.to_string(), text);
        assert_eq!(InstanceLine::parse(text), line);
    }

    #[test]
    fn service_counts_round_trip() {
        let item = service_item("web", 2, 3);
        assert_eq!(item.text, "2/3 healthy");
        assert_eq!(service_counts(&item), Some((2, 3)));
    }

    proptest! {
        #[test]
        fn parsing_loses_no_text(text in r"(service |drained| \(reason: |\)|; | |.){0,12}") {
            prop_assert_eq!(&OutOfServiceLine::parse(&text).to_string(), &text);
            prop_assert_eq!(&InstanceLine::parse(&text).to_string(), &text);
        }
    }
}
