//! Where the other members are, for the day on which the store does not open and cannot say it.
//!
//! Those of the identity, until members change; from then on those of the file `others` beside it, as JSON:
//! `[[id, "peer URL"], ...]`. **Never** more than a hint whom to ask: no start fails for it.

use super::identity::Known;
use crate::{
    env::{
        Disk,
        disk::{put_in_place, read_whole},
    },
    members::Members,
};
use std::path::Path;

const FILE: &str = "others";

pub struct Others {
    member_id: u64,
    pub urls: Vec<(u64, String)>,
}

impl Others {
    pub async fn read(disk: &dyn Disk, dir: &Path, known: &Known) -> Others {
        let written =
            read_whole(disk, &dir.join(FILE)).await.ok().and_then(|json| serde_json::from_slice(&json).ok());
        let urls = written.unwrap_or_else(|| known.as_members().others(known.member_id));
        Others { member_id: known.member_id, urls }
    }

    /// Writes down what has changed. Who has not read of its own joining yet knows nothing newer.
    pub async fn follow(&mut self, disk: &dyn Disk, dir: &Path, members: &Members) {
        let urls = members.others(self.member_id);
        if urls == self.urls || !members.members.contains_key(&self.member_id) {
            return;
        }
        let json = serde_json::to_vec(&urls).expect("plain text and numbers");
        if let Err(error) = put_in_place(disk, dir, FILE, json.into()).await {
            tracing::warn!(%error, "cannot write down where the other members are");
        }
        self.urls = urls;
    }
}
