//! An implementation detail of Villein: the plain values that its parts share, such as tags, drains, services, problems,
//! and the messages between agents.
//!
//! [`io`] and [`text`] lie below these values, and [`render`] turns them into generated files. Nothing here knows the
//! configuration or emits an action.

#![expect(missing_docs, reason = "only sibling crates use it, and many names need no comment")]

pub mod account;
pub mod alerts;
pub mod contact;
pub mod domain;
pub mod drain;
pub mod elections;
pub mod encryption;
pub mod exposure;
pub mod expulsion;
pub mod filter;
pub mod floating;
pub mod host;
pub mod https;
pub mod io;
pub mod jobs;
pub mod join_token;
pub mod kv;
pub mod leaders;
pub mod limits;
pub mod marker;
pub mod moment;
pub mod monitor;
pub mod mysql;
pub mod network;
pub mod out_of_service;
pub mod outages;
pub mod peer;
pub mod presence;
pub mod problem;
pub mod records;
pub mod remedy;
pub mod render;
pub mod report_codec;
pub mod report_details;
pub mod service;
pub mod shutdown;
pub mod site_change;
pub mod ssh;
pub mod status_items;
pub mod tags;
pub mod text;
pub mod traefik;
pub mod voters;
