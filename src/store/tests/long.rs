//! Entries that look at many keys or change them: the same answers and the same
//! records as in one go, and nobody sees a part of them.

use super::super::Options;
use super::bench::{Bench, small};
use super::model::Op;
use crate::env::task;
use crate::machine::{Refusal, Reply};
use crate::pagefile::test_disk::TestDisk;
use pb::{InternalRaftRequest, compare::CompareTarget, request_op::Request};
use quorate_proto::etcdserverpb as pb;

fn put(key: &str, value: &str) -> pb::RequestOp {
    let (key, value) = (key.to_owned().into(), value.to_owned().into());
    op(Request::RequestPut(pb::PutRequest { key, value, ..Default::default() }))
}

fn delete(key: &str, end: &str) -> pb::RequestOp {
    op(Request::RequestDeleteRange(gone(key, end, true)))
}

fn gone(key: &str, end: &str, prev_kv: bool) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key: key.to_owned().into(), range_end: end.to_owned().into(), prev_kv }
}

fn op(request: Request) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

/// Every kind of range that there is.
fn looks() -> Vec<pb::RequestOp> {
    let range = |key: &str, end: &str| pb::RangeRequest {
        key: key.to_owned().into(),
        range_end: end.to_owned().into(),
        ..Default::default()
    };
    let requests = [
        range("key", "l"),
        pb::RangeRequest { limit: 3, ..range("key", "l") },
        pb::RangeRequest { count_only: true, ..range("key", "l") },
        pb::RangeRequest { keys_only: true, ..range("\0", "\0") },
        pb::RangeRequest { sort_order: 2, limit: 4, ..range("key", "l") },
        pb::RangeRequest { sort_order: 1, sort_target: 4, keys_only: true, ..range("key", "l") },
        pb::RangeRequest { sort_target: 1, limit: 5, ..range("key", "l") },
        pb::RangeRequest { min_create_revision: 20, ..range("key", "l") },
        pb::RangeRequest { revision: 30, ..range("key", "l") },
        range("key004", ""),
    ];
    requests.into_iter().map(|range| op(Request::RequestRange(range))).collect()
}

fn txn(success: Vec<pb::RequestOp>) -> InternalRaftRequest {
    InternalRaftRequest { txn: Some(pb::TxnRequest { success, ..Default::default() }), ..Default::default() }
}

/// What is asked, one after the other.
fn requests() -> Vec<InternalRaftRequest> {
    let nested = |success| op(Request::RequestTxn(pb::TxnRequest { success, ..Default::default() }));
    let compare = |key: &str, target: CompareTarget, wanted| pb::Compare {
        key: key.to_owned().into(),
        range_end: "l".into(),
        target: target as i32,
        target_union: Some(wanted),
        ..Default::default()
    };
    use pb::compare::TargetUnion;
    let compares = [
        compare("key", CompareTarget::Value, TargetUnion::Value("v".into())),
        compare("key01", CompareTarget::Value, TargetUnion::Value("v".into())),
        compare("key", CompareTarget::Lease, TargetUnion::Lease(0)),
        compare("x", CompareTarget::Create, TargetUnion::CreateRevision(0)),
    ];
    let mut requests = vec![
        txn([vec![put("other", "1")], looks()].concat()),
        txn([vec![put("key004", "new"), put("key0045", "a new one")], looks()].concat()),
        txn([vec![delete("key002", "key006")], looks(), vec![put("key003", "again")], looks()].concat()),
        txn([vec![put("key007", "1"), delete("key006", "\0"), put("key009", "2")], looks()].concat()),
        txn(vec![put("key1", "1"), nested([vec![delete("key000", "key003")], looks()].concat())]),
        txn([vec![delete("nothing", "")], looks()].concat()),
        InternalRaftRequest { delete_range: Some(gone("key010", "key020", true)), ..Default::default() },
        InternalRaftRequest { delete_range: Some(gone("key020", "key025", false)), ..Default::default() },
    ];
    for compare in compares {
        let mut request = txn([vec![put("holds", "")], looks()].concat());
        let txn = request.txn.as_mut().unwrap();
        txn.compare = vec![compare.clone(), compare];
        txn.failure = [vec![put("fails", "")], looks()].concat();
        requests.push(request);
    }
    // Each tells what a page of its own may hold.
    let told = (0..30).map(|key| {
        let (key, value) = (format!("key{key:03}").into(), "later".into());
        op(Request::RequestPut(pb::PutRequest { key, value, prev_kv: true, ..Default::default() }))
    });
    requests.push(txn(vec![nested(told.collect()), nested(looks())]));
    requests.push(txn([vec![delete("\0", "\0")], looks()].concat()));
    requests
}

