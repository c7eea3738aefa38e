//! Released functions that take the frozen form of the settings.

use crate::net::bind_plan::{self, BindPlan};
use crate::net::interface::Interface;
use villein_agent::config::File;
use villein_core::text::Text;

impl BindPlan {
    /// Reads the addresses from the settings; names are looked up. An address chosen here is reported to `say`. `Err`
    /// is the message for the operator.
    pub fn of(
        file: &File,
        interface: Option<Interface>,
        mdns_interface: Option<Interface>,
        say: impl FnOnce(&str),
    ) -> Result<BindPlan, String> {
        BindPlan::new(&file.into(), interface, mdns_interface, say)
    }
}

/// Whether an agent with this name has no other agent to contact: the settings name none to join, and its snapshot,
/// with the content `known`, lists none.
pub fn is_without_members(file: &File, name: &Text, known: &[u8]) -> bool {
    bind_plan::is_without_members(&file.into(), name, known)
}

/// Reasons why an agent with these settings cannot start on this machine, each with the key of its setting.
pub fn hindrances(file: &File) -> Vec<(&'static str, String)> {
    bind_plan::hindrances(&file.into())
}
