//! What each fault does to the world, and what undoes it.

use super::downgrade::{DOWN_STEP_MS, Downgrade};
use super::{MS, World};
use crate::clock::ClockSim;
use crate::cluster::{DATA_DIR, DRIFT_PPM, INDEX_DIR, LOG_DIR, PEER_PORT, STORE_DIR, State};
use crate::disk::{DiskSim, Faults};
use crate::history::Bend;
use crate::journal::note;
use crate::plan::{Decay, Fault, Part, Whom};
use crate::time::now_ns;
use std::{path::Path, time::Duration};

/// A checkpoint that is spoilt has so many damaged places.
const SPOILT_PLACES: usize = 8;
/// How long a member is down whose checkpoint is spoilt.
const SPOILT_DOWN_MS: u64 = 300;
/// How long one whose disk is replaced.
const EMPTY_DOWN_MS: u64 = 50;

/// A clock that jumps further is seen through.
const JUMP_UNSEEN_MS_MAX: u64 = 500;

/// An item of the agenda.
#[derive(Clone, Debug)]
pub enum Act {
    Strike(Fault),
    Boot(usize),
    Resume(usize),
    Cut(Vec<(usize, usize)>),
    Mend(Vec<(usize, usize)>),
    Unbar(usize, usize),
    Unfray(usize),
    /// Latency of the plan's sizes again.
    Latency,
    Loss,
    /// One kind of disk trouble ends.
    Repair(usize, Trouble),
    /// So many more bytes fit from now on.
    Left(usize, u64),
    /// The member that was removed is gone, and its disk with it.
    Clear,
    /// Whoever is left goes on, if a majority was lost.
    GoOnAlone,
    /// An old copy takes the place of a member's disk.
    Restore(usize),
    /// A step on the way back to the release before.
    GoDown,
}

#[derive(Clone, Copy, Debug)]
pub enum Trouble {
    Sync,
    Space,
    Slow,
    SlowReads,
}

impl World {
    pub(super) fn act(&mut self, act: Act) {
        match act {
            Act::Strike(fault) => self.strike(fault),
            Act::Boot(number) => self.cluster.boot(number),
            Act::Resume(number) => self.cluster.resume(number),
            Act::Cut(links) => self.cut(&links),
            Act::Unbar(one, other) => self.cluster.cables.bar(one, other, false),
            Act::Unfray(node) => self.cluster.cables.fray(node, PEER_PORT, None),
            Act::Mend(links) => links.iter().for_each(|(from, to)| self.cluster.cables.mend(*from, *to)),
            Act::Latency => self.plan_latency(),
            Act::Loss => self.cluster.cables.set_loss(0.0),
            Act::Repair(number, trouble) => self.repair(number, trouble),
            Act::Left(number, bytes) => self.leave(number, bytes),
            Act::Clear => self.clear(),
            Act::GoOnAlone => self.go_on_alone(),
            Act::Restore(number) => self.restore(number),
            Act::GoDown => {
                if !self.go_down() {
                    self.plan_at(now_ns() + DOWN_STEP_MS * MS, Act::GoDown);
                }
            }
        }
    }

    /// Members that the words stand for now.
    pub(super) fn resolve(&mut self, whom: &Whom) -> usize {
        let members = self.cluster.len();
        let leader = self.leader();
        match whom {
            Whom::Member(number) => (number - 1) % members + 1,
            Whom::Leader => leader.unwrap_or(1),
            Whom::Follower(nth) => {
                let others: Vec<usize> =
                    self.cluster.numbers().filter(|number| Some(*number) != leader).collect();
                others.get(nth % others.len().max(1)).copied().unwrap_or(1)
            }
        }
    }

    /// Writes down what a member's clock did, less what the member promises to stand.
    /// No drift: as before.
    pub(super) fn bend(&mut self, number: usize, jump_ms: u64, drift_ppm: Option<i64>) {
        let member = self.cluster.id_of(number);
        let jump_ns = if jump_ms <= JUMP_UNSEEN_MS_MAX { jump_ms * MS } else { 0 };
        let drift_ppm = match drift_ppm {
            Some(ppm) => (ppm - i64::from(DRIFT_PPM)).max(0),
            None => {
                let last = self.bends.iter().rev().find(|bend| bend.member == member);
                last.map_or(0, |bend| bend.drift_ppm)
            }
        };
        self.bends.push(Bend { at_ns: now_ns(), member, jump_ns, drift_ppm });
    }

