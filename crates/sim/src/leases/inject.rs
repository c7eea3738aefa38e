//! Carries out the faults that strike hosts, and starts and ends their agents.

use super::duty::Site;
use super::faults::{Fault, FaultMix};
use super::planted::PlantedBug;
use super::rules::Verdict;
use super::scheduled::Scheduled;
use super::world::{Disk, Host, World};
use villein_config::guard::protocol::GuardOrder;
use villein_core::lease::{Input, Leases, Past, Terms, expect_stop_time};
use villein_core::time::{Duration, Instant};
use villein_guard::{self as guard, GuardInput};

impl World {
    pub(super) fn plan_faults(&mut self) {
        for episode in self.faults.episodes.clone() {
            let hosts = (0..self.hosts.len()).filter(|host| episode.hosts >> host & 1 == 1);
            match episode.fault {
                Fault::Pause => {
                    for host in hosts {
                        self.agenda.plan(episode.from, Scheduled::Pause(host));
                        self.agenda.plan(episode.until, Scheduled::Resume(host));
                    }
                }
                Fault::Kill | Fault::Unplug | Fault::LoseDisk => {
                    // One disk at a time; a majority without disks has forgotten its numbers.
                    let most = if episode.fault == Fault::LoseDisk { 1 } else { usize::MAX };
                    for host in hosts.take(most) {
                        let (has_power, loses_disk) =
                            (episode.fault == Fault::Kill, episode.fault == Fault::LoseDisk);
                        self.agenda.plan(episode.from, Scheduled::Kill { host, has_power, loses_disk });
                        self.agenda.plan(episode.until, Scheduled::Start(host));
                    }
                }
                Fault::LinkDown | Fault::Permanent => {
                    for host in hosts {
                        self.agenda.plan(episode.from, Scheduled::Kernel(host));
                        self.agenda.plan(episode.until, Scheduled::Kernel(host));
                    }
                }
                Fault::Relist => {
                    let list = if self.bug == Some(PlantedBug::AnyList) { 2 } else { 1 };
                    // An operator who does not wait for the old votes to end does not hurry either.
                    let most = self.time * if list == 1 { 1 } else { 10 };
                    for host in 0..self.hosts.len() {
                        let at = episode.from + self.rng.duration_below(most);
                        self.agenda.plan(at, Scheduled::Configure { host, list });
                    }
                    if list == 1 {
                        self.agenda.plan(episode.from + self.time, Scheduled::ChangeList);
                    }
                }
                Fault::Switch => {
                    let most = self.time * [1, 4, 10][self.rng.below(3)];
                    for host in 0..self.hosts.len() {
                        let at = episode.from + self.rng.duration_below(most);
                        self.agenda.plan(at, Scheduled::Configure { host, list: 2 });
                    }
                }
                Fault::Restart
                | Fault::Relapse
                | Fault::KillGuard
                | Fault::KillBoth
                | Fault::Drain
                | Fault::Flush
                | Fault::Reload
                | Fault::Move => {
                    self.agenda.plan(episode.from, Scheduled::Strike(episode.fault, episode.hosts));
                }
                _ => {}
            }
        }
    }

    /// Strikes the processes of these hosts, one bit for each.
    pub(super) fn strike(&mut self, fault: Fault, hosts: u32) -> Verdict {
        let is_rough = self.faults.mix == FaultMix::Rough;
        if !matches!(fault, Fault::Drain | Fault::Flush | Fault::Reload | Fault::Move) && !is_rough {
            // A chain of short absences is a long one, in which a host does not reach its voters.
            if self.now < self.spared_until {
                return Ok(());
            }
            self.spared_until = self.now + self.time;
        }
        for host in (0..self.hosts.len()).filter(|host| hosts >> host & 1 == 1) {
            if self.hosts[host].is_paused {
                continue;
            }
            let has_agent = self.hosts[host].leases.is_some();
            // The voters keep their majority if always the same one of them crashes.
            let may_crash = is_rough || host == 1 || host >= self.lists[0].len();
            match fault {
                Fault::Drain => self.send_to_guard(host, guard::Input::Told(143)),
                Fault::Flush => {
                    self.hosts[host].site.kernel.flush(self.rng.below(2) == 0);
                    self.notify_of_kernel(host);
                }
                Fault::Reload if has_agent => {
                    let mut settings = self.duty.spec.settings.clone();
                    settings.priority = self.rng.below(3) as i32;
                    settings.ends_in += self.rng.below(2) as u64 * self.time.as_nanos() as u64 / 100;
                    self.send_to_guard(host, GuardInput::Order(GuardOrder::Configure(settings.into())));
                }
                Fault::Move if has_agent && host == hosts.trailing_zeros() as usize => {
                    self.send_to_guard(host, GuardInput::Order(GuardOrder::Claim));
                }
                Fault::Restart if has_agent => self.leave(host)?,
                Fault::Relapse if has_agent => {
                    self.leave(host)?;
                    let has_power = self.rng.below(2) == 0;
                    if has_power {
                        self.start(host)?;
                    }
                    self.kill(host, has_power, false);
                }
                Fault::KillBoth if may_crash => {
                    self.kill(host, true, false);
                    self.end_guard(host)?;
                }
                Fault::KillGuard => self.end_guard(host)?,
                _ => {}
            }
            if has_agent {
                self.agenda.plan(self.now + self.rng.duration_below(self.time / 8), Scheduled::Start(host));
            }
        }
        Ok(())
    }

    /// Ends an agent in order, for a restart.
    fn leave(&mut self, host: usize) -> Verdict {
        self.give(host, Input::Extend)?;
        self.hosts[host].disk.memory =
            self.hosts[host].leases.take().and_then(Leases::memory).unwrap_or_default();
        self.kill(host, true, false);
        Ok(())
    }

