//! The built command line tools beside a real member: what needs a pipe, a
//! signal, a terminal, or somebody else who is at work meanwhile.
#![allow(clippy::disallowed_methods, clippy::unwrap_used)]

mod processes;

use processes::{Cluster, PATIENCE, get, put};
use quorate::client::{Client, Session};
use quorate::proto::{etcdserverpb as pb, prefix_end};
use rustix::{pty, termios};
use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::Arc;

fn start(endpoint: &str, words: &[&str]) -> Child {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quoratectl"));
    command.args(["--endpoints", endpoint]).args(words);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

fn said(output: &Output) -> (Option<i32>, &str, &str) {
    let text = |bytes| std::str::from_utf8(bytes).unwrap().trim_end();
    (output.status.code(), text(&output.stdout), text(&output.stderr))
}

async fn count(client: &Client, prefix: &str) -> i64 {
    let range_end = prefix_end(prefix.as_bytes());
    client.range(pb::RangeRequest { range_end, count_only: true, ..get(prefix) }).await.unwrap().count
}

/// Waits until so many keys begin with `prefix`.
async fn until(client: &Client, prefix: &str, keys: i64) {
    let seen = async { while count(client, prefix).await < keys {} };
    tokio::time::timeout(PATIENCE, seen).await.expect("they come");
}

#[test]
fn a_reader_that_goes_away_ends_a_program() {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut command = Command::new(env!("CARGO_BIN_EXE_quoratectl"));
    assert_eq!(command.arg("options").stdout(writer).status().unwrap().code(), Some(141));
}

#[test]
fn a_snapshot_that_takes_too_long_is_given_up() {
    let nobody = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let file = std::env::temp_dir().join(format!("quorate-late-{}", std::process::id()));
    let words = ["snapshot", "save", file.to_str().unwrap(), "--command-timeout", "100ms"];
    let output = start(&nobody.local_addr().unwrap().to_string(), &words).wait_with_output().unwrap();
    assert_eq!(said(&output), (Some(5), "", "Error: context deadline exceeded"));
    assert!(!file.with_extension("part").exists());
}

#[tokio::test]
async fn commands_beside_a_member() {
    let mut cluster = Cluster::new("commands", 1);
    cluster.ready(0).await;
    let client = cluster.connect(&[0]);
    let endpoint = cluster.client[0].clone();

    // One watch is cancelled, the next one is taken all the same.
    let mut revision = 0;
    for value in ["1", "2", "3"] {
        revision = client.put(put("k", value)).await.unwrap().header.unwrap().revision;
    }
    client.compact(pb::CompactionRequest { revision, physical: false }).await.unwrap();
    let mut watch = start(&endpoint, &["watch", "-i"]);
    let (mut input, mut error) = (watch.stdin.take().unwrap(), String::new());
    writeln!(input, "watch k --rev 1").unwrap();
    BufReader::new(watch.stderr.as_mut().unwrap()).read_line(&mut error).unwrap();
    assert_eq!(error, "watch was canceled (etcdserver: mvcc: required revision has been compacted)\n");
    writeln!(input, "watch k --rev {revision}").unwrap();
    let events = BufReader::new(watch.stdout.as_mut().unwrap()).lines().take(3);
    assert_eq!(events.map(Result::unwrap).collect::<Vec<_>>(), ["PUT", "k", "3"]);
    drop(input);
    assert_eq!(watch.wait().unwrap().code(), Some(3));

    // A lock that was waited for is held since the revision at which the one before was given back.
    let session = Session::open(&client, 60).await.unwrap();
    let held = session.lock(b"name").await.unwrap();
    let waiting = start(&endpoint, &["lock", "name", "--", "sh", "-c", "echo $ETCD_LOCK_REV"]);
    until(&client, "name/", 2).await;
    let before = client.put(put("k", "4")).await.unwrap().header.unwrap().revision;
    held.unlock().await.unwrap();
    let output = waiting.wait_with_output().unwrap();
    assert_eq!(said(&output), (Some(0), (before + 1).to_string().as_str(), ""));

    // Who interrupts a check has its result so far, and none of its keys.
    let check = start(&endpoint, &["check", "perf"]);
    until(&client, "/etcdctl-check-perf/", 1).await;
    assert!(Command::new("kill").args(["-INT", &check.id().to_string()]).status().unwrap().success());
    let output = check.wait_with_output().unwrap();
    assert!(said(&output).1.contains("writes/s"), "{output:?}");
    assert_eq!(count(&client, "/etcdctl-check-perf/").await, 0);

    // What cannot get its name is not left under another.
    let (target, part) = (cluster.root.join("taken"), cluster.root.join("taken.part"));
    std::fs::create_dir(&target).unwrap();
    let saved = start(&endpoint, &["snapshot", "save", target.to_str().unwrap()]).wait_with_output().unwrap();
    assert!(saved.status.code() == Some(5) && !part.exists(), "{saved:?}");
    cluster.terminate(0);
    let mut export = Command::new(env!("CARGO_BIN_EXE_quorateutl"));
    export.args(["export", "--data-dir"]).args([&cluster.root.join("m0"), &target]);
    let exported = export.output().unwrap();
    assert!(said(&exported).2.contains("directory") && !part.exists(), "{exported:?}");
}

/// Runs a program on a terminal of its own, and types each answer when it is asked. How it ended, and all that was
/// to be seen. It must leave the terminal as it found it.
fn on_a_terminal(program: &str, words: &[&str], answers: &[&str]) -> (ExitStatus, String) {
    let flags = pty::OpenptFlags::RDWR | pty::OpenptFlags::NOCTTY | pty::OpenptFlags::CLOEXEC;
    let terminal = File::from(pty::openpt(flags).unwrap());
    pty::unlockpt(&terminal).unwrap();
    let settings = || format!("{:?}", termios::tcgetattr(&terminal).unwrap());
    let before = settings();
    let name = pty::ptsname(&terminal, Vec::new()).unwrap();
    let side = || rustix::fs::open(&name, flags.into(), rustix::fs::Mode::empty()).unwrap();
    let mut child = Command::new("setsid")
        .args(["--ctty", program])
        .args(words)
        .stdin(side())
        .stdout(side())
        .stderr(side())
        .spawn()
        .unwrap();
    let (mut seen, mut answers) = (String::new(), answers.iter());
    // Reading fails once nobody has the other side.
    for byte in BufReader::new(&terminal).bytes().map_while(Result::ok) {
        seen.push(byte.into());
        if seen.ends_with(": ")
            && let Some(answer) = answers.next()
        {
            (&terminal).write_all(answer.as_bytes()).unwrap();
        }
    }
    let status = child.wait().unwrap();
    assert_eq!(settings(), before);
    (status, seen)
}

#[tokio::test]
async fn a_terminal_shows_progress_and_no_password() {
    let (ctl, utl) = (env!("CARGO_BIN_EXE_quoratectl"), env!("CARGO_BIN_EXE_quorateutl"));
    let mut cluster = Cluster::new("terminal", 1);
    cluster.ready(0).await;
    cluster.connect(&[0]).put(put("k", "v")).await.unwrap();
    let (endpoint, patient) = (&format!("--endpoints={}", cluster.client[0]), "--command-timeout=60s");

    // In a shell's background SIGINT is ignored, and children inherit that; a handler they do not.
    signal_hook::flag::register_conditional_default(signal_hook::consts::SIGINT, Arc::new(true.into()))
        .unwrap();
    let add = [endpoint, patient, "user", "add", "u"];
    let (status, seen) = on_a_terminal(ctl, &add, &["ses\x03"]);
    assert_eq!((status.signal(), seen.as_str()), (Some(2), "Password of u: "));
    let (_, seen) = on_a_terminal(ctl, &add, &["sesame\n", "sesame\n"]);
    assert_eq!(seen, "Password of u: \r\nType password of u again for confirmation: \r\nUser u created\r\n");

    let check = |program: &str, words: &[&str]| {
        let (status, seen) = on_a_terminal(program, words, &[]);
        let (bars, result) = seen.rsplit_once("\r\x1b[K").unwrap_or_default();
        assert!(status.success() && bars.contains('%') && !result.contains('%'), "{words:?}: {seen:?}");
        let piped = Command::new(program).args(words).output().unwrap();
        assert!(piped.status.success() && !piped.stderr.contains(&b'\r'), "{piped:?}");
    };
    check(ctl, &[endpoint, patient, "defrag"]);
    cluster.terminate(0);
    let [data, file] = ["m0", "snapshot"].map(|name| cluster.root.join(name).display().to_string());
    check(utl, &["check", "--data-dir", &data]);
    check(utl, &["export", "--data-dir", &data, &file]);
    check(utl, &["snapshot", "status", &file]);
    check(utl, &["hashkv", &file]);
}