    fn cut(&mut self, links: &[(usize, usize)]) {
        links.iter().for_each(|(from, to)| self.cluster.cables.cut(*from, *to));
    }

    fn after(&mut self, hold_ms: u64, act: Act) {
        self.plan_at(now_ns() + hold_ms * MS, act);
    }

    fn plan_latency(&mut self) {
        let [low, high] = self.plan.head.sizes.latency_us.map(Duration::from_micros);
        self.cluster.cables.set_latency(low, high);
    }

    pub(super) fn kill(&mut self, number: usize, power: bool, hold_ms: u64) {
        if self.cluster.kill(number, power) {
            self.after(hold_ms, Act::Boot(number));
        }
    }

    fn strike(&mut self, fault: Fault) {
        note(|| format!("fault {fault:?}"));
        self.see_to_survivor();
        match fault {
            Fault::Kill { whom, hold_ms } => {
                let number = self.resolve(&whom);
                self.kill(number, false, hold_ms);
            }
            Fault::PowerLoss { whom, hold_ms } => {
                let number = self.resolve(&whom);
                // A machine may lose power after its process died.
                self.cluster.cut_power_while_down(number);
                self.kill(number, true, hold_ms);
            }
            Fault::Blackout { hold_ms } => {
                for number in self.cluster.numbers() {
                    self.cluster.cut_power_while_down(number);
                    // They come back one after the other.
                    let later = self.dice.between(0, 500);
                    self.kill(number, true, hold_ms + later);
                }
            }
            Fault::KillAtDisk { whom, operation, power, hold_ms } => {
                let number = self.resolve(&whom);
                if self.cluster.state(number) == State::Up {
                    DiskSim::get().freeze_after(self.cluster.node(number), operation);
                    self.doomed.insert(number, (power, hold_ms));
                }
            }
            Fault::Pause { whom, hold_ms } => {
                let number = self.resolve(&whom);
                if self.cluster.pause(number) {
                    self.after(hold_ms, Act::Resume(number));
                }
            }
            Fault::PauseAllBut { whom, hold_ms } => {
                let spared: Vec<usize> = whom.iter().map(|whom| self.resolve(whom)).collect();
                for number in self.cluster.numbers().filter(|number| !spared.contains(number)) {
                    if self.cluster.pause(number) {
                        self.after(hold_ms, Act::Resume(number));
                    }
                }
            }
            Fault::Partition { side, whom, outward, inward, hold_ms } => {
                let links = self.links(&side, whom.as_ref(), outward, inward);
                self.cut(&links);
                self.after(hold_ms, Act::Mend(links));
            }
            Fault::Fray { whom, bytes, hold_ms } => {
                let node = self.resolve(&whom) - 1;
                self.cluster.cables.fray(node, PEER_PORT, Some(bytes as usize));
                self.after(hold_ms, Act::Unfray(node));
            }
            Fault::Stop { whom } => {
                let number = self.resolve(&whom);
                self.cluster.ask_to_stop(number);
            }
            Fault::Update { whom, second } => {
                let number = self.resolve(&whom);
                self.update(number, second);
            }
            Fault::Bar { whom, hold_ms } => {
                let (one, Some(leader)) = (self.resolve(&whom), self.leader()) else { return };
                if one != leader {
                    self.cluster.cables.bar(one - 1, leader - 1, true);
                    let span = (now_ns(), now_ns() + hold_ms * MS);
                    self.barred_ns.push(span);
                    self.steady_ns.push(span);
                    self.after(hold_ms, Act::Unbar(one - 1, leader - 1));
                }
            }
            Fault::Swizzle { off, on, step_ms, hold_ms } => self.swizzle(&off, &on, step_ms, hold_ms),
            Fault::Latency { low_us, high_us, hold_ms } => {
                let [low, high] = [low_us, high_us].map(Duration::from_micros);
                self.cluster.cables.set_latency(low, high);
                self.after(hold_ms, Act::Latency);
            }
            Fault::Loss { percent, hold_ms } => {
                self.cluster.cables.set_loss(percent as f64 / 100.0);
                self.after(hold_ms, Act::Loss);
            }
            Fault::ClockJump { whom, by_ms } => {
                let number = self.resolve(&whom);
                ClockSim::get().jump(self.cluster.node(number), Duration::from_millis(by_ms));
                self.bend(number, by_ms, None);
            }
            Fault::ClockDrift { whom, ppm } => {
                let number = self.resolve(&whom);
                ClockSim::get().set_drift(self.cluster.node(number), ppm);
                self.bend(number, 0, Some(ppm));
            }
            Fault::WallJump { whom, by_ms } => {
                let number = self.resolve(&whom);
                ClockSim::get().jump_wall(self.cluster.node(number), by_ms.saturating_mul(1_000_000));
            }
            Fault::SyncError { whom, percent, hold_ms } => {
                let number = self.resolve(&whom);
                let trouble = move |faults: &mut Faults| faults.sync_error = percent as f64 / 100.0;
                self.trouble(number, trouble, Trouble::Sync, hold_ms);
            }
            Fault::NoSpace { whom, left, hold_ms } => {
                let number = self.resolve(&whom);
                let step_ms = hold_ms / left.len().max(1) as u64;
                for (step, bytes) in left.iter().enumerate() {
                    self.after(step as u64 * step_ms, Act::Left(number, *bytes));
                }
                self.after(hold_ms, Act::Repair(number, Trouble::Space));
            }
            Fault::SlowReads { whom, factor, hold_ms } => {
                let number = self.resolve(&whom);
                self.slow_down(number, |faults| faults.slow_reads = factor);
                self.after(hold_ms, Act::Repair(number, Trouble::SlowReads));
            }
            Fault::Decay { member, how } => {
                let number = (member - 1) % self.cluster.len() + 1;
                let rot =
                    DiskSim::get().rot_under_cache(self.cluster.node(number), Path::new(STORE_DIR), how);
                if let Some(place) = rot {
                    note(|| format!("n{number}: {place} rots"));
                    quorate::reached!("a store rotted while its member ran");
                    self.cluster.decay(number);
                    self.rotten_since.insert(number, now_ns());
                }
            }
            Fault::SpoilIndex { whom, gone } => {
                let number = self.resolve(&whom);
                if self.cluster.state(number) == State::Up {
                    self.kill(number, false, SPOILT_DOWN_MS);
                    self.spoil_index(number, gone);
                }
            }
            Fault::LoseDirectory { member, part } => {
                let number = (member - 1) % self.cluster.len() + 1;
                if self.cluster.state(number) == State::Up {
                    self.kill(number, false, SPOILT_DOWN_MS);
                    self.lose(number, part);
                }
            }
            Fault::Outage { wiped, late, late_ms, hold_ms } => {
                let (wiped, late) = (self.resolve(&wiped), self.resolve(&late));
                for number in self.cluster.numbers() {
                    let back_ms = match number {
                        _ if number == wiped => EMPTY_DOWN_MS,
                        _ if number == late => late_ms,
                        _ => hold_ms,
                    };
                    self.kill(number, true, back_ms);
                }
                if self.cluster.state(wiped) == State::Down {
                    quorate::reached!("a disk was lost");
                    DiskSim::get().forget(self.cluster.node(wiped), Path::new(DATA_DIR));
                    self.cluster.damage(wiped);
                }
            }
            Fault::Bereave { whom, hold_ms } => {
                let number = self.resolve(&whom);
                self.kill(number, false, hold_ms);
                self.steady_ns.push((now_ns(), now_ns() + hold_ms * MS));
            }
            Fault::Defragment { whom } => {
                let number = self.resolve(&whom);
                self.ask_to_defragment(number);
            }
            Fault::Relieve { wipe } => self.ask_for_relief(wipe),
            Fault::SlowDisk { whom, factor, hold_ms } => {
                let number = self.resolve(&whom);
                self.slow_down(number, |faults| faults.slow = factor);
                self.after(hold_ms, Act::Repair(number, Trouble::Slow));
            }
            Fault::Transfer { to } => {
                self.ask_to_hand_over(&to);
            }
            Fault::Replace { whom, alive, joins } => {
                let number = self.resolve(&whom);
                self.replace(number, alive, joins);
            }
            Fault::Grow { joins } => self.grow(joins),
            Fault::Shrink { whom, alive } => {
                let number = self.resolve(&whom);
                self.shrink(number, alive);
            }
            Fault::Inherit { whom, alive } => {
                let number = self.resolve(&whom);
                self.inherit(number, alive);
            }
            Fault::Downgrade => {
                self.downgrade = Some(Downgrade::default());
                self.act(Act::GoDown);
            }
            Fault::Renew { whom, by } => {
                let number = self.resolve(&whom);
                self.renew(number, by);
            }
            Fault::Intrude { whom, shows } => {
                let number = self.resolve(&whom);
                self.intrude(number, shows);
            }
            Fault::LoseMajority => self.lose_majority(),
            Fault::LoseQuorum { hold_ms } => self.lose_quorum(hold_ms),
            Fault::OldCopy { member, after_ms } => {
                self.copy((member - 1) % self.cluster.len() + 1, after_ms);
            }
            Fault::Rot { member } => {
                let number = (member - 1) % self.cluster.len() + 1;
                let rot = DiskSim::get().rot(self.cluster.node(number), Path::new("/data"), Decay::Bit);
                if let Some(place) = rot {
                    note(|| format!("n{number}: {place} rots"));
                    self.cluster.damage(number);
                    // A restart makes it look at what rotted.
                    self.kill(number, false, 100);
                }
            }
            Fault::Misdirect { member } => {
                let number = (member - 1) % self.cluster.len() + 1;
                DiskSim::get().set_faults(self.cluster.node(number), |faults| faults.misdirect = true);
                self.cluster.damage(number);
                self.misled.insert(number);
            }
        }
    }