    /// Gives a host another list, and restarts its agent.
    pub(super) fn configure(&mut self, host: usize, list: usize) -> Verdict {
        self.trace(|| format!("host{host} gets voter list {list}"));
        let has_agent = self.hosts[host].leases.is_some();
        if has_agent {
            self.leave(host)?;
        }
        self.hosts[host].list = list;
        if [Some(PlantedBug::ForgetGrants), Some(PlantedBug::AnyList)].contains(&self.bug) {
            self.hosts[host].disk.memory.clear();
        }
        if has_agent { self.start(host) } else { Ok(()) }
    }

    /// Lets a host go on, if it stood still.
    pub(super) fn thaw(&mut self, host: usize) {
        if std::mem::take(&mut self.hosts[host].is_paused) {
            self.hosts[host].site.thawed_until = self.now + self.duty.ending;
        }
    }

    pub(super) fn end_faults(&mut self) {
        for host in 0..self.hosts.len() {
            self.agenda.plan(self.now, Scheduled::Resume(host));
            self.agenda.plan(self.now, Scheduled::Start(host));
        }
    }

    /// Sets the new list once no agent votes by the old one and what was granted has run out.
    pub(super) fn change_list(&mut self) {
        let is_old = |host: &Host| {
            host.leases.as_ref().is_some_and(|leases| leases.known().is_some()) || host.is_paused
        };
        if self.hosts.iter().any(is_old) {
            return self.agenda.plan(self.now + self.time, Scheduled::ChangeList);
        }
        let safe = self.now + self.time * 13 / 10 + self.duty.ends_in * 3 / 2;
        for host in 0..self.hosts.len() {
            let at = safe + self.rng.duration_below(self.time);
            self.agenda.plan(at, Scheduled::Configure { host, list: 2 });
        }
    }

    pub(super) fn start(&mut self, host: usize) -> Verdict {
        if self.hosts[host].leases.is_some() {
            return Ok(());
        }
        let Host { name, list, life, disk, boot, drift, has_time, .. } = &mut self.hosts[host];
        *life += 1;
        let voters = self.lists[*list].clone();
        let terms = Terms::new(name.clone(), voters, self.time).expect("the lists are sound");
        let mut now = drift.local(self.now);
        if self.bug == Some(PlantedBug::VoteAtOnce) {
            now = Instant::from_nanos(now.as_nanos() - terms.grant(Duration::ZERO).as_nanos() as u64);
        }
        let seed = self.seed.key(&format!("{name} {life}"));
        let time_of_day = self.now.as_nanos() / 1000 + self.rng.below(50_000) as u64;
        let clock = if *has_time { time_of_day } else { 0 };
        let (life, boot, memory) = (*life, boot.to_le_bytes(), std::mem::take(&mut disk.memory));
        let Disk { bound, mut longest, .. } = *disk;
        // The wait of a blank voter would hide the other two bugs, which strike voters that have their files.
        if matches!(
            self.bug,
            Some(PlantedBug::TrustBlankDisk | PlantedBug::VoteAtOnce | PlantedBug::ForgetGrants)
        ) {
            longest = longest.max(terms.grant(Duration::ZERO));
        }
        let past = Past { bound, clock, longest, boot: &boot, memory: &memory };
        let mut leases = Leases::new(terms, seed, past, now);
        expect_stop_time(&mut leases, self.longest_ends_in());
        self.hosts[host].leases = Some(leases);
        self.trace(|| format!("host{host} starts with {bound}"));
        for goal in 0..self.goals.len() {
            let at = self.now + self.rng.duration_below(self.time);
            self.agenda.plan(at, Scheduled::Want { host, life, goal });
        }
        self.send_to_guard(host, guard::Input::Connected);
        self.start_guard(host);
        self.give(host, Input::Tick)
    }

    /// The longest stop time that the duty has in any configuration of this world.
    fn longest_ends_in(&self) -> Duration {
        let is_reloaded = self.faults.struck.contains(&Fault::Reload);
        self.duty.ends_in + if is_reloaded { self.time / 100 } else { Duration::ZERO }
    }

    /// Ends an agent. The guard of the duty lives on; other clients stop their work within a second, and in time.
    pub(super) fn kill(&mut self, host: usize, has_power: bool, loses_disk: bool) {
        self.trace(|| format!("host{host} stops"));
        let now = self.now;
        if loses_disk {
            self.hosts[host].disk = Disk::default();
            self.hosts[host].has_time = false;
            self.oracle.is_number_lost = true;
        }
        self.hosts[host].leases = None;
        self.hosts[host].life += 1;
        for receipt in
            std::mem::take(&mut self.hosts[host].works).into_values().filter_map(|work| work.receipt)
        {
            let end = if has_power { now + self.rng.duration_below(Duration::from_secs(1)) } else { now };
            self.oracle.stop(end, host, &receipt.name, receipt.number);
            if has_power && self.rng.below(2) == 0 {
                let at = end + self.rng.duration_below(Duration::from_secs(2));
                self.agenda.plan(at, Scheduled::Ended { host, receipt });
            }
        }
        // Messages for a process that stood still wait no more.
        self.thaw(host);
        for held in std::mem::take(&mut self.hosts[host].held) {
            self.agenda.plan(now, held);
        }
        let here = &mut self.hosts[host];
        if !has_power {
            (here.guard, here.site, here.boot) = (None, Site::default(), here.boot + 1);
        } else if let Some(guard) = &mut here.guard {
            guard.want = None;
            self.send_to_guard(host, guard::Input::Gone(String::new(), true));
        }
    }
}
