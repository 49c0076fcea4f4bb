//! Every decoder of bytes that come from a disk, a file or a client, by name: for the fuzzer, and
//! for `tests/corpus.rs`, which feeds them what lies in `corpus/NAME`.

mod member;

use prost::Message;
use quorate::{
    machine::State,
    members::Members,
    proto::quorate::v1::StoreMark,
    server::{config_file::ConfigFile, settings::Settings},
};

pub type Decoder = fn(&[u8]);

pub const ALL: &[(&str, Decoder)] = &[
    ("authority", quorate::env::net::passes_in_any_pieces),
    ("bolt", quorate::bolt::fuzz::database),
    ("checkpoint_slice", quorate::mvcc::fuzz::slice),
    ("certificate", quorate::env::net::tls::reads_any_file),
    ("config_file", config_file),
    ("directory", quorate::pagefile::fuzz::directory),
    ("etcd_snapshot", quorate::backup::fuzz::etcd),
    ("frames", member::frames),
    ("json_body", quorate::api::gateway::reads_any_body),
    ("log_page", quorate::log::fuzz::replay),
    ("manifest", quorate::pagefile::fuzz::manifest),
    ("own_snapshot", quorate::backup::fuzz::own),
    ("page", quorate::pagefile::fuzz::page),
    ("peer_snapshot", member::snapshot),
    ("record_page", quorate::mvcc::fuzz::record_page),
    ("store_mark", store_mark),
    ("token", quorate::logins::reads_any_token),
];

/// What a file says becomes settings, or a mistake with a text.
fn config_file(bytes: &[u8]) {
    match ConfigFile::parse(bytes) {
        Ok(file) => {
            let settings = Settings::read(file);
            drop((settings.logging(), settings.config()));
        }
        Err(mistake) => assert!(!mistake.to_string().is_empty()),
    }
}

/// What a mark refuses is an answer; what it takes it gives back.
fn store_mark(bytes: &[u8]) {
    let Ok(mark) = StoreMark::decode(bytes) else { return };
    let mut state = State::new(Members::default());
    if state.load_mark(&mark).is_ok() {
        let again = state.mark();
        assert_eq!((again.applied_index, again.applied_term), (mark.applied_index, mark.applied_term));
    }
}
