//! Flags of `render`.

use clap::Args;
use std::path::PathBuf;
use villein_core::text::Text;

use super::{Kinds, RpcArgs};
use crate::help;

/// Flags and arguments of `render`.
#[derive(Args, Debug)]
#[command(after_help = help::RENDER_NOTES)]
pub struct RenderArgs {
    /// Use a built-in format instead of a template: hosts, prometheus, ansible or json
    #[arg(long, text = "NAME", default_value = "")]
    pub format: Text,
    /// Only instances of this service, with the service's port and tags. May be repeated
    #[arg(long = "service", text = "NAME")]
    pub(crate) services: Vec<Text>,
    /// Port of the scrape targets, for -format=prometheus
    #[arg(long, number = "NUMBER")]
    pub port: Option<i64>,
    /// Domain to append to host names, for -format=hosts
    #[arg(long, text = "DOMAIN")]
    pub domain: Option<Text>,
    /// Only members whose whole name matches REGEX
    #[arg(long, text = "REGEX", default_value = "")]
    pub name: Text,
    /// Only members whose status matches REGEX; 'any' selects all [default: alive; prometheus also includes failed members, and hosts failed and rebooting ones]
    #[arg(long, text = "REGEX", default_value = "")]
    pub status: Text,
    /// Only members whose tag KEY matches REGEX. May be repeated; all must match
    #[arg(long = "tag", text = "KEY=REGEX")]
    pub tags: Vec<Text>,
    /// Write to this file instead of standard output. An up-to-date file is left untouched
    #[arg(long, path = "PATH")]
    pub out: Option<PathBuf>,
    /// Validate the new file with this command before installing it; {} is replaced by its path
    #[arg(long, text = "COMMAND")]
    pub check: Option<Text>,
    /// Run this command after replacing the file. If it fails, the old file is restored
    #[arg(long, text = "COMMAND")]
    pub reload: Option<Text>,
    /// Fail if fewer members than this match [default: 1]
    #[arg(long, number = "NUMBER", default_value = "1")]
    pub at_least: i64,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(hide = true, path = "TEMPLATE")]
    pub(crate) templates: Vec<PathBuf>,
}
