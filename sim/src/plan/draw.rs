//! Draws a plan from a scenario and a seed.

mod faults;
mod looks;
mod rights;
mod turns;
mod txns;

use faults::FaultDraw;
pub use rights::beginning;

use super::{
    Against, Ask, At, Branches, Decay, Drawn, Erase, Fault, Head, Joins, Part, Plan, Planned, PlannedFault,
    Read, Retain, Shows, Span, Store, Test, Whom,
};
use crate::dice::Dice;
use crate::scenario::{FaultKind, Kind, Pace, Scenario};

/// The API's "to the end of all keys", and its "from the first key".
const NUL: &str = "\0";
/// Reads of one client around a transfer of leadership.
const BURST_READS_MAX: u64 = 4;
const BURST_MS: u64 = 300;
/// How often stored bytes rot in a run.
const DECAYS_MAX: usize = 3;
/// Of a disk that is nearly full.
const LEFT_BYTES_MAX: u64 = 300_000;
/// Operations that a txn may list (T2), and one more.
const TOO_MANY: usize = 129;
/// Leases that clients share; any number but 0 will do (L2).
const LEASES: [i64; 6] = [1001, 1002, 1003, 1004, -1005, i64::MAX];
/// A lease that outlives the run, in seconds.
const FOR_EVER: i64 = 100_000;

impl Plan {
    /// The plan that (scenario, seed) stands for.
    pub fn draw(scenario: &Scenario, seed: u64) -> Plan {
        // One stream for each purpose: a fault more moves no operation.
        let stream = |what: &str| Dice::new(&format!("{} {what}", scenario.name), seed);
        let brief =
            Scenario { seconds: (scenario.calm_seconds + scenario.seconds).div_ceil(2), ..scenario.clone() };
        let scenario = if stream("brief").chance(scenario.brief_share) { &brief } else { scenario };
        let mut swarm = stream("swarm");
        let faults_on: Vec<(FaultKind, &Pace)> = scenario
            .faults
            .iter()
            .filter(|(_, pace)| !swarm.chance(scenario.swarm_off) || pace.always)
            .map(|(kind, pace)| (*kind, pace))
            .collect();
        let mix = draw_mix(scenario, &mut swarm);
        let mut plan = Plan {
            head: Head {
                scenario: scenario.name.clone(),
                seed,
                members: scenario.members,
                begins: scenario.begins.map_or(0, |[low, high]| {
                    // Either end, never between: one member, or as many as there are to be.
                    if stream("begins").chance(0.5) { low as usize } else { high as usize }
                }),
                clients: scenario.clients,
                heal_ms: scenario.seconds * 1000,
                liveness_ms: scenario.liveness_seconds * 1000,
                sizes: draw_sizes(scenario, &mut stream("sizes"), &mut stream("bounds")),
                kinds: faults_on.iter().map(|(kind, _)| name(kind)).collect(),
                restart: scenario.restart,
                users: scenario.users,
                secure: stream("secure").chance(scenario.secure_share),
                comes_down: false,
            },
            ops: Vec::new(),
            faults: Vec::new(),
        };
        for (kind, pace) in faults_on {
            let mut dice = stream(&name(&kind));
            FaultDraw { scenario, plan: &mut plan, dice: &mut dice }.kind(kind, pace);
        }
        plan.faults.sort_by_key(|fault| fault.at_ms);
        plan.head.comes_down = plan.faults.iter().any(|planned| planned.fault == Fault::Downgrade);
        for client in 0..scenario.clients as u32 {
            let dice = stream(&format!("client {client}"));
            let draw = OpDraw { scenario, mix: &mix, client, dice, count: 0, numbers: String::new() };
            match (client as usize).checked_sub(scenario.workers()) {
                None => draw.all(&mut plan.ops),
                Some(nth) if nth < scenario.claimants => draw.turns(&mut plan.ops),
                Some(_) => draw.watching(&mut plan.ops),
            }
        }
        plan.draw_bursts(scenario, &mut stream("bursts"));
        plan.draw_losses(scenario, &mut stream("losses"));
        plan.ops.sort_by_key(|op| (op.at_ms, op.client));
        for (place, op) in plan.ops.iter_mut().enumerate() {
            op.id = place as u64 + 1;
        }
        plan
    }

