//! Which simulated links are cut, for what madsim's network lets through.
//!
//! madsim delivers the end of a stream across a clogged link and turns a
//! connect across one into an immediate refusal. The fault injector tells this
//! plug-in of every clog it sets in `NetSim`, by address, and [`super::Stream`]
//! and [`super::connect`] hold such things back while the link is cut.
//! The seed driver must install it (`Runtime::add_simulator::<Links>`).

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex},
    time::Duration,
};

/// How often something held back by a cut link tries again.
pub(super) const RETRANSMIT: Duration = Duration::from_millis(100);

/// The cut links of this simulation.
#[derive(Default)]
pub struct Links(Mutex<State>);

#[derive(Default)]
struct State {
    /// (from, to): nothing sent by `from` reaches `to`.
    cut: BTreeSet<(IpAddr, IpAddr)>,
    /// Something between them ends their connections and refuses new ones, though both live.
    barred: BTreeSet<(IpAddr, IpAddr)>,
    /// Connections to these ports break once they have brought so many bytes.
    frayed: BTreeMap<SocketAddr, usize>,
    /// Where each node lives, as far as known; keyed by the node id's text, as the id has no order.
    addresses: BTreeMap<String, IpAddr>,
}

impl madsim::plugin::Simulator for Links {
    fn new(_: &madsim::rand::GlobalRng, _: &madsim::time::TimeHandle, _: &madsim::Config) -> Self {
        Links::default()
    }
}

impl Links {
    /// The plug-in of the running simulation.
    pub fn get() -> Arc<Links> {
        madsim::plugin::simulator()
    }

    /// Cuts or heals the direction `from` → `to`.
    pub fn cut(&self, from: IpAddr, to: IpAddr, cut: bool) {
        let mut state = self.0.lock().expect("no panic while links are locked");
        if cut {
            state.cut.insert((from, to));
        } else {
            state.cut.remove(&(from, to));
        }
    }

    /// Bars two nodes from each other, or lets them again.
    pub fn bar(&self, one: IpAddr, other: IpAddr, barred: bool) {
        let mut state = self.0.lock().expect("no panic while links are locked");
        for pair in [(one, other), (other, one)] {
            if barred {
                state.barred.insert(pair);
            } else {
                state.barred.remove(&pair);
            }
        }
    }

    pub fn is_barred(&self, one: IpAddr, other: IpAddr) -> bool {
        self.0.lock().expect("no panic while links are locked").barred.contains(&(one, other))
    }

    /// From now on each connection to this port breaks once it has brought so many bytes; `None`: no longer.
    pub fn fray(&self, port: SocketAddr, bytes: Option<usize>) {
        let mut state = self.0.lock().expect("no panic while links are locked");
        match bytes {
            Some(bytes) => state.frayed.insert(port, bytes),
            None => state.frayed.remove(&port),
        };
    }

    /// Bytes until a connection to this port breaks that has brought so many; `None`: it holds.
    pub(super) fn left(&self, port: SocketAddr, brought: usize) -> Option<usize> {
        let state = self.0.lock().expect("no panic while links are locked");
        state.frayed.get(&port).map(|bytes| bytes.saturating_sub(brought))
    }

    /// Heals everything.
    pub fn heal(&self) {
        let mut state = self.0.lock().expect("no panic while links are locked");
        state.cut.clear();
        state.barred.clear();
        state.frayed.clear();
    }

    /// Whether nothing sent by `from` reaches `to`.
    pub fn is_cut(&self, from: IpAddr, to: IpAddr) -> bool {
        self.0.lock().expect("no panic while links are locked").cut.contains(&(from, to))
    }

    /// Whether either direction is cut: no handshake and no reset gets through.
    pub fn is_apart(&self, one: IpAddr, other: IpAddr) -> bool {
        self.is_cut(one, other) || self.is_cut(other, one)
    }

    /// Tells where a node lives. Without this it is learnt from the node's
    /// first stream, and a connect before that is not held back.
    pub fn place(&self, node: madsim::task::NodeId, address: IpAddr) {
        if !address.is_loopback() && !address.is_unspecified() {
            let mut state = self.0.lock().expect("no panic while links are locked");
            state.addresses.insert(node.to_string(), address);
        }
    }

    /// The address of the node that asks.
    pub(super) fn own_address(&self) -> Option<IpAddr> {
        let node = madsim::plugin::node().to_string();
        self.0.lock().expect("no panic while links are locked").addresses.get(&node).copied()
    }
}
