//! alarm list, alarm disarm, defrag, downgrade, move-leader, snapshot save.

use super::Session;
use super::args::{Alarm, Downgrade, NoWords, OfCluster, Snapshot};
use super::endpoint;
use super::failure::{Failure, text_of};
use super::printer::{self, Fields, Format};
use crate::{client::Client, env::terminal};
use quorate_proto::etcdserverpb::{
    self as pb, AlarmType, alarm_request::AlarmAction, downgrade_request::DowngradeAction,
};
use std::{convert::Infallible, time::Duration};

/// How often a member is asked how far its defragmentation is.
const LOOK: Duration = Duration::from_millis(250);

pub async fn alarm(session: &Session, alarm: Alarm) -> Result<(), Failure> {
    match alarm {
        Alarm::List(words) => list(session, &words).await,
        Alarm::Disarm(words) => disarm(session, &words).await,
    }
}

fn no_words(command: &str, words: &NoWords) -> Result<(), Failure> {
    match words.words.is_empty() {
        true => Ok(()),
        false => Err(Failure::arguments(format!("alarm {command} command accepts no arguments"))),
    }
}

async fn list(session: &Session, words: &NoWords) -> Result<(), Failure> {
    no_words("list", words)?;
    let response = session.client().alarm(pb::AlarmRequest::default()).await?;
    print(session, &response)
}

/// Takes back every alarm that is on, one after the other.
async fn disarm(session: &Session, words: &NoWords) -> Result<(), Failure> {
    no_words("disarm", words)?;
    let client = session.client();
    let on = client.alarm(pb::AlarmRequest::default()).await?;
    let mut disarmed = pb::AlarmResponse::default();
    for alarm in on.alarms {
        let request = pb::AlarmRequest {
            action: AlarmAction::Deactivate as i32,
            member_id: alarm.member_id,
            alarm: alarm.alarm,
        };
        disarmed.alarms.extend(client.alarm(request).await?.alarms);
    }
    print(session, &disarmed)
}

fn print(session: &Session, response: &pb::AlarmResponse) -> Result<(), Failure> {
    match session.format {
        Format::Simple => response.alarms.iter().for_each(|alarm| printer::line(&text(alarm))),
        Format::Json => printer::json(&printer::json_value(response, "etcdserverpb.AlarmResponse")),
        Format::Fields => fields(response, session.global.hex).print(),
        Format::Protobuf => super::kv::message(session, response, "etcdserverpb.AlarmResponse")?,
        Format::Table => return Err(session.format.unsupported()),
    }
    Ok(())
}

fn kind(alarm: &pb::AlarmMember) -> String {
    AlarmType::try_from(alarm.alarm)
        .map_or_else(|_| alarm.alarm.to_string(), |kind| kind.as_str_name().to_owned())
}

/// Protobuf's text form, with two spaces between as etcdctl prints it.
fn text(alarm: &pb::AlarmMember) -> String {
    let member = match alarm.member_id {
        0 => String::new(),
        id => format!("memberID:{id}"),
    };
    let kind = match alarm.alarm {
        0 => String::new(),
        _ => format!("alarm:{}", kind(alarm)),
    };
    [member, kind].into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("  ")
}

fn fields(response: &pb::AlarmResponse, hex: bool) -> Fields {
    let mut fields = Fields::default();
    fields.header(response.header.as_ref(), hex);
    for alarm in &response.alarms {
        match hex {
            true => fields.quoted("MemberID", format!("{:x}", alarm.member_id).as_bytes()),
            false => fields.plain("MemberID", alarm.member_id),
        }
        fields.plain("AlarmType", kind(alarm));
        fields.blank();
    }
    fields
}

/// One endpoint after the other, so that never all members clean at once.
pub async fn defrag(session: &Session, of: &OfCluster) -> Result<(), Failure> {
    let client = session.client();
    let mut failed = false;
    for endpoint in endpoint::endpoints(session, of.cluster).await? {
        let begun = session.env.clock.now();
        let outcome = tokio::select! {
            biased;
            never = show_cleaning(session, &client, &endpoint), if terminal::is_watched() => match never {},
            outcome = client.defragment(&endpoint) => outcome,
        };
        terminal::progress(None);
        let took = session.env.clock.now().since(begun);
        match outcome {
            Ok(_) => {
                printer::line(&format!("Finished defragmenting etcd member[{endpoint}]. took {took:?}"));
            }
            Err(error) => {
                failed = true;
                let text = text_of(&error.status);
                eprintln!("Failed to defragment etcd member[{endpoint}]. took {took:?}. ({text})");
            }
        }
    }
    if failed { Err(Failure::said(1)) } else { Ok(()) }
}

