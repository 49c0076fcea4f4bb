//! The whole campaign: every scenario with its share of seeds, and scripts of a
//! store alone, out of one queue.
//!
//! Promises: each scenario gets seeds that are the same for ever and seeds from
//! a base that changes, some of both twice; what failed is said with the line
//! that runs it again, and a table of all of it stands at the end.

use super::campaign::{Done, ENTRIES, Job, PROMISES_FROM, Summary, drain};
use crate::scenario::Scenario;
use std::{collections::BTreeMap, fmt, sync::Arc};

/// Of each half of a scenario's seeds one in so many runs twice, the first among them.
const TWICE_EVERY: u64 = 50;
/// For so many seeds there is one script that is the same for ever; one more is another each time.
const SEEDS_A_SCRIPT: u64 = 4000;

#[derive(Clone, Debug)]
pub struct Options {
    /// Where the seeds begin that are not the same for ever.
    pub base: u64,
    /// Seeds in all, shared out as the scenarios say; none: what they say.
    pub seeds: Option<u64>,
    pub jobs: usize,
}

#[derive(Default)]
pub struct Campaign {
    rows: BTreeMap<String, Row>,
    scripts: u64,
    scripts_wrong: u64,
    /// The lines that run again what failed.
    again: Vec<String>,
}

#[derive(Default)]
struct Row {
    summary: Summary,
    /// Runs, those counted twice that ran twice.
    runs: u64,
}

/// Runs all of it; `tell` gets each failure in words as it comes.
pub fn run(
    scenarios: &[Arc<Scenario>],
    options: &Options,
    mut tell: impl FnMut(&dyn fmt::Display),
) -> Campaign {
    let mut campaign = Campaign::default();
    let said: u64 = scenarios.iter().map(|scenario| scenario.seeds).sum();
    let mut jobs = Vec::new();
    let seeds = options.seeds.unwrap_or(said);
    let scripts = (0..seeds / SEEDS_A_SCRIPT).chain(options.base..options.base + 1);
    jobs.extend(scripts.map(|seed| Job::Script { seed }));
    for scenario in scenarios {
        let share = scenario.seeds * seeds / said.max(1);
        let half = (share / 2).max(1);
        let row = campaign.rows.entry(scenario.name.clone()).or_default();
        for (nth, seed) in (0..half).chain(options.base..options.base + half).enumerate() {
            let twice = (nth as u64 % half).is_multiple_of(TWICE_EVERY);
            row.runs += 1 + u64::from(twice);
            jobs.push(Job::Seed { scenario: scenario.clone(), seed, twice });
        }
    }
    drain(options.jobs, jobs.into_iter(), |done| {
        match done {
            Done::Seed(report) => {
                if !report.passed() {
                    campaign.again.push(report.replay_line());
                    tell(&report);
                }
                let row = campaign.rows.get_mut(&report.scenario).expect("its seeds were queued");
                row.summary.add(&report);
            }
            Done::Script { seed, summary } => {
                campaign.scripts += 1;
                if !summary.wrong.is_empty() {
                    campaign.scripts_wrong += 1;
                    let next = seed + 1;
                    campaign
                        .again
                        .push(format!("cargo sim exhaust --entries {ENTRIES} --seeds {seed}..{next}"));
                    tell(&format!("script {seed}: {summary}"));
                }
            }
        }
        true
    });
    for scenario in scenarios {
        let summary = &mut campaign.rows.get_mut(&scenario.name).expect("a row for each scenario").summary;
        if summary.passed + summary.failed.len() as u64 >= PROMISES_FROM {
            summary.unreached = summary.missing(scenario);
        }
    }
    campaign.again.sort();
    campaign
}

impl Campaign {
    pub fn is_good(&self) -> bool {
        self.rows.values().all(|row| row.summary.is_good()) && self.scripts_wrong == 0 && self.scripts > 0
    }
}

impl fmt::Display for Campaign {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            out,
            "{:<14} {:>6} {:>6} {:>8} {:>10} {:>10} {:>11}",
            "scenario", "seeds", "failed", "CPU s", "CPU s/run", "virtual s", "operations"
        )?;
        let mut sum = Summary::default();
        for (name, Row { summary, runs }) in &self.rows {
            let cpu = summary.cpu.as_secs_f64();
            let counts = summary.counts;
            writeln!(
                out,
                "{name:<14} {:>6} {:>6} {cpu:>8.1} {:>10.2} {:>10.0} {:>11}",
                summary.passed + summary.failed.len() as u64,
                summary.failed.len(),
                cpu / (*runs).max(1) as f64,
                summary.virtual_time.as_secs_f64(),
                counts.answered + counts.refused + counts.ambiguous,
            )?;
            sum.passed += summary.passed;
            sum.failed.extend(&summary.failed);
            sum.cpu += summary.cpu;
        }
        write!(
            out,
            "{:<14} {:>6} {:>6} {:>8.1}\nscripts of a store alone: {}, {} wrong",
            "all",
            sum.passed + sum.failed.len() as u64,
            sum.failed.len(),
            sum.cpu.as_secs_f64(),
            self.scripts,
            self.scripts_wrong
        )?;
        for (name, row) in &self.rows {
            for mark in &row.summary.unreached {
                write!(out, "\nFAILED {name}: the promised mark \"{mark}\" was never reached")?;
            }
        }
        self.again.iter().try_for_each(|line| write!(out, "\nFAILED; again: {line}"))
    }
}
