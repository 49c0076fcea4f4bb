//! The same script, out of space at every allocation: nothing is lost, commits
//! wait, and all of it goes on when space is back.

use super::bench::{Bench, DIR, segments};
use super::model::Op;
use super::script::{self, Script};
use crate::pagefile::test_disk::TestDisk;

/// Allocations of an opening, which may fail: nothing is there yet that could be lost.
async fn opened() -> u64 {
    let disk = TestDisk::default();
    drop(Bench::open(&disk).await.unwrap());
    disk.allocations()
}

#[tokio::test]
async fn no_space_at_any_allocation_only_costs_time() {
    let script = Script::new().await;
    let disk = TestDisk::default();
    script.run(&disk, script::options()).await.1.unwrap();
    let allocations = disk.allocations();
    assert!(allocations > 30, "the script allocates: {allocations}");
    for at in opened().await + 1..=allocations {
        // The space comes back after so many more tries.
        for tries in [1, 4] {
            let about = format!("allocation {at}, {tries} times");
            let disk = TestDisk::default();
            disk.full_at(at..at + tries);
            let (reached, done) = script.run(&disk, script::options()).await;
            let bench = done.unwrap_or_else(|error| panic!("{about}: {error}"));
            assert_eq!(reached.durable, reached.applied, "{about}");
            bench.check(script.last_model(), &about).await;
            assert!(bench.store.has_reserve(), "{about}");
            assert!(!bench.applier.is_starved(), "{about}");
            drop(bench);
            script.check(&disk.killed(), reached, &about).await;
        }
    }
}

/// Space runs out for good at some allocation; the process is stopped, and starts again with space.
#[tokio::test]
async fn what_waited_for_space_is_in_the_log() {
    let script = Script::new().await;
    let disk = TestDisk::default();
    script.run(&disk, script::options()).await.1.unwrap();
    for at in (opened().await + 1..=disk.allocations()).step_by(9) {
        let about = format!("no space from allocation {at} on");
        let disk = TestDisk::default();
        disk.full_at(at..u64::MAX);
        // The script waits for a commit that never ends: it is given up after a while.
        let run = script.run_while(&disk, script::options(), 600).await;
        let after = disk.killed();
        let bench = script.check(&after, run, &about).await;
        script.live_on(bench, &about).await;
    }
}

/// Not a byte is free, and the spare was used up long ago: the store opens, is read, takes deletions in
/// the room that its last segment did not need, and goes on when space is back.
#[tokio::test]
async fn a_store_opens_on_a_full_disk_without_its_spare() {
    for (tail, about) in [(true, "what survived is written again"), (false, "nothing is")] {
        let options = || super::super::Options { segment_size: 64 << 10, ..script::options() };
        let disk = TestDisk::default();
        let mut bench = Bench::open_with(&disk, options()).await.unwrap();
        let mut ops: Vec<Op> = (0..40).map(|key| Op::Put(format!("key{key:02}"), "v".repeat(100))).collect();
        for op in &ops {
            bench.apply(op).await.unwrap();
            bench.applier.commit().await.unwrap();
        }
        if !tail {
            bench.applier.mark_synced().await.unwrap();
        }
        let listed = bench.store.shared.ground().reader.segments();
        let disk = disk.killed();
        for path in segments(&disk, DIR) {
            if !listed.iter().any(|segment| path.ends_with(format!("{:032x}.seg", segment.id))) {
                disk.forget(&path);
            }
        }
        disk.fill(0);
        let mut bench = Bench::open_with(&disk, options()).await.unwrap();
        bench.check(&super::model::Model::of(&ops), about).await;
        ops.push(Op::Delete("key00".into(), "key20".into()));
        bench.apply(&ops[40]).await.unwrap();
        let commit = bench.applier.begin_commit().await.unwrap();
        for _ in 0..200 {
            crate::env::task::yield_now().await;
        }
        assert!(!bench.applier.is_starved() && !bench.store.has_reserve(), "{about}");
        commit.durable().await.unwrap();
        disk.set_capacity(None);
        ops.push(Op::Put("key99".into(), "w".repeat(5000)));
        bench.apply(&ops[41]).await.unwrap();
        bench.applier.commit().await.unwrap();
        bench.check(&super::model::Model::of(&ops), about).await;
    }
}