    /// Reads everywhere while leadership passes from one to another: whoever answers too soon is
    /// caught by them.
    fn draw_bursts(&mut self, scenario: &Scenario, dice: &mut Dice) {
        let transfers = self.faults.iter().filter(|planned| matches!(planned.fault, Fault::Transfer { .. }));
        for begin in transfers.map(|planned| planned.at_ms) {
            for client in 0..scenario.workers() as u32 {
                for _ in 0..dice.between(0, BURST_READS_MAX) {
                    let at_ms = begin + dice.between(0, BURST_MS);
                    let member = Some(dice.between(1, scenario.members as u64) as usize);
                    let span = Span { key: key(scenario, dice), end: String::new() };
                    let ask = Ask::Range(Read { span, ..Read::default() });
                    if at_ms < self.head.heal_ms {
                        self.ops.push(Planned { at_ms, id: 0, client, member, ask });
                    }
                }
            }
        }
    }
}

fn key(scenario: &Scenario, dice: &mut Dice) -> String {
    // The first keys are the hot ones.
    let cold = dice.below(scenario.keys);
    format!("k{:02}", if dice.chance(0.5) { cold } else { dice.below(cold + 1) })
}

fn name(kind: &FaultKind) -> String {
    serde_json::to_value(kind).ok().and_then(|value| value.as_str().map(str::to_owned)).expect("a name")
}

/// Puts and reads are always on, so that a seed has something to say.
fn draw_mix(scenario: &Scenario, swarm: &mut Dice) -> Vec<(Kind, u32)> {
    let mut mix = Vec::new();
    for (kind, weight) in &scenario.mix {
        let off = swarm.chance(scenario.swarm_off * 0.6);
        let stays = matches!(kind, Kind::Put | Kind::Get);
        // And the weights themselves vary.
        let weight = if off && !stays { 0 } else { weight * swarm.between(2, 6) as u32 };
        mix.push((*kind, weight));
    }
    if mix.iter().all(|(_, weight)| *weight == 0) {
        mix = scenario.mix.iter().map(|(kind, weight)| (*kind, *weight)).collect();
    }
    mix
}

fn draw_sizes(scenario: &Scenario, dice: &mut Dice, bounds: &mut Dice) -> Drawn {
    let sizes = &scenario.sizes;
    let mut draw = |[low, high]: [u64; 2]| dice.between(low, high);
    let mut bound = |range: Option<[u64; 2]>| match (bounds.chance(0.5), range) {
        (true, Some([low, high])) => bounds.between(low, high),
        _ => 0,
    };
    let heartbeat_ms = draw(sizes.heartbeat_ms);
    let latency_low = draw(sizes.latency_low_us);
    Drawn {
        heartbeat_ms,
        election_ms: draw(sizes.election_ms).max(5 * heartbeat_ms),
        snapshot_count: draw(sizes.snapshot_count),
        catchup_entries: draw(sizes.catchup_entries),
        page_bytes: sizes.page_bytes,
        log_segment_bytes: round(draw(sizes.log_segment_bytes), sizes.page_bytes),
        log_cache_bytes: draw(sizes.log_cache_bytes),
        store_segment_bytes: round(draw(sizes.store_segment_bytes), sizes.page_bytes),
        store_cache_bytes: draw(sizes.store_cache_bytes),
        commit_bytes: draw(sizes.commit_bytes),
        commit_ms: draw(sizes.commit_ms),
        index_segment_bytes: round(draw(sizes.index_segment_bytes), sizes.page_bytes),
        clean_ms: draw(sizes.clean_ms),
        scrub_ms: sizes.scrub_ms.map_or(0, &mut draw),
        quota_bytes: sizes.quota_bytes.map_or(0, &mut draw),
        peer_queue_items: bound(sizes.peer_queue_items),
        window_entries: bound(sizes.window_entries),
        unsynced_bytes: bound(sizes.unsynced_bytes),
        retain: match (draw([0, 2]), sizes.retain_revisions, sizes.retain_ms) {
            (0, Some(range), _) => Retain::Revisions(draw(range)),
            (1, _, Some(range)) => Retain::Period(draw(range)),
            _ => Retain::Everything,
        },
        compare_ms: match (draw([0, 3]), sizes.compare_ms) {
            (1.., Some(range)) => draw(range),
            _ => 0,
        },
        latency_us: [latency_low, latency_low + draw(sizes.latency_spread_us)],
        drift_ppm: (0..scenario.members).map(|_| draw([0, 400]) as i64 - 200).collect(),
        log_bytes: sizes.log_bytes.map_or(0, &mut draw),
        look_keys: draw(sizes.look_keys),
    }
}

fn round(bytes: u64, page: u64) -> u64 {
    bytes.div_ceil(page) * page
}