    /// Disk trouble that a member may stop over.
    fn trouble(&mut self, number: usize, change: impl FnOnce(&mut Faults), kind: Trouble, hold_ms: u64) {
        DiskSim::get().set_faults(self.cluster.node(number), change);
        self.cluster.excuse(number);
        self.after(hold_ms, Act::Repair(number, kind));
    }

    fn repair(&mut self, number: usize, trouble: Trouble) {
        DiskSim::get().set_faults(self.cluster.node(number), |faults| match trouble {
            Trouble::Sync => faults.sync_error = 0.0,
            Trouble::Space => faults.capacity = None,
            Trouble::Slow => faults.slow = 1,
            Trouble::SlowReads => faults.slow_reads = 1,
        });
        if matches!(trouble, Trouble::Space) {
            self.no_longer_full(number);
        }
    }

    /// So many more bytes fit.
    fn leave(&mut self, number: usize, bytes: u64) {
        let (disks, node) = (DiskSim::get(), self.cluster.node(number));
        let fits = disks.used(node) + bytes;
        note(|| format!("n{number}: {bytes} bytes are left"));
        disks.set_faults(node, |faults| faults.capacity = Some(fits));
        self.full_since.entry(number).or_insert_with(now_ns);
    }

    fn no_longer_full(&mut self, number: usize) {
        if let Some(since) = self.full_since.remove(&number) {
            self.full_ns.entry(number).or_default().push((since, now_ns()));
        }
    }

