//! Explains a site for `why`: its present results, its problems, and its failures and recoveries of the last day.

use serde_json::{Value, json};
use villein_agent::ops::status::problems_json;
use villein_agent::ops::why::{site_failures, site_problems};
use villein_model::problem::listed;
use villein_model::text::escape;
use villein_rpc::response::{Account, SiteStatus, StatusFault, Trace};
use villein_rpc::{Client, RpcError, Text};

use super::{sections, trace_json};
use crate::commands::status::sites::describe;
use crate::terminal::Terminal;

/// What the hosts with its check know of one site.
pub(super) struct Explanation {
    name: Text,
    /// `None` if no host has a result now.
    results: Option<SiteStatus>,
    services: Vec<Text>,
    problems: Vec<StatusFault>,
    changes: Vec<Trace>,
}

impl Explanation {
    /// Completes the agent's reply to `why`. `None` if the name is not that of a site.
    pub(super) fn fetch(client: &mut Client, account: &Account) -> Result<Option<Explanation>, RpcError> {
        if !account.is_site {
            return Ok(None);
        }

        let cluster = client.status(Text::default())?;
        let results = cluster.sites.iter().find(|site| site.name.eq_ignore_ascii_case(&account.node));
        Ok(Some(Explanation {
            name: account.node.clone(),
            results: results.cloned(),
            services: account.site_services.clone(),
            problems: results.map_or_default(|site| site_problems(site, &cluster.faults)),
            changes: account.site_changes.clone(),
        }))
    }

    pub(super) fn text(&self, terminal: Option<Terminal>) -> String {
        let state = self.results.as_ref().map_or_else(|| "has no result now".to_owned(), describe);
        let mut summary = format!("{} is a site; it {state}.", self.name);
        if !self.services.is_empty() {
            let names: Vec<String> = self.services.iter().map(ToString::to_string).collect();
            let services = listed(&self.services);
            summary = format!("{summary} It is served by {services}: see 'villein why {}'.", names.join(" "));
        }

        let mut parts = vec![escape::line(summary.as_bytes()).into_owned() + "\n"];
        if !self.problems.is_empty() {
            parts.push(sections::problems(&self.problems, terminal));
        }
        parts.push(if self.changes.is_empty() {
            "No host has recorded a failure of it in the last day.\n".to_owned()
        } else {
            sections::changes(&self.changes)
        });
        parts.join("\n")
    }

    /// It has the keys of the answer about a member.
    pub(super) fn json(&self) -> Value {
        json!({
            "node": self.name.to_string(),
            "status": "site",
            "failures": site_failures(&self.changes),
            "history": self.changes.iter().map(trace_json).collect::<Value>(),
            "services": self.services.iter().map(ToString::to_string).collect::<Value>(),
            "problems": problems_json(&self.problems),
        })
    }
}
