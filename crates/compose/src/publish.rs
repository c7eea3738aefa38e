//! `compose publish`: writes an override file that publishes the routed ports on the cluster's address.
//!
//! Invariant: it replaces a file only if that is exactly what it could have written.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::Path;

use serde_json::json;
use villein_agent::features::instances::docker::preview::Preview;
use villein_client::{Failure, Outcome, warn};
use villein_host::fs::path::{Entry, open_input};
use villein_model::network::is_public;
use villein_rpc::system::os_words;

use super::agent::Agent;
use super::definition::Definition;
use super::files::{Files, OVERRIDE, OVERRIDES, SEPARATE, Source};
use super::project::Project;
use super::{NO_DOCKER, docker, failure, report};
use crate::Options;

/// Later releases must recognise it.
const HEADER: &str = "# Written by 'villein compose publish' for this host. Do not edit or commit it.\n";

/// The entries of `ports`, by service.
type Ports = BTreeMap<String, Vec<String>>;

/// Publishes the ports of the project on the address of the cluster.
pub fn run(args: &Options, out: &mut impl Write) -> Outcome {
    let project = Project::open(args)?;
    let Agent { address, has_docker, .. } = Agent::connect(args)?;
    if is_public(address) && !args.force {
        return Err(failure(format!(
            "The cluster's address {address} is public, and published ports bypass the host's firewall. Nothing was written.\n\
             Bind the agent to a private network, or pass -force if an external firewall protects this host."
        )));
    }
    let files = project.files()?;
    let file = choose_file(&files);
    let path = project.dir.join(file);
    let before = read(&path).ok_or_else(|| {
        failure(format!("{file} was not written by this command, or was edited: rename it."))
    })?;
    let ports = missing_ports(&project, &before, address, out)?;
    if ports != before {
        replace(&project, &path, &before, &ports)?;
    }
    if !has_docker {
        warn(NO_DOCKER);
    }
    let Definition { name, services, .. } = project.definition()?;
    if let Some(flags) =
        docker::containers(&name).unwrap_or_default().iter().find_map(|one| files.lacking_for(one))
    {
        warn(&format!(
            "Warning: the project was started with other files. To publish their ports, pass {flags}."
        ));
    }
    let has = |name, mapping| {
        services.get(name).is_some_and(|service| service.ports.iter().any(|port| port.is(mapping)))
    };
    if !ports.iter().all(|(name, all)| all.iter().all(|mapping| has(name, mapping))) {
        return Err(failure(format!(
            "Wrote {file}, but Compose does not read it yet. {}",
            how_to_add(files, file)
        )));
    }
    match (ports == before, ports.is_empty()) {
        (true, true) => writeln!(out, "There is no port to publish.")?,
        (true, false) => writeln!(out, "{file} is up to date.")?,
        (false, _) if files.compose.source == Source::Flags => {
            writeln!(out, "Wrote {file}. To apply it, run 'docker compose up -d' with the same options.")?;
        }
        (false, _) => writeln!(out, "Wrote {file}. To apply it, run 'docker compose up -d'.")?,
    }
    Ok(())
}

fn choose_file(Files { dir, compose, .. }: &Files) -> &'static str {
    let is_foreign =
        |name: &&str| read(&dir.join(name)).is_none() || *name != OVERRIDE && dir.join(name).exists();
    let is_read = compose.source == Source::Default || compose.names.iter().any(|name| name == OVERRIDE);
    if is_read && !OVERRIDES.iter().any(is_foreign) && !dir.join(SEPARATE).exists() {
        OVERRIDE
    } else {
        SEPARATE
    }
}

fn how_to_add(Files { mut compose, env, separator, .. }: Files, file: &str) -> String {
    compose.names.push(file.to_owned());
    if compose.source == Source::Flags {
        return format!(
            "From now on, give 'docker compose' and 'villein compose' these files, beside your other options:\n  {}",
            compose.flags("-f")
        );
    }
    let place = match env.names.last() {
        Some(file) if std::env::var_os("COMPOSE_FILE").is_none() => file,
        _ => "the environment",
    };
    format!("Set this in {place}:\n  COMPOSE_FILE={}", compose.names.join(&separator))
}