    /// A checkpoint may be damaged in any way: it costs time, never data.
    fn spoil_index(&mut self, number: usize, gone: bool) {
        let (disks, node) = (DiskSim::get(), self.cluster.node(number));
        if gone {
            disks.forget(node, Path::new(INDEX_DIR));
            quorate::reached!("a checkpoint of the index was gone");
            return;
        }
        for _ in 0..SPOILT_PLACES {
            if let Some(place) = disks.rot(node, Path::new(INDEX_DIR), Decay::Sector) {
                note(|| format!("n{number}: {place} rots"));
                quorate::reached!("a checkpoint of the index rotted");
            }
        }
    }

    /// A directory is gone. Only the checkpoint of the index can be done without by everybody; a store
    /// is made again where the log holds all of it.
    fn lose(&mut self, number: usize, part: Part) {
        let directory = match part {
            Part::Log => LOG_DIR,
            Part::Store => STORE_DIR,
            Part::Index => INDEX_DIR,
        };
        DiskSim::get().forget(self.cluster.node(number), Path::new(directory));
        match part {
            Part::Log => quorate::reached!("a log was gone"),
            Part::Store => quorate::reached!("a store was gone"),
            Part::Index => quorate::reached!("a checkpoint of the index was gone"),
        }
        if part != Part::Index {
            self.cluster.damage(number);
        }
        if part == Part::Log {
            self.without_log.insert(number);
        }
    }

