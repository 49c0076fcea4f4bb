//! Learners and releases, on loopback: one waits for a place, members of two releases are one cluster.
#![allow(clippy::disallowed_methods, clippy::unwrap_used)]

mod processes;

use processes::{Cluster, PATIENCE, get, put, until};
use quorate::client::{Client, ClientOptions};
use quorate::env::os;
use quorate::members::release::Release;
use quorate::proto::etcdserverpb as pb;
use quorate::server::{Config, Server};
use std::path::Path;
use std::time::Duration;

async fn members(client: &Client) -> Vec<pb::Member> {
    client.member_list(pb::MemberListRequest { linearizable: true }).await.unwrap().members
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_reads_along_and_takes_the_place_of_a_dead_voter() {
    let mut cluster = Cluster::new("heir", 3);
    for member in 0..3 {
        cluster.ready(member).await;
    }
    let client = cluster.connect(&[0, 1]);
    let dead = members(&client).await.into_iter().find(|member| member.name == "m2").unwrap().id;

    // It is started before anybody has added it: it asks again for a while.
    tokio::time::sleep(Duration::from_secs(5)).await;
    cluster.more();
    cluster.flags = ["--initial-cluster-state", "existing", "--learner-reads"].map(str::to_owned).into();
    cluster.start(3);
    until("the learner asks", || async {
        cluster.log(3).contains("does not know this member yet").then_some(())
    })
    .await;
    let request = pb::MemberAddRequest { peer_ur_ls: vec![cluster.peer[3].clone()], is_learner: true };
    // Each member must have been connected for a while.
    let added = until("the learner is added", async || client.member_add(request.clone()).await.ok()).await;
    let learner = added.member.unwrap().id;

    client.put(put("key", "value")).await.unwrap();
    let beside = cluster.connect(&[3]);
    let local = pb::RangeRequest { serializable: true, ..get("key") };
    until("the learner holds the key", || async {
        beside.range(local.clone()).await.ok().filter(|reply| reply.count == 1)
    })
    .await;
    assert!(beside.range(get("key")).await.is_err(), "it answers only from what it has");
    let from_the_first =
        pb::WatchCreateRequest { key: "key".into(), start_revision: 1, ..Default::default() };
    let mut watcher = beside.watch(from_the_first).await.unwrap();
    let update = tokio::time::timeout(PATIENCE, watcher.next()).await.unwrap().unwrap();
    assert_eq!(update.events.len(), 1);

    cluster.kill(2);
    until("the place is taken", || async { client.member_replace(dead, learner).await.ok() }).await;
    cluster.ready(3).await;
    let after = members(&client).await;
    assert_eq!(after.len(), 3);
    assert!(after.iter().all(|member| !member.is_learner && member.id != dead), "{after:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_two_learners_one_is_promoted_when_ready_and_one_takes_a_place() {
    // The strict check would have everybody wait five seconds for each change.
    let mut cluster = Cluster::with("learners", 1, &["--max-learners=2", "--strict-reconfig-check=false"]);
    cluster.ready(0).await;
    let (client, endpoint) = (cluster.connect(&[0]), cluster.client[0].clone());
    let member = |words: &str| {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_quoratectl"));
        command.args(["--endpoints", &endpoint, "--command-timeout=60s", "member"]);
        let output = command.args(words.split(' ')).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    for (nth, promise) in [(1, " --promote-when-ready=1"), (2, "")] {
        cluster.more();
        let said = member(&format!("add m{nth} --peer-urls {} --learner{promise}", cluster.peer[nth]));
        assert!(said.contains("added as learner"), "{said}");
    }
    let said = member("add m3 --peer-urls http://127.0.0.1:1 --learner");
    assert!(said.contains("too many learner members"), "{said}");

    cluster.flags.push("--initial-cluster-state=existing".to_owned());
    cluster.start(1);
    cluster.start(2);
    let listed =
        async || Some(client.member_list(pb::MemberListRequest { linearizable: true }).await.ok()?.members);
    let id = async |name: &str, is_learner: bool| {
        let found = listed().await?.into_iter().find(|member| member.name == name)?;
        (found.is_learner == is_learner).then_some(found.id)
    };
    let old = until("the promise is kept", || id("m1", false)).await;
    let heir = until("the other one still learns", || id("m2", true)).await;
    // A change that meets an election is in doubt: the list tells.
    until("the voter goes", || async {
        let said = member(&format!("replace {old:x} {heir:x}"));
        assert!(said.contains("Error: ") || said.contains(&format!("{heir:x} promoted in")), "{said}");
        listed().await?.iter().all(|member| member.id != old).then_some(())
    })
    .await;
    until("its place is taken", || id("m2", false)).await;
    assert!(cluster.ended(1).success());
}

/// A member of a release, in this process.
async fn start(root: &Path, cluster: &Cluster, member: usize, minor: u32) -> Result<Server, String> {
    let url = |text: &str| vec![text.parse().unwrap()];
    let client = format!("http://{}", cluster.client[member]);
    let initial: Vec<String> =
        cluster.peer.iter().enumerate().map(|(at, url)| format!("m{at}={url}")).collect();
    let mut config = Config {
        name: format!("m{member}"),
        data_dir: root.join(format!("m{member}")),
        listen_peer_urls: url(&cluster.peer[member]),
        advertise_peer_urls: url(&cluster.peer[member]),
        listen_client_urls: url(&client),
        advertise_client_urls: url(&client),
        initial_cluster: initial.join(","),
        ..Config::default()
    };
    config.store.release = Release { major: 3, minor };
    quorate::server::start(config, os::env(1)).await.map_err(|error| error.to_string())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_of_two_releases_are_one_cluster() {
    let cluster = Cluster::with("releases", 0, &[]).of(3);
    let root = cluster.root.clone();
    let begin = |member, minor| start(&root, &cluster, member, minor);
    let (old, one, two) = tokio::join!(begin(0, 7), begin(1, 8), begin(2, 8));
    let (old, one, two) = (old.unwrap(), one.unwrap(), two.unwrap());
    let version = async |server: &Server, wanted: &str| {
        let store = server.replica().store().clone();
        until(wanted, || async { (store.cluster_version() == wanted).then_some(()) }).await;
    };
    version(&one, "3.7.0").await;
    old.stop().await;
    let new = begin(0, 8).await.unwrap();
    version(&one, "3.8.0").await;

    // Nobody goes back but where the cluster does.
    new.stop().await;
    let refused = begin(0, 7).await.err().unwrap();
    assert!(refused.contains("server version is lower than determined cluster version"), "{refused}");
    let client = Client::new(cluster.client[1..].to_vec(), ClientOptions::default(), os::env(1));
    let enable = pb::DowngradeRequest { action: 1, version: "3.7".to_owned() };
    assert_eq!(client.downgrade(enable).await.unwrap().version, "3.8");
    let new = begin(0, 8).await.unwrap();
    version(&new, "3.7.0").await;
    let mut back = Vec::new();
    for (member, server) in [new, one, two].into_iter().enumerate() {
        server.stop().await;
        back.push(begin(member, 7).await.unwrap());
    }
    until("the downgrade is over", || async {
        let status = client.status(&cluster.client[1]).await.ok()?;
        (!status.downgrade_info?.enabled).then_some(())
    })
    .await;
}
