//! What a cluster may lose at most: a majority of its members for ever, or what a disk held since it was copied.
//!
//! Each is judged as everything else is, for nothing that was acknowledged has to go with it: the survivor is who
//! led and ran on until its disk had everything; and of an old copy nobody may begin as long as the others know.
//! **Never** strikes while members are changed.

use super::{MS, World, ending::Ending, faults::Act, violation};
use crate::cluster::{DATA_DIR, State};
use crate::disk::{Copy, DiskSim};
use crate::history::Dark;
use crate::journal::note;
use crate::time::now_ns;
use quorate::env::trace::{self, Probe};
use std::path::Path;

/// Between two looks whether the leader's disk has taken what others have acknowledged to it.
const LOOK_MS: u64 = 2;
/// More entries than a log can hold beyond what is applied, in calm weather.
const ENTRIES_AHEAD: u64 = 20;
const COPY_DOWN_MS: u64 = 30;
const BARRED_MS_MAX: u64 = 300;

/// The majority is gone; its disks are, too, once `survivor` has been running since then.
pub(super) struct Disaster {
    survivor: usize,
    running_since_ns: u64,
    dark: Vec<usize>,
    is_final: bool,
}

/// A member's disk as it was, and how far the member was.
pub(super) struct OldCopy {
    disk: Copy,
    at_ns: u64,
    applied: u64,
}

impl World {
    /// Who leads, if it has run without a break since it took the lead, and since when. It has committed something
    /// of its own, and with that all that earlier leaders had.
    fn unbroken_leader(&mut self) -> Option<(usize, u64)> {
        let leader = self.leader()?;
        let id = self.cluster.id_of(leader);
        let (led, reign) = self.probes.iter().rev().find_map(|(at, probe)| match probe {
            Probe::Leader { member, term } if *member == id => Some((*at, *term)),
            _ => None,
        })?;
        let committed = |probe: &Probe| matches!(probe, Probe::Committed { member, term, .. } if *member == id && *term == reign);
        self.probes.iter().rev().find(|(_, probe)| committed(probe))?;
        let since = self.cluster.running_since_ns(leader).filter(|since| *since <= led)?;
        Some((leader, since))
    }

    pub(super) fn lose_majority(&mut self) {
        let Some((survivor, running_since_ns)) = self.unbroken_leader() else { return };
        let is_there = |number: &usize| self.cluster.state(*number) != State::Away;
        let dark: Vec<usize> =
            self.cluster.numbers().filter(|number| *number != survivor).filter(is_there).collect();
        if self.is_reshaping() || dark.is_empty() {
            return;
        }
        dark.iter().for_each(|number| self.cluster.switch_off(*number));
        self.disaster = Some(Disaster { survivor, running_since_ns, dark, is_final: false });
        self.go_on_alone();
    }

    /// Whether a member's disk has everything that it knows to be committed.
    fn has_all(&mut self, number: usize) -> bool {
        self.probes.extend(trace::take_probes());
        let id = self.cluster.id_of(number);
        let committed = self.probes.iter().rev().find_map(|(_, probe)| match probe {
            Probe::Committed { member, index, .. } if *member == id => Some(*index),
            _ => None,
        });
        let held = self.probes.iter().rev().find_map(|(_, probe)| match probe {
            Probe::Held { member, index } if *member == id => Some(*index),
            _ => None,
        });
        committed <= held
    }

    /// The others never come back, and an operator knows it; or it was but an outage.
    pub(super) fn go_on_alone(&mut self) {
        let Some(disaster) = self.disaster.as_mut().filter(|disaster| !disaster.is_final) else { return };
        let (survivor, since) = (disaster.survivor, disaster.running_since_ns);
        if self.cluster.running_since_ns(survivor) != Some(since) {
            return self.call_off();
        }
        if !self.has_all(survivor) {
            return self.plan_at(now_ns() + LOOK_MS * MS, Act::GoOnAlone);
        }
        let Some(disaster) = &mut self.disaster else { return };
        disaster.is_final = true;
        quorate::reached!("a majority was lost for ever");
        for number in disaster.dark.clone() {
            DiskSim::get().forget(self.cluster.node(number), Path::new(DATA_DIR));
            self.cluster.boots.push((now_ns(), number));
        }
        self.cluster.kill(survivor, false);
        self.cluster.force(survivor);
        self.cluster.boot(survivor);
    }

    /// Whoever was dark comes back, if that is still possible.
    pub(super) fn call_off(&mut self) {
        if let Some(disaster) = self.disaster.take_if(|disaster| !disaster.is_final) {
            for number in disaster.dark {
                self.cluster.switch_on(number);
                self.cluster.boot(number);
            }
        }
    }

