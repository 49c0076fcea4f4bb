//! Three real processes on loopback: kill -9 any of them and lose nothing.
#![allow(clippy::disallowed_methods, clippy::unwrap_used)]

mod processes;

use processes::{Cluster, get, put, until};
use quorate::client::Client;
use quorate::env::net::{Channel, HttpOptions};
use quorate::proto::etcdserverpb as pb;
use std::time::{Duration, Instant};

/// Puts keys until `deadline`; returns those that were acknowledged.
async fn write(client: Client, prefix: String, deadline: Instant) -> Vec<String> {
    let mut acknowledged = Vec::new();
    for number in 0.. {
        if Instant::now() > deadline {
            break;
        }
        let key = format!("{prefix}{number}");
        if client.put(put(&key, &key)).await.is_ok() {
            acknowledged.push(key);
        }
    }
    acknowledged
}

async fn expect_all(client: &Client, keys: &[String]) {
    for key in keys {
        let response = client.range(get(key)).await.unwrap_or_else(|error| panic!("{key}: {error:?}"));
        assert_eq!(response.kvs.len(), 1, "{key} was acknowledged and is gone");
        assert_eq!(&response.kvs[0].value[..], key.as_bytes());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_members_lose_nothing_when_each_is_killed_in_turn() {
    let mut cluster = Cluster::new("three", 3);
    for member in 0..3 {
        cluster.ready(member).await;
    }
    let mut acknowledged = Vec::new();
    for victim in 0..3 {
        let others: Vec<usize> = (0..3).filter(|member| *member != victim).collect();
        let writers: Vec<_> = (0..4)
            .map(|writer| {
                let client = cluster.connect(&others);
                let deadline = Instant::now() + Duration::from_secs(4);
                tokio::spawn(write(client, format!("v{victim}w{writer}-"), deadline))
            })
            .collect();
        tokio::time::sleep(Duration::from_secs(1)).await;
        cluster.kill(victim);
        for writer in writers {
            acknowledged.extend(writer.await.unwrap());
        }
        cluster.start(victim);
        cluster.ready(victim).await;
    }
    assert!(acknowledged.len() > 50, "only {} puts were acknowledged", acknowledged.len());
    for member in 0..3 {
        expect_all(&cluster.connect(&[member]), &acknowledged).await;
    }
    let client = cluster.connect(&[0]);
    let revision = client.range(get("ready")).await.unwrap().header.unwrap().revision;
    let mut hashes = Vec::new();
    for endpoint in cluster.client.clone() {
        hashes.push(client.hash_kv(&endpoint, revision).await.unwrap().hash);
    }
    assert!(
        hashes.iter().all(|hash| *hash == hashes[0]),
        "members disagree at revision {revision}: {hashes:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_member_killed_at_once_after_its_answers_loses_nothing() {
    let mut cluster = Cluster::new("one", 1);
    cluster.ready(0).await;
    let mut acknowledged = Vec::new();
    let mut revision = 0;
    for round in 0..4 {
        let client = cluster.connect(&[0]);
        for number in 0..40 {
            let key = format!("r{round}-{number}");
            let response = client.put(put(&key, &key)).await.unwrap();
            revision = response.header.unwrap().revision;
            acknowledged.push(key);
        }
        let before = client.hash_kv(&cluster.client[0].clone(), revision).await.unwrap().hash;
        cluster.kill(0);
        cluster.start(0);
        cluster.ready(0).await;
        let client = cluster.connect(&[0]);
        let after = client.hash_kv(&cluster.client[0].clone(), revision).await.unwrap();
        assert_eq!((after.hash, after.hash_revision), (before, revision));
        assert_eq!(after.header.unwrap().revision, revision, "the revision did not move");
        expect_all(&client, &acknowledged).await;
    }
}

async fn members(client: &Client) -> Vec<pb::Member> {
    client.member_list(pb::MemberListRequest { linearizable: true }).await.unwrap().members
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_survivor_of_a_lost_majority_goes_on_alone_and_gets_company() {
    let mut cluster = Cluster::new("survivor", 3);
    for member in 0..3 {
        cluster.ready(member).await;
    }
    let survivor = cluster.connect(&[0]);
    let before = members(&survivor).await;

    // The others live: nobody is cut off from them.
    cluster.kill(0);
    cluster.flags = vec!["--force-new-cluster".to_owned()];
    cluster.start(0);
    assert!(!cluster.ended(0).success());
    assert!(cluster.log(0).contains("of 3 voting members are here"), "{}", cluster.log(0));
    cluster.flags.clear();
    cluster.start(0);
    cluster.ready(0).await;

    // What member 0 answered, it holds: up to the last put before the kill.
    let deadline = Instant::now() + Duration::from_secs(2);
    let writers =
        (0..4).map(|writer| tokio::spawn(write(cluster.connect(&[0]), format!("w{writer}-"), deadline)));
    let writers: Vec<_> = writers.collect();
    tokio::time::sleep(Duration::from_secs(1)).await;
    for member in 0..3 {
        cluster.kill(member);
    }
    cluster.flags = vec!["--force-new-cluster".to_owned()];
    cluster.start(0);
    let mut acknowledged = Vec::new();
    for writer in writers {
        acknowledged.extend(writer.await.unwrap());
    }
    cluster.ready(0).await;
    let survivor = cluster.connect(&[0]);
    expect_all(&survivor, &acknowledged).await;
    let alone = members(&survivor).await;
    assert_eq!(alone.len(), 1);
    assert!(before.contains(&alone[0]), "it is who it was");
    cluster.flags.clear();

    // Who comes back is told that it was removed, and ends.
    cluster.start(1);
    assert!(cluster.ended(1).success());
    assert!(cluster.log(1).contains("permanently removed from the cluster"), "{}", cluster.log(1));

    // Without the flag it goes on, and gets company, one after the other.
    cluster.kill(0);
    cluster.start(0);
    cluster.ready(0).await;
    let mut initial = format!("m0={}", cluster.peer[0]);
    for member in 1..3 {
        let peer_ur_ls = vec![cluster.peer[member].clone()];
        let begun = Instant::now();
        // The strict check wants each one connected for a while before the next.
        while let Err(error) = survivor
            .member_add(pb::MemberAddRequest { peer_ur_ls: peer_ur_ls.clone(), is_learner: false })
            .await
        {
            assert!(begun.elapsed() < processes::PATIENCE, "{error:?}");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        initial += &format!(",m{member}={}", cluster.peer[member]);
        std::fs::remove_dir_all(cluster.root.join(format!("m{member}"))).unwrap();
        cluster.flags =
            ["--initial-cluster", &initial, "--initial-cluster-state", "existing"].map(str::to_owned).into();
        cluster.start(member);
        cluster.ready(member).await;
        expect_all(&cluster.connect(&[member]), &acknowledged).await;
    }
    let after = members(&survivor).await;
    assert_eq!(after.len(), 3);
    let old = |member: &pb::Member| before.iter().any(|old| old.id == member.id);
    assert_eq!(after.iter().filter(|member| old(member)).count(), 1, "removed ids do not return");
}

fn copy(from: &std::path::Path, to: &std::path::Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let (path, name) = entry.map(|entry| (entry.path(), entry.file_name())).unwrap();
        match path.is_dir() {
            true => copy(&path, &to.join(name)),
            false => drop(std::fs::copy(&path, to.join(name)).unwrap()),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_does_not_start_on_an_old_copy_of_its_directory() {
    let mut cluster = Cluster::new("copy", 3);
    for member in 0..3 {
        cluster.ready(member).await;
    }
    let leader = cluster.connect(&[0]).status(&cluster.client[0]).await.unwrap().leader;
    let mut follower = 0;
    for member in 0..3 {
        let status = cluster.connect(&[member]).status(&cluster.client[member]).await.unwrap();
        if status.header.unwrap().member_id != leader {
            follower = member;
        }
    }
    let (data, old) = (cluster.root.join(format!("m{follower}")), cluster.root.join("old"));
    assert_eq!(cluster.terminate(follower).code(), None, "it ends by the signal");
    copy(&data, &old);
    cluster.start(follower);
    cluster.ready(follower).await;
    let client = cluster.connect(&[follower]);
    for number in 0..20 {
        client.put(put(&format!("key {number}"), "value")).await.unwrap();
    }
    cluster.kill(follower);
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&old, &data).unwrap();
    cluster.start(follower);
    assert_eq!(cluster.ended(follower).code(), Some(1));
    let log = cluster.log(follower);
    assert!(log.contains("the data directory is older than its member"), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_asked_to_stop_hands_over() {
    let mut cluster = Cluster::new("handover", 3);
    // On a busy machine an election may come between the look and the signal.
    for _ in 0..5 {
        for member in 0..3 {
            cluster.ready(member).await;
        }
        let status = async |cluster: &Cluster, member: usize| {
            cluster.connect(&[member]).status(&cluster.client[member]).await.ok()
        };
        let (leader, before) = until("somebody leads", || async {
            for member in 0..3 {
                let status = status(&cluster, member).await?;
                if status.header?.member_id == status.leader {
                    return Some((member, status));
                }
            }
            None
        })
        .await;
        cluster.terminate(leader);
        if cluster.log(leader).contains("leadership transfer finished") {
            let is_new = |now: &pb::StatusResponse| ![0, before.leader].contains(&now.leader);
            until("another one leads", || async { status(&cluster, (leader + 1) % 3).await.filter(is_new) })
                .await;
            return;
        }
        cluster.start(leader);
    }
    panic!("nobody hands over: {}", [0, 1, 2].map(|member| cluster.log(member)).join("\n"));
}

/// etcd waits for as long as the client does.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removal_without_a_leader_ends_by_itself() {
    let mut cluster = Cluster::with("unled", 2, &["--strict-reconfig-check=false"]);
    cluster.ready(0).await;
    cluster.ready(1).await;
    let client = cluster.connect(&[0]);
    let id = until("it tells who it is", || async { client.status(&cluster.client[1]).await.ok()?.header })
        .await
        .member_id;
    cluster.kill(1);
    until("nobody leads", || async {
        client.status(&cluster.client[0]).await.ok().filter(|status| status.leader == 0)
    })
    .await;
    // Without a deadline of the client's own.
    let channel =
        Channel::lazy(&cluster.client[0], HttpOptions { keepalive_interval: None, ..HttpOptions::default() });
    let mut patient = pb::cluster_client::ClusterClient::new(channel);
    let removal =
        tokio::time::timeout(processes::PATIENCE, patient.member_remove(pb::MemberRemoveRequest { id }));
    assert_eq!(
        removal.await.expect("the member gives up").unwrap_err().message(),
        "context deadline exceeded"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_directory_of_another_member_or_cluster_does_no_harm() {
    let (mut cluster, mut foreign) = (Cluster::new("mixed-up", 3), Cluster::new("foreign", 1));
    for member in [2, 0, 1] {
        cluster.ready(member).await;
    }
    foreign.ready(0).await;
    foreign.terminate(0);
    cluster.terminate(1);
    cluster.kill(2);
    let (second, third) = (cluster.root.join("m1"), cluster.root.join("m2"));
    std::fs::remove_dir_all(&third).unwrap();

    std::fs::rename(&second, &third).unwrap();
    cluster.start(2);
    assert_eq!(cluster.ended(2).code(), Some(1));
    assert!(cluster.log(2).contains("the data directory belongs to member"), "{}", cluster.log(2));
    std::fs::rename(&third, &second).unwrap();
    cluster.start(1);

    // As in etcd it runs, as what it was; the others have nothing to do with it.
    std::fs::rename(foreign.root.join("m0"), &third).unwrap();
    cluster.start(2);
    cluster.ready(2).await;
    let refuses = async || cluster.log(2).contains("request cluster ID mismatch").then_some(());
    until("it refuses who dials it", refuses).await;
    processes::put_through(&cluster.connect(&[0]), "ours", "1").await;
    assert!(cluster.connect(&[2]).range(get("ours")).await.unwrap().kvs.is_empty());
}