/// A bar of how much of its dead space a member has given back. The call itself tells nothing before its end.
async fn show_cleaning(session: &Session, client: &Client, endpoint: &str) -> Infallible {
    terminal::progress(Some(0.0));
    let mut dead_max = 1;
    loop {
        if let Ok(status) = client.status(endpoint).await {
            let dead = status.db_size.saturating_sub(status.db_size_in_use).max(0);
            dead_max = dead_max.max(dead);
            terminal::progress(Some(1.0 - dead as f64 / dead_max as f64));
        }
        session.env.clock.sleep(LOOK).await;
    }
}

pub async fn move_leader(session: &Session, words: &[String]) -> Result<(), Failure> {
    let [word] = words else { return Err(Failure::arguments("move-leader command needs 1 argument")) };
    let target_id = super::member::hex_id(word).map_err(Failure::arguments)?;
    let endpoints = session.global.endpoints();
    let client = session.client();
    for endpoint in &endpoints {
        let status = client.status(endpoint).await?;
        let leader = status.leader;
        if status.header.is_none_or(|header| header.member_id != leader) {
            continue;
        }
        let request = pb::MoveLeaderRequest { target_id };
        let response = client.move_leader(endpoint, request).await?;
        return match session.format {
            Format::Simple => {
                printer::line(&format!("Leadership transferred from {leader:x} to {target_id:x}"));
                Ok(())
            }
            _ => super::member::print(session, &response, "MoveLeaderResponse", String::new),
        };
    }
    Err(Failure::arguments(format!("no leader endpoint given at [{}]", endpoints.join(" "))))
}

pub async fn snapshot(session: &Session, Snapshot::Save(words): Snapshot) -> Result<(), Failure> {
    const FAILED: i32 = 5;
    let [file] = &words.words[..] else {
        return Err(Failure::arguments("snapshot save expects one argument <filename>"));
    };
    let endpoints = session.global.endpoints();
    if endpoints.len() != 1 {
        let endpoints = endpoints.join(" ");
        let text = format!("snapshot must be requested to one selected node, not multiple [{endpoints}]");
        return Err(Failure::new(FAILED, text));
    }
    let limit = session.global.is_time_limited.then_some(session.global.command_timeout);
    let version = session.client().save_snapshot(file.as_ref(), limit, terminal::progress).await;
    let version = version.map_err(|text| Failure::new(FAILED, text))?;
    printer::line(&format!("Snapshot saved at {file}"));
    if !version.is_empty() {
        printer::line(&format!("Server version {version}"));
    }
    Ok(())
}

pub async fn downgrade(session: &Session, downgrade: Downgrade) -> Result<(), Failure> {
    let target = |words: &[String]| match words {
        [] => Err(Failure::arguments("TARGET_VERSION not provided")),
        [target] => Ok(target.clone()),
        _ => Err(Failure::arguments("too many arguments")),
    };
    let (action, name, version) = match downgrade {
        Downgrade::Validate(words) => (DowngradeAction::Validate, "validate", target(&words.words)?),
        Downgrade::Enable(words) => (DowngradeAction::Enable, "enable", target(&words.words)?),
        Downgrade::Cancel(_) => (DowngradeAction::Cancel, "cancel", String::new()),
    };
    let request = pb::DowngradeRequest { action: action as i32, version };
    let response = session.client().downgrade(request).await?;
    super::member::print(session, &response, "DowngradeResponse", || {
        format!("Downgrade {name} success, cluster version {}", response.version)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alarms_are_printed_as_etcdctl_prints_them() {
        let check = |member_id: u64, alarm: i32, expected: &str| {
            assert_eq!(text(&pb::AlarmMember { member_id, alarm }), expected);
        };
        check(10_276_657_743_932_975_437, 1, "memberID:10276657743932975437  alarm:NOSPACE");
        check(1, 2, "memberID:1  alarm:CORRUPT");
        check(0, 1, "alarm:NOSPACE");
        check(7, 9, "memberID:7  alarm:9");
    }
}