    /// The survivor needs the flag no more once it has started with it.
    pub(super) fn see_to_survivor(&mut self) {
        let cluster = &self.cluster;
        self.disaster.take_if(|disaster| disaster.is_final && !cluster.is_forced(disaster.survivor));
    }

    /// So many members are down that the others are no quorum, for as long as all of those are.
    pub(super) fn lose_quorum(&mut self, hold_ms: u64) {
        let leader = self.leader();
        let mut members: Vec<usize> =
            self.cluster.numbers().filter(|number| self.cluster.state(*number) != State::Away).collect();
        if self.is_reshaping() || members.len() < 2 {
            return;
        }
        // Sometimes who leads stays, and must not believe it.
        if self.dice.chance(0.5) {
            members.sort_by_key(|number| Some(*number) == leader);
        }
        let dark: Vec<usize> = members.iter().copied().take(members.len().div_ceil(2)).collect();
        for number in &dark {
            self.kill(*number, false, hold_ms);
        }
        quorate::reached!("a cluster had no quorum");
        self.dark.push(Dark { from_ns: now_ns(), to_ns: u64::MAX, members: dark });
    }

    /// When there was no quorum: until the first of those that were down began again.
    pub(super) fn dark(&self) -> Vec<Dark> {
        let end = |dark: &Dark| {
            let back = self
                .cluster
                .boots
                .iter()
                .find(|(at, number)| *at >= dark.from_ns && dark.members.contains(number));
            back.map_or(now_ns(), |(at, _)| *at)
        };
        self.dark.iter().map(|dark| Dark { to_ns: end(dark), ..dark.clone() }).collect()
    }

    /// The last entry that a member applied.
    fn applied(&mut self, number: usize) -> u64 {
        self.probes.extend(trace::take_probes());
        let id = self.cluster.id_of(number);
        let last = self.probes.iter().rev().find_map(|(_, probe)| match probe {
            Probe::Applied { member, index, .. } if *member == id => Some(*index),
            _ => None,
        });
        last.unwrap_or(0)
    }

    /// A member's disk is copied, for the worse.
    pub(super) fn copy(&mut self, number: usize, after_ms: u64) {
        let applied = self.applied(number);
        if self.cluster.kill(number, false) {
            let disk = DiskSim::get().copy(self.cluster.node(number));
            self.copies.insert(number, OldCopy { disk, at_ns: now_ns(), applied });
            self.plan_at(now_ns() + COPY_DOWN_MS * MS, Act::Boot(number));
            self.plan_at(now_ns() + after_ms * MS, Act::Restore(number));
        }
    }

    /// The copy takes the disk's place, if the others have been there all the time: they know better.
    pub(super) fn restore(&mut self, number: usize) {
        let Some(OldCopy { disk, at_ns, applied }) = self.copies.remove(&number) else { return };
        let witnesses = self.cluster.numbers().filter(|other| *other != number);
        let saw_it = witnesses.map(|other| self.cluster.running_since_ns(other));
        let saw_it = saw_it.into_iter().all(|since| since.is_some_and(|since| since <= at_ns));
        if !saw_it || self.applied(number) < applied + ENTRIES_AHEAD || !self.cluster.kill(number, false) {
            return;
        }
        note(|| format!("n{number} is restored from an old copy"));
        quorate::reached!("a disk was rolled back");
        DiskSim::get().restore(self.cluster.node(number), disk);
        self.cluster.damage(number);
        self.rolled_back.insert(number);
        // Where it has forgotten entries alone, who led all the time may be out of reach when it is asked.
        let has_voted =
            self.probes.iter().any(|(at, probe)| *at >= at_ns && matches!(probe, Probe::Voted { .. }));
        if let Some(leader) = self.leader().filter(|leader| *leader != number && !has_voted) {
            self.cluster.cables.bar(number - 1, leader - 1, true);
            let back = now_ns() + self.dice.between(0, BARRED_MS_MAX) * MS;
            self.barred_ns.push((now_ns(), back));
            self.plan_at(back, Act::Unbar(number - 1, leader - 1));
        }
        self.cluster.boot(number);
    }

    /// Who forgot what it had promised must not be there.
    pub(super) fn miss_rolled_back(&self, ending: &mut Ending) {
        for number in self.rolled_back.iter().filter(|number| self.cluster.state(**number) == State::Up) {
            let sentence = format!("n{number} serves on, though its disk is an old copy");
            ending.violations.push(violation("FORGOT", sentence));
        }
    }
}
