//! The procedures of the guides to hosts, maintenance and voters. Each begins and ends with all hosts in service.

use super::{HOSTS, MACHINES, Operator, Rule, Verdict};
use crate::agents::plan::Operation;
use crate::agents::site::machine::SNAPSHOT;
use crate::network::HostId;
use clap::ValueEnum;
use villein_core::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(in crate::agents) enum Procedure {
    /// Some hosts are drained at once, and rebooted
    RebootTogether,
    /// Each of some hosts is drained and shut down before the next, and then all boot
    ShutDownInTurn,
    /// Every host is drained and rebooted, one or two at a time
    RollingReboot,
    RebootWithoutDrain,
    RestartAgents,
    /// Every agent gets SIGHUP, with a changed setting
    Reload,
    Add,
    AddClone,
    Remove,
    RemoveDead,
    ShrinkToOne,
    /// A host gets an empty disk under its old name
    Rebuild,
    /// A machine at another address takes a host's name, with a copy of its disk or an empty one
    ChangeAddress,
    ReplaceAll,
    RenameInTurn,
    RenameAtOnce,
    /// One voter misses a write, and returns when all other hosts have new names
    RenameWithVoterBehind,
    PinVoters,
    ProvisionAgain,
    RestoreFromExport,
    RestoreFromImages,
    /// One voter misses a write, and returns when all other hosts are restored from images
    RestoreWithVoterBehind,
    /// The key is replaced while a stolen host keeps running
    Expel,
}

impl Procedure {
    pub(super) fn counter(self) -> String {
        format!("procedure {self:?}")
    }
}

