//! What a person types.

use rustix::process::{Signal, kill_process_group};
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, tcgetattr, tcgetpgrp, tcsetattr};
use std::io::{self, IsTerminal, Read, Write};

/// What a terminal has for a key that it does without.
const NO_KEY: u8 = 0;

/// Asks for one line of standard input, which a terminal does not show. It shows again what comes behind, also
/// behind Ctrl-C: that key only ends the line, and its signal is sent when the terminal is as it was.
pub fn read_hidden(question: &str) -> io::Result<String> {
    let input = io::stdin();
    let Ok(shown) = tcgetattr(&input) else { return ask(question, None) };
    let mut hidden = shown.clone();
    hidden.local_modes.remove(LocalModes::ECHO);
    let interrupt = std::mem::replace(&mut hidden.special_codes[SpecialCodeIndex::VINTR], NO_KEY);
    hidden.special_codes[SpecialCodeIndex::VEOL] = interrupt;
    // Before the question: a program answers at once.
    tcsetattr(&input, OptionalActions::Flush, &hidden)?;
    let answer = ask(question, Some(interrupt).filter(|key| *key != NO_KEY));
    tcsetattr(&input, OptionalActions::Now, &shown)?;
    if answer.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::Interrupted)
        && let Ok(foreground) = tcgetpgrp(&input)
    {
        kill_process_group(foreground, Signal::INT)?;
    }
    answer
}

fn ask(question: &str, interrupt: Option<u8>) -> io::Result<String> {
    let mut output = io::stdout();
    output.write_all(question.as_bytes()).and_then(|()| output.flush())?;
    let mut line = Vec::new();
    for byte in io::stdin().lock().bytes() {
        match byte? {
            b'\n' => break,
            byte if Some(byte) == interrupt => return Err(io::ErrorKind::Interrupted.into()),
            byte => line.push(byte),
        }
    }
    Ok(io::read_to_string(&line[..])?.trim_end_matches('\r').to_owned())
}

/// A bar on a terminal, of the share that is done; `None`: it goes away. Nothing where nobody watches.
pub fn progress(share: Option<f64>) {
    const WIDTH: usize = 50;
    let mut shown = io::stderr();
    if !is_watched() {
        return;
    }
    let bar = share.map_or_else(String::new, |share| {
        let done = ((share.clamp(0.0, 1.0) * WIDTH as f64) as usize).min(WIDTH);
        format!("[{}{}] {:3.0}%", "=".repeat(done), " ".repeat(WIDTH - done), 100.0 * share.min(1.0))
    });
    // Who does not take it does not see it.
    let _ = write!(shown, "\r\x1b[K{bar}").and_then(|()| shown.flush());
}

/// Whether anybody sees [`progress`].
pub fn is_watched() -> bool {
    io::stderr().is_terminal()
}

/// [`progress`] of what is done record by record: shown when it has come one in a hundred further, and gone with this.
#[derive(Default)]
pub struct Progress {
    percent: u64,
}

impl Progress {
    pub fn at(&mut self, done: u64, whole: u64) {
        let percent = done.saturating_mul(100) / whole.max(1);
        if percent > self.percent {
            self.percent = percent;
            progress(Some(percent as f64 / 100.0));
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.percent > 0 {
            progress(None);
        }
    }
}
