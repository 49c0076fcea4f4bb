//! What the fuzzer begins with, and what is near it: a test wherever there is no fuzzer.
#![cfg(not(madsim))]
#![allow(clippy::unwrap_used, clippy::disallowed_methods)]

// Where the disk in memory looks for it.
use quorate::env;
use std::{fs, path::Path};

#[path = "fuzz/decoders.rs"]
mod decoders;

/// Changed places of one input, at most: large ones are changed here and there.
const PLACES_MAX: usize = 300;
/// The same where each try makes a connection or a store.
const COSTLY_PLACES_MAX: usize = 30;

#[test]
fn every_decoder_takes_its_corpus_and_what_is_near_it() {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fuzz/corpus");
    let mut names: Vec<String> = fs::read_dir(&corpus)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    for (name, decode) in decoders::ALL {
        names.retain(|other| other != name);
        let inputs: Vec<_> = fs::read_dir(corpus.join(name)).into_iter().flatten().collect();
        assert!(!inputs.is_empty(), "{name} has no corpus");
        let places = if ["frames", "peer_snapshot"].contains(name) { COSTLY_PLACES_MAX } else { PLACES_MAX };
        for input in inputs {
            let input = fs::read(input.unwrap().path()).unwrap();
            decode(&input);
            for at in (0..input.len()).step_by(input.len().div_ceil(places).max(1)) {
                decode(&input[..at]);
                for mask in [1, 2, 4, 8, 16, 32, 64, 128, 255] {
                    let mut near = input.clone();
                    near[at] ^= mask;
                    decode(&near);
                }
            }
        }
    }
    assert!(names.is_empty(), "inputs that no decoder takes: {names:?}");
}