/// A plain `docker compose` may read the same file, and lack some of these services.
fn replace(project: &Project<'_>, path: &Path, before: &Ports, after: &Ports) -> Outcome {
    let write = |ports| {
        write(path, ports)
            .map_err(|error| failure(format!("Cannot write {}: {}", path.display(), os_words(&error))))
    };
    let has_loaded = project.loads_without_options();
    write(after)?;
    if !has_loaded || project.loads_without_options() {
        return Ok(());
    }
    write(before)?;
    Err(failure(format!(
        "Nothing was written, because 'docker compose' without options reads {} too, and lacks some of these services. \
         Name all your files in COMPOSE_FILE in .env.",
        path.display()
    )))
}

/// The ports that the user's own files lack. Reports on each labelled service.
fn missing_ports(
    project: &Project<'_>,
    before: &Ports,
    address: std::net::IpAddr,
    out: &mut impl Write,
) -> Result<Ports, Failure> {
    let (mut definition, mut ports, mut has_labels) = (project.definition()?, Ports::new(), false);
    for (name, service) in &mut definition.services {
        service
            .ports
            .retain(|port| !before.get(name).is_some_and(|ours| ours.iter().any(|mapping| port.is(mapping))));
    }
    for name in definition.services.keys() {
        let Preview { missing, services, obstacle, lints, .. } =
            definition.preview(name, &docker::image(&definition.image_of(name)), address);
        let what = match (obstacle, services.join(", ")) {
            (Some(why), _) => format!("cannot be announced: {why}"),
            (None, services) if services.is_empty() => continue,
            (None, services) if missing.is_empty() => format!("already reachable as {services}"),
            (None, services) => format!("publishes {} as {services}", missing.join(", ")),
        };
        has_labels = true;
        [what].into_iter().chain(lints).try_for_each(|line| report(out, name, line))?;
        ports.extend((!missing.is_empty()).then(|| (name.clone(), missing)));
    }
    if !has_labels {
        warn("No service has the label traefik.enable=true or villein.service.");
    }
    Ok(ports)
}

/// JSON's strings and lists are valid YAML.
fn render(ports: &Ports) -> String {
    let lines: Vec<_> =
        ports.iter().map(|(name, all)| format!("\n  {}:\n    ports: {}", json!(name), json!(all))).collect();
    format!("{HEADER}services:{}\n", if lines.is_empty() { " {}".to_owned() } else { lines.concat() })
}

fn parse(text: &str) -> Option<Ports> {
    let lines: Vec<&str> = text.lines().skip(2).collect();
    let service = |[name, ports]: &[&str; 2]| {
        serde_json::from_str(name.strip_suffix(':')?)
            .ok()
            .zip(serde_json::from_str(ports.split_once(':')?.1).ok())
    };
    lines.as_chunks().0.iter().map(service).collect::<Option<Ports>>().filter(|ports| render(ports) == text)
}

/// The ports in a file of ours, or none if there is no file. `None` means that the file is the user's.
fn read(path: &Path) -> Option<Ports> {
    match path.symlink_metadata() {
        Ok(found) if found.is_file() => parse(&io::read_to_string(open_input(path).ok()?).ok()?),
        other => other.is_err().then(Ports::new),
    }
}

fn write(path: &Path, ports: &Ports) -> io::Result<()> {
    let target = Entry::named(path)?;
    let draft = target.sibling("", &format!(".{}.tmp", std::process::id()));
    let mut file = draft.create_new(0o666)?;
    let written = file
        .write_all(render(ports).as_bytes())
        .and_then(|()| file.sync_all())
        .and_then(|()| draft.rename(&target));
    written.inspect_err(|_| drop(draft.remove()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn own_file_is_recognised_until_a_line_is_added(
            ports in btree_map("[a-c.:\"\n]{1,4}", vec("[0-9.:\\[\\]]{1,9}", 1..3), 0..4),
            added in "[ #a-z:]{0,9}\n",
        ) {
            let text = render(&ports);
            prop_assert_eq!(parse(&text), Some(ports));
            prop_assert_eq!(parse(&format!("{added}{text}")).or(parse(&(text + &added))), None);
        }
    }
}