    /// Links between a side and the rest, by place among the cables.
    fn links(
        &mut self,
        side: &[usize],
        whom: Option<&Whom>,
        outward: bool,
        inward: bool,
    ) -> Vec<(usize, usize)> {
        let members = self.cluster.len();
        let nodes = members + self.plan.head.clients;
        let (inside, outside): (Vec<usize>, Vec<usize>) = match whom {
            // One member apart from the others; clients reach both sides.
            Some(whom) => {
                let one = self.resolve(whom);
                (
                    (1..=members).filter(|node| *node == one).collect(),
                    (1..=members).filter(|node| *node != one).collect(),
                )
            }
            None => (1..=nodes).partition(|node| side.contains(node)),
        };
        let mut links = Vec::new();
        for (one, other) in
            inside.iter().flat_map(|one| outside.iter().map(move |other| (one - 1, other - 1)))
        {
            // Clients never speak to each other.
            if one >= members && other >= members {
                continue;
            }
            if outward {
                links.push((one, other));
            }
            if inward {
                links.push((other, one));
            }
        }
        links
    }

    fn swizzle(&mut self, off: &[usize], on: &[usize], step_ms: u64, hold_ms: u64) {
        let whole = |world: &mut World, member: usize| {
            let nodes = world.cluster.len() + world.plan.head.clients;
            let place = (member - 1) % world.cluster.len();
            let others = (0..nodes).filter(|other| *other != place);
            others.flat_map(|other| [(place, other), (other, place)]).collect::<Vec<_>>()
        };
        for (step, member) in off.iter().enumerate() {
            let links = whole(self, *member);
            self.after(step as u64 * step_ms, Act::Cut(links));
        }
        for (step, member) in on.iter().enumerate() {
            let links = whole(self, *member);
            self.after((off.len() + step) as u64 * step_ms + hold_ms, Act::Mend(links));
        }
    }

    /// From now on nothing is wrong, and everyone runs.
    pub(super) fn heal(&mut self) {
        self.see_to_exits();
        self.call_off();
        self.agenda.clear();
        self.doomed.clear();
        self.cluster.cables.mend_all();
        self.plan_latency();
        for number in self.cluster.numbers() {
            let id = self.cluster.node(number);
            let disks = DiskSim::get();
            disks.set_faults(id, |faults| *faults = Faults::default());
            if disks.is_frozen(id) {
                self.cluster.kill(number, false);
            }
            disks.cancel_freeze(id);
            self.no_longer_full(number);
            ClockSim::get().set_drift(id, 0);
            self.bend(number, 0, Some(0));
            self.cluster.resume(number);
            self.cluster.boot(number);
        }
    }

    /// What is under way on a slow disk may outlast its fault, but not the healing, from which liveness is reckoned.
    fn slow_down(&self, number: usize, change: impl FnOnce(&mut Faults)) {
        DiskSim::get().set_faults(self.cluster.node(number), |faults| {
            faults.heals_ns = self.plan.head.heal_ms * MS;
            change(faults);
        });
    }
}
