//! What is done to members, disks and links, and when.

use super::*;

pub(super) struct FaultDraw<'a> {
    pub(super) scenario: &'a Scenario,
    pub(super) plan: &'a mut Plan,
    pub(super) dice: &'a mut Dice,
}

impl FaultDraw<'_> {
    pub(super) fn kind(mut self, kind: FaultKind, pace: &Pace) {
        let end = self.plan.head.heal_ms;
        // The first comes as if one had ended before the calm did.
        let mut at = self.scenario.calm_seconds * 1000 + self.dice.between(0, pace.gap_ms[1]);
        let mut struck = 0;
        while at < end {
            let hold = self.dice.between(pace.hold_ms[0], pace.hold_ms[1]);
            let fault = match kind {
                FaultKind::Straggle | FaultKind::Bereave => return self.straggle(kind, at, hold),
                FaultKind::LostDisk => return self.lose_disk(at, hold),
                FaultKind::LateStart => {
                    let at_ms = self.dice.between(1, 30);
                    let member = self.dice.between(1, self.scenario.members as u64) as usize;
                    let fault = Fault::Kill { whom: Whom::Member(member), hold_ms: hold };
                    return self.plan.faults.push(PlannedFault { at_ms, fault });
                }
                FaultKind::Rot | FaultKind::Misdirect | FaultKind::LoseDirectory => {
                    // Data is damaged on a minority at most, always the same members.
                    if struck >= (self.scenario.members - 1) / 2 {
                        return;
                    }
                    struck += 1;
                    match kind {
                        FaultKind::Rot => Fault::Rot { member: struck },
                        FaultKind::LoseDirectory => {
                            let part = *self.dice.pick(&[Part::Log, Part::Log, Part::Store, Part::Index]);
                            Fault::LoseDirectory { member: struck, part }
                        }
                        _ => Fault::Misdirect { member: struck },
                    }
                }
                FaultKind::Decay => {
                    // The same member again: what rotted first may have been cleaned away unseen.
                    if struck >= DECAYS_MAX {
                        return;
                    }
                    struck += 1;
                    let how = *self.dice.pick(&[Decay::Bit, Decay::Sector, Decay::Stray, Decay::Lost]);
                    Fault::Decay { member: 1, how }
                }
                FaultKind::OldCopy => return self.old_copy(at, hold),
                FaultKind::Downgrade => {
                    // Once, and not in every life that may have it: in others members are upgraded.
                    if self.dice.chance(0.25) {
                        self.plan.faults.push(PlannedFault { at_ms: at, fault: Fault::Downgrade });
                    }
                    return;
                }
                FaultKind::TornVote => {
                    // Where nothing else is written, the vote is one of the next few operations.
                    let nth = self.dice.between(0, self.scenario.members as u64 - 2) as usize;
                    let (whom, operation) = (Whom::Follower(nth), self.dice.between(1, 6));
                    let fault = Fault::KillAtDisk { whom, operation, power: true, hold_ms: hold };
                    self.plan.faults.push(PlannedFault { at_ms: at, fault });
                    Fault::Kill { whom: Whom::Leader, hold_ms: hold }
                }
                FaultKind::Replace => {
                    struck += 1;
                    // One after the other, or anybody.
                    let next = Whom::Member((struck - 1) % self.scenario.members + 1);
                    let whom = if self.dice.chance(0.7) { next } else { self.whom() };
                    Fault::Replace { whom, alive: self.dice.chance(0.5), joins: self.joins() }
                }
                _ => self.draw(kind, hold, pace.bend),
            };
            self.plan.faults.push(PlannedFault { at_ms: at, fault });
            at += hold + self.dice.between(pace.gap_ms[0], pace.gap_ms[1]).max(1);
        }
    }

    /// Two hold what a third does not; one of them loses its disk, the other one stays dark.
    fn lose_disk(&mut self, at_ms: u64, hold_ms: u64) {
        let (wiped, late) = (Whom::Follower(0), Whom::Follower(1));
        let (side, whom) = (Vec::new(), Some(late.clone()));
        let cut = Fault::Partition { side, whom, outward: true, inward: true, hold_ms };
        let (late_ms, hold) = (self.dice.between(600, 3_000), self.dice.between(6_000, 12_000));
        let outage = Fault::Outage { wiped, late, late_ms, hold_ms: hold };
        let faults = [(at_ms, cut), (at_ms + hold_ms.saturating_sub(1), outage)];
        self.plan.faults.extend(faults.map(|(at_ms, fault)| PlannedFault { at_ms, fault }));
    }

    /// Before anything else happens: the others must know all the time what the member promised.
    fn old_copy(&mut self, at_ms: u64, after_ms: u64) {
        if self.dice.chance(0.4) {
            // The one that data is damaged on, if it is on any.
            let (at_ms, fault) = (at_ms.min(1_300), Fault::OldCopy { member: 1, after_ms });
            self.plan.faults.push(PlannedFault { at_ms, fault });
        }
    }

    /// Once in a run, to its end.
    fn straggle(&mut self, kind: FaultKind, at_ms: u64, hold_ms: u64) {
        let (slow, other) = (Whom::Follower(1), Whom::Follower(0));
        let (back, end) = (at_ms + hold_ms, self.plan.head.heal_ms);
        let factor = self.dice.between(15, 25);
        let (side, whom) = (Vec::new(), Some(slow.clone()));
        let cut = Fault::Partition { side, whom, outward: true, inward: true, hold_ms };
        let mut faults = vec![
            (at_ms, cut),
            (at_ms, Fault::SlowDisk { whom: slow, factor, hold_ms: end.saturating_sub(at_ms) }),
        ];
        if kind == FaultKind::Bereave {
            faults.push((back, Fault::Bereave { whom: other, hold_ms: end.saturating_sub(back) }));
        }
        self.plan.faults.extend(faults.into_iter().map(|(at_ms, fault)| PlannedFault { at_ms, fault }));
    }

    fn whom(&mut self) -> Whom {
        let member = self.dice.between(1, self.scenario.members as u64) as usize;
        match self.dice.below(4) {
            0 | 1 => Whom::Leader,
            2 => Whom::Follower(member),
            _ => Whom::Member(member),
        }
    }

    fn joins(&mut self) -> Joins {
        match self.dice.below(3) {
            0 => Joins::Votes,
            1 => Joins::Promoted,
            _ => Joins::ByItself(self.dice.between(0, 3) as u32),
        }
    }

    fn draw(&mut self, kind: FaultKind, hold_ms: u64, bend: Option<[u64; 2]>) -> Fault {
        let whom = self.whom();
        match kind {
            FaultKind::Kill => Fault::Kill { whom, hold_ms },
            FaultKind::PowerLoss => Fault::PowerLoss { whom, hold_ms },
            FaultKind::Blackout => Fault::Blackout { hold_ms },
            FaultKind::KillAtDisk => {
                let operation = self.dice.between(1, 60);
                Fault::KillAtDisk { whom, operation, power: self.dice.chance(0.5), hold_ms }
            }
            FaultKind::Pause => Fault::Pause { whom, hold_ms },
            FaultKind::PauseMany => {
                let spared = self.dice.chance(0.6).then_some(whom).into_iter().collect();
                Fault::PauseAllBut { whom: spared, hold_ms }
            }
            FaultKind::Partition | FaultKind::OneWay => self.partition(kind, whom, hold_ms),
            FaultKind::Swizzle => {
                let mut off: Vec<usize> = (1..=self.scenario.members).collect();
                self.dice.shuffle(&mut off);
                off.truncate(self.dice.between(1, off.len() as u64) as usize);
                let mut on = off.clone();
                self.dice.shuffle(&mut on);
                Fault::Swizzle { off, on, step_ms: self.dice.between(20, 800), hold_ms }
            }
            FaultKind::Latency => {
                let low_us = self.dice.between(500, 30_000);
                Fault::Latency { low_us, high_us: low_us + self.dice.between(1_000, 200_000), hold_ms }
            }
            FaultKind::Loss => Fault::Loss { percent: self.dice.between(1, 20), hold_ms },
            FaultKind::ClockJump => {
                let [low, high] = bend.unwrap_or([5, 20_000]);
                Fault::ClockJump { whom, by_ms: self.dice.between(low, high) }
            }
            FaultKind::ClockDrift => {
                let [_, most] = bend.unwrap_or([0, 50_000]);
                Fault::ClockDrift { whom, ppm: self.dice.between(0, 2 * most) as i64 - most as i64 }
            }
            FaultKind::WallJump => {
                Fault::WallJump { whom, by_ms: self.dice.between(0, 20_000_000_000) as i64 - 10_000_000_000 }
            }
            FaultKind::SyncError => Fault::SyncError { whom, percent: self.dice.between(5, 100), hold_ms },
            FaultKind::NoSpace => {
                // Often nothing at all is left; else it shrinks and grows.
                let left = match self.dice.chance(0.4) {
                    true => vec![0],
                    false => {
                        (0..self.dice.between(2, 6)).map(|_| self.dice.between(0, LEFT_BYTES_MAX)).collect()
                    }
                };
                Fault::NoSpace { whom, left, hold_ms }
            }
            FaultKind::SlowReads => Fault::SlowReads { whom, factor: self.dice.between(3, 300), hold_ms },
            FaultKind::SpoilIndex => Fault::SpoilIndex { whom, gone: self.dice.chance(0.5) },
            FaultKind::Defragment => Fault::Defragment { whom },
            FaultKind::Relieve => Fault::Relieve { wipe: self.dice.chance(0.6) },
            FaultKind::Fray => Fault::Fray { whom, bytes: self.dice.between(2_000, 40_000), hold_ms },
            FaultKind::Stop => Fault::Stop { whom },
            FaultKind::Update => Fault::Update { whom, second: self.dice.chance(0.7) },
            FaultKind::Stall => {
                Fault::SlowDisk { whom: Whom::Leader, factor: self.dice.between(400, 700), hold_ms }
            }
            FaultKind::Bar if self.plan.head.seed.is_multiple_of(4) => {
                Fault::Fray { whom: Whom::Leader, bytes: 0, hold_ms }
            }
            FaultKind::Bar => {
                let nth = self.dice.between(1, self.scenario.members as u64 - 1) as usize;
                Fault::Bar { whom: Whom::Follower(nth), hold_ms }
            }
            FaultKind::SlowDisk => Fault::SlowDisk { whom, factor: self.dice.between(3, 100), hold_ms },
            FaultKind::LeaderLoss => match self.dice.below(4) {
                0 => Fault::PowerLoss { whom: Whom::Leader, hold_ms },
                1 => Fault::Pause { whom: Whom::Leader, hold_ms },
                2 => {
                    let (whom, side) = (Some(Whom::Leader), Vec::new());
                    Fault::Partition { side, whom, outward: true, inward: true, hold_ms }
                }
                _ => Fault::Kill { whom: Whom::Leader, hold_ms },
            },
            FaultKind::Transfer => {
                let nth = self.dice.between(1, self.scenario.members as u64) as usize;
                // Now and then it may be the leader itself, which is fine (X8).
                let to = if self.dice.chance(0.9) { Whom::Follower(nth) } else { Whom::Member(nth) };
                Fault::Transfer { to }
            }
            FaultKind::Resize => match self.dice.below(8) {
                0..4 => Fault::Grow { joins: self.joins() },
                4..7 => Fault::Shrink { whom, alive: self.dice.chance(0.5) },
                _ => Fault::Inherit { whom, alive: self.dice.chance(0.5) },
            },
            FaultKind::Renew => Fault::Renew { whom, by: self.dice.below(2) as usize },
            FaultKind::Intrude => {
                let shows = *self.dice.pick(&[Shows::Nothing, Shows::Strange, Shows::TakenBack]);
                Fault::Intrude { whom, shows }
            }
            FaultKind::LoseMajority => Fault::LoseMajority,
            FaultKind::LoseQuorum => Fault::LoseQuorum { hold_ms },
            FaultKind::Replace
            | FaultKind::Downgrade
            | FaultKind::OldCopy
            | FaultKind::TornVote
            | FaultKind::Rot
            | FaultKind::Misdirect
            | FaultKind::Decay
            | FaultKind::LoseDirectory
            | FaultKind::Straggle
            | FaultKind::LostDisk
            | FaultKind::LateStart
            | FaultKind::Bereave => unreachable!("drawn by the caller"),
        }
    }

    fn partition(&mut self, kind: FaultKind, whom: Whom, hold_ms: u64) -> Fault {
        let nodes = self.scenario.members + self.scenario.clients;
        let mut side: Vec<usize> = (1..=nodes).filter(|_| self.dice.chance(0.5)).collect();
        // Half of them part one member, wherever it is then, from the other members only.
        let whom = self.dice.chance(0.5).then_some(whom);
        if whom.is_some() {
            side.clear();
        }
        let (outward, inward) = match kind {
            FaultKind::Partition => (true, true),
            _ => {
                let outward = self.dice.chance(0.5);
                (outward, !outward)
            }
        };
        Fault::Partition { side, whom, outward, inward, hold_ms }
    }
}
