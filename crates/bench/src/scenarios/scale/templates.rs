//! The failure of an unrelated host, for templates that read one service by its name, and for those with the key `service`.

use super::costs::{self, INTERVAL};
use super::{Run, put_ratio, row, together};
use crate::emulator::{Change, DATABASES};
use crate::figures::{Figures, Unit};
use crate::site::{Directories, Outcome, Site, wait_until};
use serde_json::json;
use std::convert::identity;
use std::fs;

const FILES: usize = 100;

/// Hosts that fail, one after the other.
const FAILURES: usize = 10;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Style {
    ByName,
    WithKey,
}

pub(super) fn measure(run: &Run<'_>, hosts: usize, figures: &mut Figures) -> Outcome {
    // One after the other, because the members of both would need too many descriptors.
    let mut costs = Vec::new();
    for style in [Style::ByName, Style::WithKey] {
        costs
            .extend(together(&[style], figures, |style, figures| failure_cost(run, hosts, *style, figures))?);
    }
    put_ratio(
        "templates: unrelated failure, services.NAME against the key service",
        costs[0],
        costs[1],
        figures,
    );
    Ok(())
}

fn failure_cost(run: &Run<'_>, hosts: usize, style: Style, figures: &mut Figures) -> Outcome<f64> {
    let site = &mut start(run, hosts, style)?;
    let idle = costs::idle_rate(site, figures)?;

    // No file reads `web`.
    let unrelated: Vec<usize> =
        (DATABASES..hosts).filter(|number| site.member(*number).is_web).take(FAILURES).collect();
    let total = costs::cost(site, "unrelated failures", idle, || {
        for member in &unrelated {
            site.change(Change::Failure, &[*member], INTERVAL);
            site.settle()?;
        }
        Ok(())
    })?;
    site.confirm(&unrelated)?;

    let each = total / unrelated.len() as f64;
    figures.put(row(site, "unrelated failure, CPU time"), Unit::Seconds, each);
    Ok(each)
}

fn start(run: &Run<'_>, hosts: usize, style: Style) -> Outcome<Site> {
    let label = if style == Style::ByName { "by-name" } else { "with-key" };
    let directories = Directories::new(run, &format!("templates-{label}-{hosts}"))?;

    let services = (0..100).filter(|number| number % 10 != 0).map(|number| format!("svc{number}"));
    let (mut files, mut paths) = (Vec::new(), Vec::new());
    for (number, service) in services.cycle().take(FILES).enumerate() {
        let path = directories.run.join(format!("file{number}"));
        let template = path.with_extension("j2");
        let mut file = json!({"path": path, "template": template});
        let list = if style == Style::ByName {
            format!("services.{service}")
        } else {
            file["service"] = service.into();
            "members".to_owned()
        };
        fs::write(
            &template,
            format!("{{% for host in {list} %}}\nserver {{{{ host.name }}}}\n{{% endfor %}}\n"),
        )?;
        files.push(file);
        paths.push(path);
    }

    let mut site = Site::start(run, directories, json!({"files": files}), identity)?;
    site.join(hosts, 0)?;
    let is_complete =
        |path| fs::read_to_string(path).is_ok_and(|text| text.matches("server").count() >= hosts / 100);
    wait_until("all files are written", || Ok(paths.iter().all(is_complete)))?;
    site.settle()?;
    Ok(site)
}
