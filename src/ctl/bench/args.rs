//! The load generator's flags.

use crate::layout::flags::duration;
use clap::{Args, Subcommand};
use std::time::Duration;

#[derive(Subcommand, Debug)]
pub enum Bench {
    /// Puts keys.
    Put(BenchLoad),
    /// Gets single keys.
    Range(BenchLoad),
    /// Txns of puts.
    Txn(BenchLoad),
    /// Puts, each one only if its key is as this caller left it.
    Update(BenchLoad),
    /// Renews leases, one for each caller.
    KeepAlive(BenchLoad),
    /// Grants leases of an hour, and puts a key with each.
    Lease(BenchLoad),
    /// Updates keys while others watch them.
    Watch(BenchWatch),
}

/// Watchers that are there before the load begins.
#[derive(Args, Debug, Clone)]
pub struct BenchWatch {
    #[command(flatten)]
    pub load: BenchLoad,
    #[arg(long, default_value_t = 100)]
    pub watchers: u64,
    /// Streams that they share.
    #[arg(long, default_value_t = 10)]
    pub streams: u64,
    /// Neighbouring keys that each of them watches; the next one watches the keys behind.
    #[arg(long, default_value_t = 1)]
    pub watched_keys: u64,
    /// They watch keys that nobody puts.
    #[arg(long)]
    pub idle: bool,
    #[arg(long)]
    pub progress_notify: bool,
}

/// A load: sizes in bytes, times as 10s or 500ms.
#[derive(Args, Debug, Clone)]
pub struct BenchLoad {
    /// Connections, spread over the endpoints.
    #[arg(long, default_value_t = 10)]
    pub connections: usize,
    /// Concurrent callers, spread over the connections.
    #[arg(long, default_value_t = 100)]
    pub clients: usize,
    #[arg(long, default_value_t = 32)]
    pub key_size: usize,
    #[arg(long, default_value_t = 256)]
    pub val_size: usize,
    /// Number of distinct keys.
    #[arg(long, default_value_t = 10_000)]
    pub key_space: u64,
    /// Keys one after the other instead of at random.
    #[arg(long)]
    pub sequential: bool,
    /// Calls in all (0: by duration).
    #[arg(long, default_value_t = 0)]
    pub total: u64,
    #[arg(long, default_value = "10s", value_parser = duration)]
    pub duration: Duration,
    /// Calls a second at most (0 = as fast as it goes).
    #[arg(long, default_value_t = 0)]
    pub rate: u64,
    /// Serializable reads (range only).
    #[arg(long)]
    pub serializable: bool,
    /// One key in so many is put with its caller's lease (update and watch only; 0: none).
    #[arg(long, default_value_t = 0)]
    pub leased: u64,
    /// Puts in each txn (txn only).
    #[arg(long, default_value_t = 8)]
    pub txn_ops: usize,
}
