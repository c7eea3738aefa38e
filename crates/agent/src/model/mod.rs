//! Plain values that several layers share: tags, drains, services, problems, and messages between agents.
//!
//! Nothing here knows the configuration or emits an action.

pub(crate) mod account;
pub mod alerts;
pub(crate) mod contact;
pub mod domain;
pub mod drain;
pub(crate) mod elections;
pub mod encryption;
pub(crate) mod exposure;
pub(crate) mod expulsion;
pub(crate) mod filter;
pub mod floating;
pub mod host;
pub(crate) mod https;
pub(crate) mod job_check;
pub mod join_token;
pub mod kv;
pub mod leaders;
pub mod marker;
pub(crate) mod moment;
pub(crate) mod mysql;
pub mod network;
pub mod out_of_service;
pub(crate) mod outages;
pub mod peer;
pub(crate) mod presence;
pub mod problem;
pub(crate) mod records;
pub mod remedy;
pub mod service;
pub(crate) mod shutdown;
pub(crate) mod site_result;
pub mod ssh;
pub mod status_items;
pub(crate) mod tags;
pub mod traefik;
pub(crate) mod voters;