impl Operator<'_> {
    pub(super) fn found_cluster(&mut self, count: usize) -> Verdict {
        let hosts: Vec<HostId> = (0..count).map(|_| self.install(None)).collect();
        self.boot(&hosts)?;
        self.pass(Duration::from_secs(5))?;
        self.set_voters("init", Vec::new())?;
        self.verify()
    }

    pub(super) fn perform(&mut self, procedure: Procedure) -> Verdict {
        let (all, some) = (self.shuffled(), 1 + self.rng.below(self.hosts.len()));
        match procedure {
            Procedure::RebootTogether => self.reboot(&all[..some])?,
            Procedure::ShutDownInTurn => self.shut_down_in_turn(&all[..some])?,
            Procedure::RollingReboot => all.chunks(some.min(2)).try_for_each(|hosts| self.reboot(hosts))?,
            Procedure::RebootWithoutDrain => {
                self.shut_down(&all[..some])?;
                self.stay_down()?;
                self.boot(&all[..some])?;
            }
            Procedure::RestartAgents => {
                all[..some].iter().for_each(|host| self.operate(*host, Operation::Restart(Duration::ZERO)));
                self.pass(Duration::from_secs(3))?;
            }
            Procedure::Reload => all.iter().for_each(|host| self.operate(*host, Operation::ChangeReload)),
            Procedure::Add => (all.len()..HOSTS.min(all.len() + 2)).try_for_each(|_| self.add(None))?,
            Procedure::AddClone => {
                (all.len()..HOSTS.min(all.len() + 1)).try_for_each(|_| self.add(Some(all[0])))?;
            }
            Procedure::Remove => all[1..].iter().take(2).try_for_each(|host| self.remove(*host))?,
            Procedure::ShrinkToOne => all[1..].iter().try_for_each(|host| self.remove(*host))?,
            Procedure::RemoveDead => self.remove_dead(all[0])?,
            Procedure::Rebuild => all.iter().take(some.min(3)).try_for_each(|host| self.rebuild(*host))?,
            Procedure::ChangeAddress => self.change_address(all[0])?,
            Procedure::ReplaceAll if self.next_machine as usize + 2 * HOSTS > MACHINES => {}
            Procedure::ReplaceAll => {
                all.iter().try_for_each(|host| self.add(None).and_then(|()| self.remove(*host)))?;
            }
            Procedure::RenameInTurn if all.len() > 1 => {
                all[..some].iter().try_for_each(|host| self.rename(*host))?;
            }
            Procedure::RenameInTurn | Procedure::RenameAtOnce => self.rename_at_once(&all)?,
            Procedure::RenameWithVoterBehind => self.rename_with_voter_behind(&all)?,
            Procedure::PinVoters => {
                let names = all[..(some - 1) | 1].iter().map(|host| self.name(*host).into()).collect();
                self.set_voters("set", names)?;
            }
            Procedure::ProvisionAgain => self.set_voters("init", Vec::new())?,
            Procedure::RestoreFromExport => self.restore_from_export(&all)?,
            Procedure::RestoreFromImages => self.restore_from_images(&all)?,
            Procedure::RestoreWithVoterBehind => self.restore_with_voter_behind(&all)?,
            Procedure::Expel if all.len() > 1 => self.expel(&all)?,
            Procedure::Expel => {}
        }
        self.verify()
    }

    /// Checks that all keys are there and the duty runs. From then on, the quorum has no excuse.
    fn verify(&mut self) -> Verdict {
        for host in self.hosts.clone() {
            let found = self.export(host)?;
            if let Some(lost) = self.keys.difference(&found).next() {
                return Err((Rule::KeysAreKept, format!("{} lacks {lost}", self.name(host))));
            }
        }
        self.wait(|this| {
            Ok((this.is_duty_offered() && this.leaders() == 0).then(|| "the duty does not run".to_owned()))
        })?;
        if self.leaders() == 0 {
            // Without a duty, nothing shows when the voters that have just booted end their abstention.
            self.pass(Duration::from_secs(6))?;
        }
        self.is_excused = false;
        self.write()
    }

    pub(super) fn shuffled(&mut self) -> Vec<HostId> {
        let mut hosts = self.hosts.clone();
        self.rng.shuffle(&mut hosts);
        hosts
    }

    fn boot(&mut self, hosts: &[HostId]) -> Verdict {
        for host in hosts {
            self.start(*host);
            let pause = self.rng.duration_below(Duration::from_millis(500));
            self.pass(pause)?;
        }
        self.await_members()
    }

    /// Long enough for a lease to end.
    fn stay_down(&mut self) -> Verdict {
        self.write()?;
        let time = Duration::from_secs(9) + self.rng.duration_below(Duration::from_secs(12));
        self.pass(time)
    }

    /// Returns the hosts that are drained. Unless `is_safe`, the operator passes `-force`, and goes ahead after a warning.
    fn drain_regardless(&mut self, hosts: &[HostId]) -> Verdict<Vec<HostId>> {
        let is_safe = self.rng.below(3) == 0;
        let drained = self.drain(hosts, is_safe)?;
        self.is_excused |= drained.iter().any(|(_, has_warned)| *has_warned);
        Ok(drained.into_iter().map(|(host, _)| host).collect())
    }

    /// Returns whether the host is drained. Before a step that cannot be undone, the operator heeds a warning.
    fn drain_if_safe(&mut self, host: HostId) -> Verdict<bool> {
        let is_safe = self.rng.below(2) == 0;
        let drained = self.drain(&[host], is_safe)?;
        if drained == [(host, true)] {
            self.undrain(&[host])?;
        }
        Ok(drained == [(host, false)])
    }

    fn reboot(&mut self, hosts: &[HostId]) -> Verdict {
        let drained = self.drain_regardless(hosts)?;
        self.shut_down(&drained)?;
        self.bring_back(&drained)
    }

    fn shut_down_in_turn(&mut self, hosts: &[HostId]) -> Verdict {
        let mut down = Vec::new();
        for host in hosts {
            let drained = self.drain_regardless(&[*host])?;
            self.shut_down(&drained)?;
            down.extend(drained);
            self.write()?;
        }
        self.bring_back(&down)
    }

    fn bring_back(&mut self, hosts: &[HostId]) -> Verdict {
        // Without a live member, there is nothing that a command could have warned of.
        self.is_excused |= hosts.len() == self.hosts.len();
        self.stay_down()?;
        self.boot(hosts)?;
        self.undrain(hosts)?;
        if self.is_excused { self.verify() } else { Ok(()) }
    }

    fn token(&mut self) -> Verdict<Option<u64>> {
        Ok(u64::from_str_radix(&self.voters()?.store.to_string(), 16).ok())
    }

    /// Adds a host with an empty disk, or with the image of another.
    fn add(&mut self, original: Option<HostId>) -> Verdict {
        let token = self.token()?;
        let host = self.install(token);
        if let Some(original) = original {
            self.take_down(host, Operation::Clone(original, Duration::ZERO));
        }
        self.boot_new(host)
    }

    /// A host counts as in service once it has joined and can use the store.
    fn boot_new(&mut self, host: HostId) -> Verdict {
        let was_drained = !self.drained.insert(host);
        self.boot(&[host])?;
        self.export(host)?;
        if was_drained {
            self.undrain(&[host])?;
        }
        self.drained.remove(&host);
        Ok(())
    }

    fn unpin(&mut self) -> Verdict {
        if self.voters()?.pinned.is_empty() { Ok(()) } else { self.set_voters("auto", Vec::new()) }
    }

    fn remove(&mut self, host: HostId) -> Verdict {
        self.unpin()?;
        if self.drain_if_safe(host)? {
            self.stop(host)?;
            self.forget(host)?;
        }
        self.write()
    }

    fn remove_dead(&mut self, host: HostId) -> Verdict {
        self.unpin()?;
        self.await_voters()?;
        let (all, name) = (self.voters()?, self.name(host).to_owned());
        if all.tolerates == 0 && all.voters.iter().any(|voter| voter.node == *name && voter.role != "learner")
        {
            return Ok(());
        }
        self.is_excused = true;
        self.take_down(host, Operation::PowerLoss(Duration::ZERO));
        self.pass(Duration::from_secs(15))?;
        self.forget(host)
    }

    pub(super) fn forget(&mut self, host: HostId) -> Verdict {
        let name = self.name(host).to_owned();
        self.hosts.retain(|other| *other != host);
        self.drained.remove(&host);
        self.hosts.clone().into_iter().for_each(|other| self.update_retry_join(other));
        self.force_leave(&name)
    }

    fn rebuild(&mut self, host: HostId) -> Verdict {
        if self.hosts.len() == 1 || !self.drain_if_safe(host)? {
            return Ok(());
        }
        self.provision_mut(host).token = self.token()?;
        self.stop(host)?;
        self.take_down(host, Operation::Wipe(Duration::ZERO));
        self.stay_down()?;
        self.boot_new(host)?;
        self.await_voters()
    }

    fn change_address(&mut self, old: HostId) -> Verdict {
        if self.hosts.len() == 1 || !self.drain_if_safe(old)? {
            return Ok(());
        }
        let token = self.token()?;
        self.stop(old)?;
        self.hosts.retain(|other| *other != old);
        self.drained.remove(&old);
        let new = self.install(token);
        self.provision_mut(new).name = self.name(old).to_owned();
        if self.rng.below(2) == 0 {
            self.take_down(new, Operation::Clone(old, Duration::ZERO));
            self.drained.insert(new);
        }
        self.hosts.clone().into_iter().for_each(|other| self.update_retry_join(other));
        self.boot_new(new)?;
        self.await_voters()
    }

    fn rename(&mut self, host: HostId) -> Verdict {
        self.unpin()?;
        if self.rng.below(2) == 0 && !self.drain_if_safe(host)? {
            return Ok(());
        }
        self.stop(host)?;
        let old = self.name(host).to_owned();
        self.provision_mut(host).name.push('x');
        self.boot_new(host)?;
        self.force_leave(&old)?;
        self.verify()
    }

    fn rename_at_once(&mut self, all: &[HostId]) -> Verdict {
        let old: Vec<String> = all.iter().map(|host| self.name(*host).to_owned()).collect();
        self.shut_down(all)?;
        for host in all {
            self.provision_mut(*host).name.push('x');
        }
        self.boot(all)?;
        self.await_advice_to_recover(all[0])?;
        self.recover(all[0])?;
        old.iter().try_for_each(|name| self.force_leave(name))?;
        self.await_voters()
    }

    fn restore_from_export(&mut self, all: &[HostId]) -> Verdict {
        let (backup, token) = (self.export(all[0])?, self.token()?);
        self.write()?;
        (self.is_excused, self.keys) = (true, backup.clone());
        // The host of `init` has a token only if all were provisioned with one.
        let has_tokens = self.rng.below(3);
        for (at, host) in all.iter().enumerate() {
            self.take_down(*host, Operation::Wipe(Duration::ZERO));
            self.provision_mut(*host).token = token.filter(|_| has_tokens > usize::from(at == 0));
        }
        self.boot(all)?;
        self.pass(Duration::from_secs(5))?;
        self.init_or_recover()?;
        self.await_voters()?;
        self.import(&backup)
    }

    fn restore_from_images(&mut self, all: &[HostId]) -> Verdict {
        let before_first_image = self.keys.clone();
        for host in all {
            self.operate(*host, Operation::Backup);
            self.write()?;
        }
        (self.is_excused, self.keys) = (true, before_first_image);
        for host in all {
            self.take_down(*host, Operation::Restore(Duration::ZERO));
            self.remove_voter_file(*host);
        }
        self.boot(all)?;
        self.pass(Duration::from_secs(5))?;
        self.init_or_recover()?;
        self.await_voters()
    }

    fn remove_voter_file(&mut self, host: HostId) {
        self.world.hosts[host.index()].files.remove(&format!("{SNAPSHOT}.voter"));
    }

    /// Switches a voter off, and writes a key without it. Returns `None` if the quorum needs every voter.
    fn leave_voter_behind(&mut self) -> Verdict<Option<HostId>> {
        self.await_voters()?;
        let listing = self.voters()?;
        if listing.tolerates < 1 {
            return Ok(None);
        }
        let name = &listing.voters[self.rng.below(listing.voters.len())].node;
        let Some(behind) = self.hosts.iter().copied().find(|host| *name == *self.name(*host)) else {
            return Ok(None);
        };

        self.is_excused = true;
        self.take_down(behind, Operation::PowerLoss(Duration::ZERO));
        let known = self.keys.len();
        self.wait(|this| {
            this.write()?;
            Ok((this.keys.len() == known).then(|| format!("no key can be written without {name}")))
        })?;
        Ok(Some(behind))
    }

    fn rename_with_voter_behind(&mut self, all: &[HostId]) -> Verdict {
        let Some(behind) = self.leave_voter_behind()? else { return self.rename_at_once(all) };
        let others: Vec<HostId> = all.iter().copied().filter(|host| *host != behind).collect();
        let old: Vec<String> = others.iter().map(|host| self.name(*host).to_owned()).collect();

        self.shut_down(&others)?;
        for host in &others {
            self.provision_mut(*host).name.push('x');
        }
        self.boot(all)?;

        self.await_advice_to_recover(all[0])?;
        self.recover_as_advised(all[0])?;
        // The voter has missed the shutdown, so it may take the old names for alive.
        for name in &old {
            self.await_failure(name)?;
            self.force_leave(name)?;
        }
        self.await_voters()
    }

    fn restore_with_voter_behind(&mut self, all: &[HostId]) -> Verdict {
        let Some(behind) = self.leave_voter_behind()? else { return self.restore_from_images(all) };
        for host in all.iter().filter(|host| **host != behind) {
            self.operate(*host, Operation::Backup);
            self.take_down(*host, Operation::Restore(Duration::ZERO));
            self.remove_voter_file(*host);
        }
        let keeps_identity = self.rng.below(3) > 0;
        if !keeps_identity {
            self.remove_voter_file(behind);
        }

        self.boot(all)?;
        self.pass(Duration::from_secs(5))?;
        if keeps_identity {
            self.recover_as_advised(all[0])?;
        } else {
            self.recover(all[0])?;
        }
        self.await_voters()
    }
}
