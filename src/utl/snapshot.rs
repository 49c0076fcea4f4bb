//! snapshot save, snapshot status, hashkv.

use super::{
    Session, args, failed,
    source::{self, Shown, Source},
};
use crate::backup::{self, View};
use crate::client::{Client, ClientOptions};
use crate::env::terminal;
use crate::layout::{
    Failure,
    printer::{self, Fields, Format, table},
};
use serde_json::json;

/// A failed save's exit code.
const SAVE_FAILED: i32 = 5;

pub(super) async fn save(session: &Session, save: args::Save) -> Result<(), Failure> {
    let [file] = &save.files[..] else {
        return Err(Failure::arguments("snapshot save expects one argument"));
    };
    let endpoints: Vec<String> = save.endpoints.split(',').map(|name| name.trim().to_owned()).collect();
    if endpoints.len() != 1 {
        return Err(Failure::new(
            SAVE_FAILED,
            format!(
                "snapshot must be requested to one selected node, not multiple [{}]",
                endpoints.join(" ")
            ),
        ));
    }
    let client = Client::new(endpoints, ClientOptions::default(), session.env.clone());
    let version = client.save_snapshot(file, None, terminal::progress).await;
    let version = version.map_err(|text| Failure::new(SAVE_FAILED, text))?;
    printer::line(&format!("Snapshot saved at {}", file.display()));
    if !version.is_empty() {
        printer::line(&format!("Server version {version}"));
    }
    Ok(())
}

pub(super) async fn status(session: &Session, status: args::Status) -> Result<(), Failure> {
    let [file] = &status.files[..] else {
        return Err(Failure::arguments("snapshot status requires exactly one argument"));
    };
    let source = source::open_file(&session.env, file).await?;
    let backup::Status { hash, revision, keys, size, version } = match &source {
        Source::Etcd(snapshot) => {
            let (mut progress, last) =
                (terminal::Progress::default(), source.content().revision.unsigned_abs());
            backup::status(snapshot, |revision| progress.at(revision, last)).await.map_err(failed)?
        }
        Source::Own(snapshot) => {
            backup::own_status(&Shown(&source), snapshot.view()).await.map_err(failed)?
        }
        Source::Stopped(_) => unreachable!("a file is no directory"),
    };
    let humanized = printer::size(i64::try_from(size).unwrap_or(i64::MAX));
    match session.format {
        Format::Simple => printer::line(&format!("{hash:x}, {revision}, {keys}, {humanized}, {version}")),
        Format::Json => printer::json(
            &json!({"hash": hash, "revision": revision, "totalKey": keys, "totalSize": size, "version": version}),
        ),
        Format::Fields => {
            let mut fields = Fields::default();
            fields.plain("Hash", hash);
            fields.plain("Revision", revision);
            fields.plain("Keys", keys);
            fields.plain("Size", size);
            fields.plain("Version", version);
            fields.print();
        }
        Format::Table => {
            let row = vec![format!("{hash:x}"), revision.to_string(), keys.to_string(), humanized, version];
            let header = ["HASH", "REVISION", "TOTAL KEYS", "TOTAL SIZE", "VERSION"];
            printer::out(table(&header, &[row]).as_bytes());
        }
        Format::Protobuf => return Err(session.format.unsupported()),
    }
    Ok(())
}

pub(super) async fn hash_kv(session: &Session, args: args::HashKv) -> Result<(), Failure> {
    let source = source::open(session, &args.files, args.data_dir.as_deref()).await?;
    let (hash, revision) = backup::hash_kv(&Shown(&source), args.rev).await.map_err(failed)?;
    let compacted = source.content().compacted;
    match session.format {
        Format::Simple => printer::line(&format!("{hash}, {revision}, {compacted}")),
        Format::Json => {
            printer::json(&json!({"hash": hash, "hashRevision": revision, "compactRevision": compacted}))
        }
        Format::Fields => {
            let mut fields = Fields::default();
            fields.plain("Hash", hash);
            fields.plain("Hash revision", revision);
            fields.plain("Compact revision", compacted);
            fields.print();
        }
        Format::Table => {
            let row = vec![hash.to_string(), revision.to_string(), compacted.to_string()];
            let header = ["HASH", "HASH REVISION", "COMPACT REVISION"];
            printer::out(table(&header, &[row]).as_bytes());
        }
        Format::Protobuf => return Err(session.format.unsupported()),
    }
    Ok(())
}
