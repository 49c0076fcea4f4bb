//! One binary for all of them, since each would be linked with everything: DECODER says which.
#![no_main]

// Where the disk in memory looks for it.
use quorate::env;
use std::sync::LazyLock;

#[path = "../decoders.rs"]
mod decoders;

static CHOSEN: LazyLock<decoders::Decoder> = LazyLock::new(|| {
    let name = std::env::var("DECODER").expect("DECODER names one");
    decoders::ALL.iter().find(|(known, _)| *known == name).expect("DECODER is in decoders.rs").1
});

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| CHOSEN(bytes));