#[tokio::test]
async fn long_entries_answer_and_write_the_same_as_short_ones() {
    let mut all: Vec<(Vec<Result<Reply, Refusal>>, _)> = Vec::new();
    for look_keys in [1, 2, 1000] {
        let disk = TestDisk::default();
        let mut bench = Bench::open_with(&disk, Options { look_keys, ..small() }).await.unwrap();
        for key in 0..80 {
            bench.apply(&Op::Put(format!("key{:03}", key % 40), "v".repeat(key % 30))).await.unwrap();
        }
        bench.apply(&Op::Delete("key030".into(), "key038".into())).await.unwrap();
        let mut replies = Vec::new();
        for request in requests() {
            let applied = bench.request(&request).await.unwrap();
            let mut outcome = applied.outcome;
            let rest = applied.postponed.map(|postponed| bench.applier.rest(postponed));
            assert!(look_keys < 1000 || rest.is_none(), "one look is enough");
            if let Some(rest) = rest {
                // What comes later is not seen.
                bench.apply(&Op::Put("key005".into(), "later".into())).await.unwrap();
                bench.applier.commit().await.unwrap();
                rest.fill(outcome.as_mut().unwrap()).await.unwrap();
            } else {
                bench.apply(&Op::Put("key005".into(), "later".into())).await.unwrap();
            }
            replies.push(outcome);
        }
        all.push((replies, bench.records().await));
    }
    let (whole, rest) = all.split_last().unwrap();
    for (replies, records) in rest {
        for (position, (reply, expected)) in replies.iter().zip(&whole.0).enumerate() {
            assert_eq!(reply, expected, "request {position}");
        }
        assert_eq!(records, &whole.1);
    }
}

#[tokio::test]
async fn nobody_sees_a_part_of_a_long_entry() {
    let disk = TestDisk::default();
    let mut bench = Bench::open_with(&disk, Options { look_keys: 1, ..small() }).await.unwrap();
    for key in 0..300 {
        bench.apply(&Op::Put(format!("key{key:03}"), "v".into())).await.unwrap();
    }
    let (store, early) = (bench.store.clone(), bench.store.view());
    let request =
        InternalRaftRequest { delete_range: Some(gone("key100", "key290", false)), ..Default::default() };
    let ended = std::cell::Cell::new(false);
    let changing = async {
        bench.request(&request).await.unwrap();
        ended.set(true);
    };
    let looking = async {
        let mut in_between = 0;
        while !ended.get() {
            let all = pb::RangeRequest { key: "key".into(), range_end: "l".into(), ..Default::default() };
            let few = pb::RangeRequest { limit: 2, ..all.clone() };
            let (changing, view) = (store.shared.state().mvcc().is_changing(), store.view());
            let few = store.range(&few).await.unwrap();
            let seen = view.slice(b"key", b"l", 0, 1000, true).await.unwrap().kvs.len();
            let count = view.count(b"key", b"l", 0).await.unwrap();
            for (revision, count) in [
                (view.revision(), seen as i64),
                (view.revision(), count as i64),
                (few.header.unwrap().revision, few.count),
            ] {
                assert_eq!(count, if revision == 301 { 300 } else { 110 }, "at {revision}");
            }
            assert!(!changing || view.revision() == 301);
            in_between += u32::from(changing);
            task::yield_now().await;
        }
        in_between
    };
    let ((), in_between) = futures::join!(changing, looking);
    assert!(in_between > 0, "somebody looked while it was carried out");
    assert_eq!(store.view().count(b"key", b"l", 0).await.unwrap(), 110);
    assert_eq!(early.count(b"key", b"l", 0).await.unwrap(), 300);
}

#[tokio::test]
async fn who_waits_to_write_comes_between_two_looks() {
    let bench = Bench::open(&TestDisk::default()).await.unwrap();
    let shared = &*bench.store.shared;
    for index in 1..100 {
        std::thread::scope(|threads| {
            let look = shared.state();
            threads.spawn(|| shared.state_mut().applied.0 = index);
            while shared.state.try_read().is_some() {
                std::thread::yield_now();
            }
            drop(look);
            assert_eq!(shared.state().applied.0, index);
        });
    }
}
