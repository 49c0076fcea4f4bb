//! A member from its settings to its last log line: wiring, configuration
//! (flags and `ETCD_*` variables), start-up and shutdown order.
//!
//! [`start()`] and [`Server`] run unchanged in simulation; [`process`] is what
//! only production has: command line, signals, exit status. **Never** protocol
//! details: requests are `api`'s, replication is `replica`'s.

mod auth_token;
pub mod command_line;
mod compactor;
pub mod config;
pub mod config_file;
mod corruption;
mod data_dir;
pub mod features;
pub mod flags;
pub mod help;
pub mod logging;
mod ports;
#[cfg(not(madsim))]
pub mod process;
mod promotion;
mod rotation;
mod security;
pub mod settings;
mod spans;
mod start;
mod stop;
mod upgrade;
pub mod values;
mod yaml;

use crate::naming::initial_cluster;

pub use crate::env::net::Endpoint;
pub use compactor::Retention;
pub use config::{ClusterState, Config, ConfigError};
pub use corruption::Checks;
pub use features::Features;
pub use ports::Security;
#[doc(hidden)]
pub use start::still_entrance;
pub use start::{Server, StartError, start};
