//! From a directory and flags to a running member, and what stands beside that: a member that does not
//! run, and one that must not.
//!
//! **Invariants.** A directory has one identity for ever; what may have voted never starts as new; what is
//! found rotten is not served.

pub mod bootstrap;
pub mod first_start;
pub mod identity;
pub mod memory;
mod others;
mod repair;
pub mod rot;
pub mod start;
pub mod stopped;
pub mod survivor;
