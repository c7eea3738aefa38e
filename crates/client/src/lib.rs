//! An implementation detail of Villein: what the commands, the guard and Compose share as clients of an agent.

pub mod catalog;
mod connect;
pub mod drain;
mod failure;
pub mod margin;

pub use self::connect::{
    AGENT_TOO_OLD, AgentAddress, OwnerCheck, connect, connect_as_serf, connect_for_keys, connect_quietly,
    connect_quietly_with, connect_without_secrets, is_current, is_default_agent_down,
};
pub use self::failure::{Failure, Outcome, error_text, failed, warn};
