//! The rules about mirrored directories. Those about their keys lapse once the store may have lost writes.

use super::rest::present;
use super::{Oracle, Rule, Verdict};
use crate::agents::plan::{MIRRORED, Payload, name};
use crate::agents::site::mirror::{FOREIGN_FILE, LISTING, path};
use crate::agents::site::{SiteHost, SiteWorld};
use crate::network::HostId;
use std::collections::BTreeMap;

/// The value in each mirrored file that a program has loaded, by its host, the run of the agent there, and its key.
pub(super) type LoadedFiles = BTreeMap<(HostId, u64, u8), String>;

impl Oracle {
    pub(super) fn mirrors(&mut self, world: &mut SiteWorld<'_>) -> Verdict {
        if world.env.plan.features.mirror.is_none() {
            return Ok(());
        }
        world.follow_mirrored();

        let before = std::mem::take(&mut self.mirrored);
        for host in world.hosts.iter().filter(|host| host.role.is_proxy && host.has_power) {
            let missing = host.missing_from(LISTING);
            self.require(Rule::ListedFilesExist, missing.is_none(), || {
                format!("{LISTING} on {} lists {missing:?}, which does not exist", name(host.id))
            })?;
            self.require(Rule::MirrorsKeepFiles, host.file(FOREIGN_FILE.0) == FOREIGN_FILE.1, || {
                format!("{} on {} has been changed", FOREIGN_FILE.0, name(host.id))
            })?;
            for slot in 0..MIRRORED {
                self.mirrored_file(world, host, slot, &before)?;
            }
        }
        Ok(())
    }

    fn mirrored_file(
        &mut self,
        world: &SiteWorld<'_>,
        host: &SiteHost,
        slot: u8,
        before: &LoadedFiles,
    ) -> Verdict {
        let (truth, place, path) = (&world.env.truth.mirrored, (host.id, host.run.number, slot), path(slot));
        let Some(value) = host.files.get(&path).map(ToString::to_string) else {
            let Some(lost) = before.get(&place).filter(|_| world.env.uses_keys) else { return Ok(()) };
            return self.require(Rule::MirrorsKeepFiles, truth.may_be_gone(slot, lost), || {
                format!(
                    "{path} on {} was removed with {lost:?}, but its key exists or the prefix is empty",
                    name(host.id)
                )
            });
        };

        let is_sound = truth.has_had(slot, &value) && !Payload::FailsCheck.is_in(&value);
        self.require(Rule::MirrorsKeepFiles, is_sound, || {
            format!("{path} on {} has {value:?}", name(host.id))
        })?;

        // A new file is rightly removed if its reload fails.
        let (directory, file) = path.rsplit_once('/').expect("it is in a directory");
        if !host.file(&format!("{directory}/.{file}.villein-old")).ends_with(" none\n") {
            self.mirrored.insert(place, value);
        }
        Ok(())
    }
}

/// A directory or its listing that differs from the values that were stored last.
pub(in crate::agents) fn outdated(world: &SiteWorld<'_>) -> Option<String> {
    let truth = &world.env.truth.mirrored;
    let wanted: Vec<(String, String)> =
        (0..MIRRORED).filter_map(|slot| Some((path(slot), truth.last(slot)?.to_owned()))).collect();

    present(world).filter(|host| host.role.is_proxy).find_map(|host| {
        let file = |slot| Some((path(slot), host.files.get(&path(slot))?.to_string()));
        let (found, listing): (Vec<_>, _) = ((0..MIRRORED).filter_map(file).collect(), host.file(LISTING));
        let is_wrong = found != wanted || listing.lines().ne(wanted.iter().map(|(path, _)| path.as_str()));
        is_wrong
            .then(|| format!("{} has {found:?} and lists {listing:?}, expected {wanted:?}", name(host.id)))
    })
}
