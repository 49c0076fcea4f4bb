//! The cluster gets other members while everything else happens to it: one takes another's place, it grows, it
//! shrinks, a learner inherits from a voter.
//!
//! An operator asks the members that stay, again and again; the world takes old machines away and starts new ones
//! when the operator says so. One change at a time. **Never** judges what comes of it, but that it ends once
//! everything healed.

use super::{MS, World, ending::Ending, faults::Act, violation};
use crate::cluster::{PEER_PORT, State, client_url, peer_url};
use crate::disk::DiskSim;
use crate::journal::note;
use crate::plan::Joins;
use crate::secure;
use crate::time::{now_ns, pass, until};
use futures::{FutureExt, future::BoxFuture};
use quorate::env::net::Channel;
use quorate::members::{HEIR, PROMOTE_AFTER};
use quorate_proto::etcdserverpb::{self as pb, cluster_client::ClusterClient};
use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};
use tokio::sync::{Notify, oneshot};
use tonic::{Code, Status};

/// A change of the membership that is not answered by then is asked for again.
const CHANGE_LASTS: Duration = Duration::from_secs(8);
const PAUSE: Duration = Duration::from_millis(200);
/// A removed member runs on for so long at most, in ms, before its machine is taken away.
const STAYS_MS_MAX: u64 = 4_000;
/// With fewer voters, one that is gone for good leaves no quorum to remove it.
const VOTERS_THAT_LOSE_ONE: usize = 3;

/// What is under way.
pub(super) struct Reshaping {
    /// The machine whose member goes, and whether it dies before that.
    leaves: Option<(usize, bool)>,
    /// The machine on which another one begins.
    comes: Option<usize>,
    is_removed: bool,
    /// To tell the operator that the old machine is gone.
    cleared: Option<oneshot::Sender<()>>,
}

enum Word {
    /// Whoever is to take a place is there: the other one may go.
    HeirIsThere,
    Removed,
    /// The new one may start, with this id and this cluster.
    Added(u64, String),
    Done,
}

/// What the operator says.
#[derive(Default)]
pub(super) struct News {
    words: Mutex<Vec<Word>>,
    bell: Notify,
}

impl News {
    fn say(&self, word: Word) {
        self.words.lock().unwrap_or_else(PoisonError::into_inner).push(word);
        self.bell.notify_one();
    }