/// A commit that waits for space goes on when cleaning gives some back, on a disk that stays full.
#[tokio::test]
async fn cleaning_feeds_a_commit_that_waits() {
    let disk = TestDisk::default();
    let mut bench = Bench::open(&disk).await.unwrap();
    let mut ops: Vec<Op> = (0..200).map(|key| Op::Put(format!("key{}", key % 5), "v".repeat(100))).collect();
    ops.push(Op::Compact(200));
    for (index, op) in ops.iter().enumerate() {
        bench.apply(op).await.unwrap();
        if index % 10 == 0 {
            bench.applier.commit().await.unwrap();
        }
    }
    bench.applier.commit().await.unwrap();
    bench.compact().await;
    disk.fill(0);
    let mut waiting = None;
    while waiting.is_none() {
        let op = Op::Put("last".into(), "w".repeat(600));
        bench.apply(&op).await.unwrap();
        ops.push(op);
        let mut commit = Box::pin(bench.applier.begin_commit().await.unwrap().durable());
        for _ in 0..200 {
            if bench.applier.is_starved() {
                break;
            }
            crate::env::task::yield_now().await;
        }
        match bench.applier.is_starved() {
            true => waiting = Some(commit),
            false => drop((&mut commit).await.unwrap()),
        }
    }
    assert!(!bench.store.has_reserve());
    bench.clean().await.unwrap();
    let position = waiting.expect("it waits").await.unwrap();
    assert_eq!(position.index, ops.len() as u64);
    assert!(!bench.applier.is_starved());
    bench.check(&super::model::Model::of(&ops), "fed").await;
}

/// Each commit holds one small record: a segment keeps little when it is cleaned, and what is left of
/// several runs of segments goes into one, whose framing is that of one.
#[tokio::test]
async fn small_remains_of_cleaning_are_merged() {
    let disk = TestDisk::default();
    let mut bench = Bench::open(&disk).await.unwrap();
    let ops: Vec<Op> = (0..200).map(|key| Op::Put(format!("key{key}"), "v".repeat(30))).collect();
    for op in &ops {
        bench.apply(op).await.unwrap();
        bench.applier.commit().await.unwrap();
    }
    bench.clean().await.unwrap();
    let sizes = bench.store.shared.sizes();
    let dead = sizes.written - sizes.in_use;
    assert!(dead * 100 < sizes.written * 40, "{dead} of {} bytes are dead", sizes.written);
    bench.check(&super::model::Model::of(&ops), "merged").await;
}

/// Keys come and go beside others that stay, and now and then one of those changes: no old segment is worth
/// cleaning, and yet each has something dead, for whose sake all deletions above it would stay for ever.
#[tokio::test]
async fn records_of_deletions_do_not_pile_up() {
    let disk = TestDisk::default();
    let mut bench = Bench::open(&disk).await.unwrap();
    let stays = |key: usize| Op::Put(format!("stays{key:03}"), "v".repeat(90));
    let mut ops: Vec<Op> = (0..300).map(stays).collect();
    for op in &ops {
        bench.apply(op).await.unwrap();
    }
    bench.applier.commit().await.unwrap();
    bench.clean().await.unwrap();
    let before = bench.store.shared.sizes().written;
    for round in 0..60_usize {
        let begun = ops.len();
        for key in 0..20 {
            let key = format!("{}{round}/{key}", "goes".repeat(15));
            ops.push(Op::Put(key.clone(), "v".into()));
            ops.push(Op::Delete(key, String::new()));
        }
        ops.push(stays(round * 37 % 300));
        ops.push(Op::Compact(ops.len() as i64 - round as i64));
        for op in &ops[begun..] {
            bench.apply(op).await.unwrap();
        }
        bench.applier.commit().await.unwrap();
        bench.compact().await;
        bench.clean().await.unwrap();
        let sizes = bench.store.shared.sizes();
        assert!(sizes.written < before * 5 / 4, "round {round}: {} bytes, {before} before", sizes.written);
    }
    let model = super::model::Model::of(&ops);
    bench.check(&model, "at the end").await;
    let after = disk.killed();
    Bench::open(&after).await.unwrap().check(&model, "opened again").await;
}

/// With the sizes of production: no page has lost enough to be a whole block shorter, nor do two fit into one.
#[tokio::test]
async fn what_is_dead_here_and_there_is_given_back() {
    let disk = TestDisk::default();
    let options = || super::super::Options { segment_size: 256 << 10, ..Default::default() };
    let mut bench = Bench::open_with(&disk, options()).await.unwrap();
    let keys = (0..3000).chain((0..3000).step_by(6));
    let mut ops: Vec<Op> = keys.map(|key| Op::Put(format!("key{key:04}"), "v".repeat(256))).collect();
    ops.push(Op::Compact(ops.len() as i64 + 1));
    for some in ops.chunks(500) {
        for op in some {
            bench.apply(op).await.unwrap();
        }
        bench.applier.commit().await.unwrap();
    }
    bench.compact().await;
    bench.clean().await.unwrap();
    let census = super::super::census::take(&bench.store.shared).await;
    assert!(!census.is_above(5), "{} of {} bytes are dead", census.dead(), census.written());
    let opened = Bench::open_with(&disk.killed(), options()).await.unwrap();
    assert_eq!(opened.range(0).await.unwrap().kvs, bench.range(0).await.unwrap().kvs);
}