struct OpDraw<'a> {
    scenario: &'a Scenario,
    mix: &'a [(Kind, u32)],
    client: u32,
    dice: Dice,
    count: u64,
    /// What large values are cut from.
    numbers: String,
}

impl OpDraw<'_> {
    fn all(mut self, ops: &mut Vec<Planned>) {
        let mean_us = (1e6 / self.scenario.rate) as u64;
        let end_us = self.scenario.seconds * 1_000_000;
        // The first second belongs to the first election.
        let mut at_us = 1_000_000 + self.dice.below(mean_us.max(1));
        let home = 1 + self.client as usize % self.scenario.members;
        while at_us < end_us {
            let weights: Vec<u32> = self.mix.iter().map(|(_, weight)| *weight).collect();
            let kind = self.mix[self.dice.weighted(&weights).expect("a mix has a weight")].0;
            let fixed = self.dice.chance(self.scenario.fixed_member_share);
            let member = fixed.then_some(home);
            for ask in self.kind(kind) {
                ops.push(Planned { at_ms: at_us / 1000, id: 0, client: self.client, member, ask });
            }
            // Bursts and lulls with the same mean.
            let pause = if self.dice.chance(0.5) { mean_us / 4 } else { mean_us * 7 / 4 };
            at_us += self.dice.between(pause / 2, pause * 3 / 2).max(1000);
        }
    }

    fn key(&mut self) -> String {
        key(self.scenario, &mut self.dice)
    }

    fn value(&mut self) -> String {
        self.count += 1;
        let mut value = format!("{}-{}", self.client, self.count);
        let big = self.scenario.big_values.as_ref().filter(|big| self.dice.chance(big.share));
        let [low, high] = big.map_or(self.scenario.value_bytes, |big| big.bytes);
        let padding = self.dice.between(low, high) as usize;
        if padding > 0 {
            value.push('-');
        }
        if big.is_some() {
            // No two sectors of it are alike: one that lands in another's place is seen.
            for at in self.numbers.len() / 8..padding.div_ceil(8) {
                self.numbers.push_str(&format!("{at:08}"));
            }
            value.push_str(&self.numbers[..padding]);
        } else {
            value.push_str(&"x".repeat(padding));
        }
        value
    }

    fn span(&mut self) -> Span {
        match self.dice.below(6) {
            0 => Span { key: NUL.into(), end: NUL.into() },
            1 => Span { key: self.key(), end: NUL.into() },
            2 => Span { key: "k".into(), end: "l".into() },
            3 => Span { key: self.key(), end: String::new() },
            _ => {
                let mut ends = [self.key(), self.key()];
                ends.sort();
                let [key, end] = ends;
                Span { end: format!("{end}x"), key }
            }
        }
    }

    fn back(&mut self) -> At {
        At::Back(match self.dice.below(4) {
            0 => 0,
            1 => self.dice.between(1, 5) as i64,
            2 => self.dice.between(1, 60) as i64,
            _ => self.dice.between(1, 600) as i64,
        })
    }

    fn store(&mut self) -> Store {
        Store { key: self.key(), value: self.value(), prev_kv: self.dice.chance(0.3), ..Store::default() }
    }

    fn get(&mut self, serializable: bool) -> Read {
        Read { span: Span { key: self.key(), end: String::new() }, serializable, ..Read::default() }
    }

    fn range(&mut self) -> Read {
        let mut read = Read { span: self.span(), serializable: self.dice.chance(0.2), ..Read::default() };
        if self.dice.chance(0.4) {
            read.limit = self.dice.between(1, 6) as i64;
        }
        if self.dice.chance(0.3) {
            read.sort_order = self.dice.between(0, 2) as i32;
            read.sort_target = self.dice.between(0, 4) as i32;
        }
        match self.dice.below(16) {
            0 | 1 => read.keys_only = true,
            2 => read.count_only = true,
            3 => (read.keys_only, read.count_only) = (true, true),
            4 => read.min_mod = Some(self.back()),
            5 => read.max_mod = Some(self.back()),
            6 => read.min_create = Some(self.back()),
            7 => read.max_create = Some(self.back()),
            // R8: a negative bound is a bound.
            8 => read.max_mod = Some(At::Exactly(-1)),
            9 => (read.min_create, read.limit) = (Some(At::Exactly(-1)), self.dice.between(1, 3) as i64),
            _ => {}
        }
        read
    }

    /// What the API serves in parts, mostly (RS1).
    fn stream(&mut self) -> Read {
        let at = if self.dice.chance(0.3) { Some(self.back()) } else { None };
        let read = Read { at, ..self.range() };
        if self.dice.chance(0.2) {
            // Whatever the range is: by another target without an order is served too.
            return read;
        }
        let Read { span, at, limit, serializable, keys_only, count_only, .. } = read;
        let sort_order = self.dice.below(2) as i32;
        Read { span, at, limit, serializable, keys_only, count_only, sort_order, ..Read::default() }
    }

    fn erase(&mut self, span: Span) -> Erase {
        Erase { span, prev_kv: self.dice.chance(0.5) }
    }

    fn test(&mut self) -> Test {
        let mut span = Span { key: self.key(), end: String::new() };
        let mut result = 0;
        let against = match self.dice.below(12) {
            // T8, T9: values of keys that are there and of such that are not, one or many.
            6 => {
                result = self.dice.between(0, 3) as i32;
                if self.dice.chance(0.5) {
                    span = self.span();
                }
                Against::Value(self.dice.pick(&["", "0", "1-", "x"]).to_string())
            }
            7 => Against::Lease(self.dice.below(2) as i64),
            // T10.
            8 => {
                result = self.dice.between(0, 4) as i32;
                Against::Nothing(self.dice.between(0, 5) as i32)
            }
            9 => {
                result = self.dice.between(0, 4) as i32;
                Against::Misfit(self.dice.between(0, 5) as i32)
            }
            10 => {
                result = self.dice.between(0, 4) as i32;
                span = self.span();
                Against::Version(self.dice.between(0, 2) as i64)
            }
            0 | 1 | 11 => Against::SeenMod,
            2 => Against::SeenValue,
            3 => {
                result = self.dice.between(0, 3) as i32;
                Against::Version(self.dice.between(0, 4) as i64)
            }
            4 => {
                result = self.dice.between(1, 2) as i32;
                Against::Create(self.back())
            }
            _ => {
                result = self.dice.between(1, 2) as i32;
                if self.dice.chance(0.3) {
                    span = self.span();
                }
                Against::Mod(self.back())
            }
        };
        Test { span, result, against }
    }

    /// A range, at now or before.
    fn look(&mut self) -> Ask {
        let at = if self.dice.chance(0.3) { Some(self.back()) } else { None };
        Ask::Range(Read { at, ..self.range() })
    }

    fn kind(&mut self, kind: Kind) -> Vec<Ask> {
        let ask = match kind {
            Kind::Put => Ask::Put(self.store()),
            Kind::Get => Ask::Range(self.get(false)),
            Kind::GetLocal => Ask::Range(self.get(true)),
            Kind::Range => Ask::Range(self.range()),
            Kind::Stream => Ask::Stream(self.stream()),
            Kind::Hash => {
                let at = match self.dice.below(4) {
                    0 | 1 => At::Exactly(0),
                    2 => self.back(),
                    // Hashes of compactions are kept (C9).
                    _ => At::Compacted(self.dice.below(2) as i64),
                };
                Ask::Hash { at }
            }
            Kind::RangeBack if self.dice.chance(0.1) => {
                // R4: below zero is now.
                Ask::Range(Read { at: Some(At::Exactly(-1)), ..self.range() })
            }
            Kind::RangeBack if self.dice.chance(0.15) => {
                // C3: to the revision.
                let at = Some(At::Compacted(self.dice.below(3) as i64 - 1));
                Ask::Range(Read { at, ..self.range() })
            }
            Kind::RangeBack => Ask::Range(Read { at: Some(self.back()), ..self.range() }),
            Kind::Delete => {
                let span = Span { key: self.key(), end: String::new() };
                Ask::Delete(self.erase(span))
            }
            Kind::DeleteRange => {
                let span = self.span();
                Ask::Delete(self.erase(span))
            }
            Kind::Swap => self.swap(),
            Kind::Txn if self.dice.chance(0.6) => self.meeting(),
            Kind::Txn if self.dice.chance(0.15) => self.looks(),
            Kind::Txn => {
                let tests = (0..self.dice.between(0, 2)).map(|_| self.test()).collect();
                let mut slice = self.dice.below(self.scenario.keys);
                let then = self.branch(0, &mut slice);
                Ask::Txn(Branches { tests, then, otherwise: self.branch(0, &mut slice) })
            }
            Kind::TxnLook => {
                let mut branch =
                    |most| -> Vec<Ask> { (0..self.dice.between(1, most)).map(|_| self.look()).collect() };
                let (then, otherwise) = (branch(3), branch(2));
                let tests = (0..self.dice.between(0, 2)).map(|_| self.wide_test()).collect();
                Ask::Txn(Branches { tests, then, otherwise })
            }
            Kind::TxnBack => {
                // T15: below zero is refused once something was compacted.
                let at = match self.dice.below(6) {
                    0..3 => At::Exactly(1),
                    3 => At::Exactly(-1),
                    _ => self.back(),
                };
                let read = Read { at: Some(at), ..self.get(false) };
                let mut then = vec![Ask::Put(self.store()), Ask::Range(read)];
                self.dice.shuffle(&mut then);
                Ask::Txn(Branches { then, ..Branches::default() })
            }
            Kind::Compact => Ask::Compact { at: self.back(), physical: self.dice.chance(0.3) },
            Kind::Wipe => {
                let span = Span { key: NUL.into(), end: NUL.into() };
                let erase = Ask::Delete(self.erase(span));
                return vec![erase, Ask::Compact { at: At::Back(0), physical: self.dice.chance(0.3) }];
            }
            Kind::Pass => return self.pass(),
            Kind::Bad => self.bad(),
            Kind::Grant => {
                let ttl = match self.dice.below(30) {
                    0 => -1,
                    1 => 0,
                    2 => FOR_EVER,
                    3 => 9_000_000_001,
                    _ => self.dice.between(1, 6) as i64,
                };
                Ask::Grant { lease: if self.dice.chance(0.1) { 0 } else { self.lease() }, ttl }
            }
            Kind::PutLeased if self.dice.chance(0.2) => {
                Ask::Put(Store { ignore_lease: true, ..self.store() })
            }
            Kind::PutLeased => Ask::Put(Store { lease: self.lease(), ..self.store() }),
            Kind::Renew => Ask::Renew { lease: if self.dice.chance(0.05) { 0 } else { self.lease() } },
            Kind::Revoke => Ask::Revoke { lease: self.lease() },
            Kind::TimeToLive => Ask::TimeToLive { lease: self.lease(), keys: self.dice.chance(0.7) },
            Kind::Leases => Ask::Leases,
            Kind::Rights => Ask::Rights(self.change()),
        };
        vec![ask]
    }

    fn lease(&mut self) -> i64 {
        *self.dice.pick(&LEASES)
    }

    /// Swaps what the client saw last; on failure it looks.
    fn swap(&mut self) -> Ask {
        let store = self.store();
        let span = Span { key: store.key.clone(), end: String::new() };
        let against = if self.dice.chance(0.7) { Against::SeenMod } else { Against::SeenValue };
        let look = Ask::Range(Read { span: span.clone(), ..Read::default() });
        Ask::Txn(Branches {
            tests: vec![Test { span, result: 0, against }],
            then: vec![Ask::Put(store)],
            otherwise: vec![look],
        })
    }

    /// A request that has something wrong with it (R3, R4, P3, P4, C1, C2, T1 to T5).
    fn bad(&mut self) -> Ask {
        let store = self.store();
        let span = Span { key: store.key.clone(), end: String::new() };
        match self.dice.below(16) {
            0 => Ask::Put(Store { key: String::new(), ..store }),
            1 => Ask::Put(Store { lease: 12_345, ignore_value: self.dice.chance(0.3), ..store }),
            2 => Ask::Put(Store { ignore_value: true, value: String::new(), ..store }),
            3 => Ask::Txn(Branches {
                then: vec![Ask::Put(store.clone()), Ask::Put(store)],
                ..Branches::default()
            }),
            4 => Ask::Range(Read { at: Some(At::Back(-1_000_000)), ..self.get(false) }),
            5 => Ask::Compact { at: At::Back(-1_000_000), physical: false },
            6 => Ask::Put(Store { ignore_value: true, ..store }),
            7 => Ask::Put(Store { ignore_lease: true, lease: self.dice.below(2) as i64, ..store }),
            8 => Ask::Put(Store { ignore_lease: true, ..store }),
            9 => Ask::Delete(Erase::default()),
            10 => Ask::Range(Read { sort_order: 3, ..self.range() }),
            11 => Ask::Range(Read { sort_target: 5, ..self.range() }),
            12 => Ask::Compact { at: At::Exactly(self.dice.between(0, 2) as i64 - 1), physical: false },
            13 => Ask::Range(Read { span: Span { key: span.key, end: "a".into() }, ..Read::default() }),
            _ => self.bad_txn(),
        }
    }
}