    fn take(&self) -> Vec<Word> {
        std::mem::take(&mut *self.words.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Completes when there may be some.
    pub async fn rung(&self) {
        self.bell.notified().await;
    }
}

impl World {
    /// Machines whose members are in the cluster, while nothing is under way.
    fn taking_part(&self) -> Vec<usize> {
        self.cluster.numbers().filter(|number| self.cluster.state(*number) != State::Away).collect()
    }

    fn may_leave(&self, number: usize) -> bool {
        !self.is_reshaping() && !matches!(self.cluster.state(number), State::Lost | State::Away)
    }

    pub(super) fn is_reshaping(&self) -> bool {
        self.reshaping.is_some() || self.disaster.is_some()
    }

    pub(super) fn replace(&mut self, number: usize, alive: bool, joins: Joins) {
        if self.may_leave(number) {
            let dies = !alive && self.taking_part().len() >= VOTERS_THAT_LOSE_ONE;
            self.reshape(Some((number, dies)), Some(number), joins);
        }
    }

    pub(super) fn grow(&mut self, joins: Joins) {
        let free = self.cluster.numbers().find(|number| self.cluster.state(*number) == State::Away);
        if free.is_some() && !self.is_reshaping() {
            self.reshape(None, free, joins);
        }
    }

    pub(super) fn shrink(&mut self, number: usize, alive: bool) {
        let members = self.taking_part().len();
        if self.may_leave(number) && members > 1 {
            self.reshape(Some((number, !alive && members >= VOTERS_THAT_LOSE_ONE)), None, Joins::Votes);
        }
    }

    /// A learner begins on a free machine and takes the place of a voter.
    pub(super) fn inherit(&mut self, number: usize, alive: bool) {
        let free = self.cluster.numbers().find(|number| self.cluster.state(*number) == State::Away);
        if self.may_leave(number) && free.is_some() && self.taking_part().len() >= VOTERS_THAT_LOSE_ONE {
            self.reshape(Some((number, !alive)), free, Joins::Inherits);
        }
    }

    pub(super) fn update(&mut self, number: usize, second: bool) {
        if !self.may_leave(number) {
            return;
        }
        // It sorts first, and so is tried first.
        let unused = peer_url(number).replace(&format!(":{PEER_PORT}"), ":1380");
        let peer_ur_ls = second.then_some(unused).into_iter().chain([peer_url(number)]).collect();
        let request = pb::MemberUpdateRequest { id: self.cluster.id_of(number), peer_ur_ls };
        let place = Place { old: None, comes: None, joins: Joins::Votes, others: self.taking_part() };
        self.reshaping = Some(Reshaping { leaves: None, comes: None, is_removed: false, cleared: None });
        let news = self.news.clone();
        drop(self.operate(move |_| async move {
            place.insist(|cluster| update(cluster, request.clone()).boxed()).await;
            news.say(Word::Done);
        }));
    }

    fn reshape(&mut self, leaves: Option<(usize, bool)>, comes: Option<usize>, joins: Joins) {
        let old = leaves.map(|(number, _)| self.cluster.id_of(number));
        let others = self.taking_part().into_iter().filter(|other| Some(*other) != leaves.map(|one| one.0));
        let place = Place { old, comes, joins, others: others.collect() };
        let (cleared, gone) = oneshot::channel();
        self.reshaping = Some(Reshaping { leaves, comes, is_removed: false, cleared: Some(cleared) });
        if joins != Joins::Inherits {
            self.let_go();
        }
        if let Some((number, false)) = leaves
            && self.taking_part().len() == 2
            && self.dice.chance(0.5)
        {
            // It dies somewhere on the way, and the other one may need its vote to hear that it is gone.
            DiskSim::get().freeze_after(self.cluster.node(number), self.dice.between(1, 40));
            self.doomed.insert(number, (false, self.dice.between(50, 500)));
        }
        let news = self.news.clone();
        drop(self.operate(move |_| async move { place.change(gone, &news).await }));
    }

    /// Who is to go dies, or learns of its removal while it runs.
    fn let_go(&mut self) {
        match self.reshaping.as_ref().and_then(|reshaping| reshaping.leaves) {
            Some((number, true)) => self.cluster.take_away(number),
            Some((number, false)) => self.cluster.let_go(number),
            None => {}
        }
    }

    pub(super) fn see_to_news(&mut self) {
        for word in self.news.take() {
            let Some(reshaping) = &mut self.reshaping else { return };
            match word {
                Word::HeirIsThere => self.let_go(),
                Word::Removed => {
                    reshaping.is_removed = true;
                    let after = self.dice.between(0, STAYS_MS_MAX) * MS;
                    self.plan_at(now_ns() + after, Act::Clear);
                }
                Word::Added(id, initial) => {
                    let number = reshaping.comes.expect("somebody comes who was added");
                    note(|| format!("n{number} begins anew as {id:x}, with {initial}"));
                    self.cluster.bring(number, id, initial);
                }
                Word::Done => self.reshaped(),
            }
        }
    }

    fn reshaped(&mut self) {
        let Some(Reshaping { leaves, comes, .. }) = self.reshaping.take() else { return };
        match (leaves, comes) {
            (Some((old, _)), Some(new)) if old == new => {
                quorate::reached!("a member was replaced");
                self.replaced.insert(old);
                if self.replaced.len() == self.cluster.len() {
                    quorate::reached!("every member was replaced");
                }
            }
            (Some(_), Some(_)) => quorate::reached!("a learner took a voter's place"),
            (None, None) => quorate::reached!("a member was updated"),
            (None, _) if self.taking_part().len() == VOTERS_THAT_LOSE_ONE => {
                quorate::reached!("a cluster grew to three");
            }
            (_, None) if self.taking_part().len() == 1 => quorate::reached!("a cluster shrank to one"),
            _ => {}
        }
    }

    /// The removed member's machine is taken away, once.
    pub(super) fn clear(&mut self) {
        if let Some(reshaping) = &mut self.reshaping
            && reshaping.is_removed
            && let Some((number, _)) = reshaping.leaves
            && let Some(cleared) = reshaping.cleared.take()
        {
            self.cluster.take_away(number);
            // The operator's machine never dies.
            let _ = cleared.send(());
        }
    }

    /// What was begun is brought to its end, now that nothing is wrong any more.
    pub(super) async fn reshape_to_the_end(&mut self, ending: &mut Ending) {
        let deadline = now_ns() + self.plan.head.liveness_ms * MS;
        let (news, exits) = (self.news.clone(), self.cluster.exits.clone());
        loop {
            self.clear();
            self.see_to_survivor();
            if !self.is_reshaping() {
                return;
            }
            if now_ns() >= deadline {
                let sentence = "the members could not be changed after everything healed".to_owned();
                ending.violations.push(violation("LIVE", sentence));
                return;
            }
            tokio::select! {
                biased;
                () = exits.rung() => {
                    self.see_to_exits();
                    self.boot_all();
                }
                () = news.rung() => self.see_to_news(),
                () = until(now_ns() + 100 * MS) => {}
            }
        }
    }
}

/// One change, and the members that stay.
struct Place {
    /// Who goes.
    old: Option<u64>,
    /// Where one begins.
    comes: Option<usize>,
    joins: Joins,
    others: Vec<usize>,
}

impl Place {
    async fn change(self, gone: oneshot::Receiver<()>, news: &News) {
        let mut heir = None;
        if self.joins == Joins::Inherits {
            heir = Some(self.join(news).await);
            news.say(Word::HeirIsThere);
        }
        if let Some(old) = self.old {
            self.insist(|cluster| remove(cluster, old, heir).boxed()).await;
            if let Some(heir) = heir {
                // The promise outlives whoever was asked.
                self.insist(|cluster| shown(cluster, heir, |member| !member.is_learner).boxed()).await;
            }
            news.say(Word::Removed);
            if gone.await.is_err() {
                return;
            }
        }
        if heir.is_none() {
            self.join(news).await;
        }
        news.say(Word::Done);
    }

    /// Adds a member where one is to begin, and waits until it is there.
    async fn join(&self, news: &News) -> u64 {
        let Some(number) = self.comes else { return 0 };
        let joins = self.joins;
        let (id, initial) = self.insist(|cluster| add(cluster, peer_url(number), joins).boxed()).await;
        news.say(Word::Added(id, initial));
        self.insist(|cluster| shown(cluster, id, |member| !member.client_ur_ls.is_empty()).boxed()).await;
        match joins {
            Joins::Votes | Joins::Inherits => {}
            Joins::Promoted => {
                self.insist(|cluster| promote(cluster, id).boxed()).await;
                quorate::reached!("a learner was promoted");
            }
            Joins::ByItself(_) => {
                self.insist(|cluster| shown(cluster, id, |member| !member.is_learner).boxed()).await;
            }
        }
        id
    }

    /// Asks one member after the other, for as long as it takes.
    async fn insist<T>(&self, ask: impl Fn(Cluster) -> BoxFuture<'static, Result<T, Status>>) -> T {
        for other in self.others.iter().cycle() {
            match ask(Cluster::new(Channel::lazy(&client_url(*other), secure::http()))).await {
                Ok(answer) => return answer,
                Err(status) => note(|| format!("n{other} does not change the members: {status}")),
            }
            pass(PAUSE).await;
        }
        unreachable!("a cluster that changes has members that stay")
    }
}

type Cluster = ClusterClient<Channel>;

async fn remove(mut cluster: Cluster, id: u64, heir: Option<u64>) -> Result<(), Status> {
    let mut request = within(pb::MemberRemoveRequest { id });
    if let Some(heir) = heir {
        request.metadata_mut().insert(HEIR, heir.into());
    }
    match cluster.member_remove(request).await {
        // An earlier try did it.
        Err(status) if status.code() != Code::NotFound => Err(status),
        _ => Ok(()),
    }
}

async fn update(mut cluster: Cluster, request: pb::MemberUpdateRequest) -> Result<(), Status> {
    cluster.member_update(within(request.clone())).await?;
    shown(cluster, request.id, |member| member.peer_ur_ls == request.peer_ur_ls).await
}

/// The new member's id, and what it is to be told of the cluster.
async fn add(mut cluster: Cluster, url: String, joins: Joins) -> Result<(u64, String), Status> {
    let is_learner = joins != Joins::Votes;
    let mut request = within(pb::MemberAddRequest { peer_ur_ls: vec![url.clone()], is_learner });
    if let Joins::ByItself(seconds) = joins {
        request.metadata_mut().insert(PROMOTE_AFTER, seconds.into());
    }
    let members = match cluster.member_add(request).await {
        Ok(reply) => reply.into_inner().members,
        // Perhaps by an earlier try.
        Err(status) => {
            let members = list(&mut cluster).await?;
            let is_there = members.iter().any(|member| member.peer_ur_ls.contains(&url));
            is_there.then_some(members).ok_or(status)?
        }
    };
    let added = members.iter().find(|member| member.peer_ur_ls.contains(&url)).map(|member| member.id);
    let urls = members.iter().flat_map(|member| &member.peer_ur_ls);
    let initial: Vec<String> = urls.map(|url| format!("{}={url}", host(url))).collect();
    Ok((added.ok_or_else(|| Status::unavailable("a member lags"))?, initial.join(",")))
}

/// Machines are named as their members are.
fn host(url: &str) -> &str {
    url.rsplit("//").next().and_then(|address| address.split(':').next()).unwrap_or_default()
}

async fn list(cluster: &mut Cluster) -> Result<Vec<pb::Member>, Status> {
    Ok(cluster.member_list(within(pb::MemberListRequest { linearizable: true })).await?.into_inner().members)
}

/// `Ok`: the member is there, and is what it is to be.
async fn shown(
    mut cluster: Cluster,
    id: u64,
    is_so: impl Fn(&pb::Member) -> bool + Send,
) -> Result<(), Status> {
    let members = list(&mut cluster).await?;
    let is_so = members.iter().any(|member| member.id == id && is_so(member));
    is_so.then_some(()).ok_or_else(|| Status::unavailable("not yet"))
}

async fn promote(mut cluster: Cluster, id: u64) -> Result<(), Status> {
    match cluster.member_promote(within(pb::MemberPromoteRequest { id })).await {
        Err(status) if !status.message().ends_with("can only promote a learner member") => Err(status),
        _ => Ok(()),
    }
}

fn within<T>(message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.set_timeout(CHANGE_LASTS);
    request
}
