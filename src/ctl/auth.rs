//! auth, user, role: who may do what.

use super::args::{Auth, NoWords, OfRange, Role, User, UserAdd, UserGet, UserPassword, Words};
use super::failure::Failure;
use super::printer::{self, Fields, Format};
use super::{Session, quote};
use crate::client::Client;
use crate::env::terminal;
use bytes::Bytes;
use prost::Message;
use quorate_proto::{
    authpb::{Permission, UserAddOptions, permission::Type},
    etcdserverpb as pb, prefix_end,
};
use tonic::Code;

const ROOT: &str = "root";

pub async fn auth(session: &Session, auth: Auth) -> Result<(), Failure> {
    let (command, words) = match &auth {
        Auth::Enable(words) => ("enable", words),
        Auth::Disable(words) => ("disable", words),
        Auth::Status(words) => ("status", words),
    };
    if !words.words.is_empty() {
        return Err(Failure::arguments(format!("auth {command} command does not accept any arguments")));
    }
    let client = session.client();
    match auth {
        Auth::Enable(_) => {
            enable(&client).await?;
            printer::line("Authentication Enabled");
        }
        Auth::Disable(_) => {
            client.auth_disable(pb::AuthDisableRequest {}).await?;
            printer::line("Authentication Disabled");
        }
        Auth::Status(_) => {
            let status = client.auth_status(pb::AuthStatusRequest {}).await?;
            match session.format {
                Format::Simple => {
                    printer::line(&format!("Authentication Status: {}", status.enabled));
                    printer::line(&format!("AuthRevision: {}", status.auth_revision));
                }
                _ => super::kv::message(session, &status, "etcdserverpb.AuthStatusResponse")?,
            }
        }
    }
    Ok(())
}

/// Gives root its role if that is what lacks.
async fn enable(client: &Client) -> Result<(), Failure> {
    let error = match client.auth_enable(pb::AuthEnableRequest {}).await {
        Ok(_) => return Ok(()),
        Err(error) => error,
    };
    if error.status.message() != "etcdserver: root user does not have root role" {
        return Err(error.into());
    }
    match client.role_add(pb::AuthRoleAddRequest { name: ROOT.to_owned() }).await {
        Err(error) if error.status.code() != Code::FailedPrecondition => return Err(error.into()),
        // It is there already.
        _ => {}
    }
    let grant = pb::AuthUserGrantRoleRequest { user: ROOT.to_owned(), role: ROOT.to_owned() };
    client.user_grant_role(grant).await?;
    client.auth_enable(pb::AuthEnableRequest {}).await?;
    Ok(())
}

/// What a change is answered with: a line, or the header.
fn changed(
    session: &Session,
    response: &impl Message,
    name: &str,
    header: Option<&pb::ResponseHeader>,
    line: &str,
) -> Result<(), Failure> {
    match session.format {
        Format::Simple => printer::line(line),
        Format::Fields => {
            let mut fields = Fields::default();
            fields.header(header, session.global.hex);
            fields.print();
        }
        _ => super::kv::message(session, response, &format!("etcdserverpb.{name}"))?,
    }
    Ok(())
}

macro_rules! changed {
    ($session:expr, $call:expr, $name:ident, $($line:tt)*) => {{
        let response: pb::$name = $call.await?;
        changed($session, &response, stringify!($name), response.header.as_ref(), &format!($($line)*))
    }};
}

/// Exactly one word.
fn only<'w>(words: &'w Words, complaint: &str) -> Result<&'w str, Failure> {
    match words.words.as_slice() {
        [word] => Ok(word),
        _ => Err(Failure::arguments(complaint)),
    }
}

fn nothing(words: &NoWords, command: &str) -> Result<(), Failure> {
    match words.words.is_empty() {
        true => Ok(()),
        false => Err(Failure::arguments(format!("{command} list command requires no arguments"))),
    }
}

/// Asked twice, so that it is what was meant; or one word that is not asked for.
fn new_password(name: &str, interactive: bool) -> Result<String, Failure> {
    if !interactive {
        let line = terminal::read_hidden("").map_err(|error| Failure::arguments(error.to_string()))?;
        return Ok(line.split_whitespace().next().unwrap_or_default().to_owned());
    }
    let password = ask(&format!("Password of {name}: "))?;
    if password.is_empty() {
        return Err(Failure::arguments("empty password"));
    }
    if ask(&format!("Type password of {name} again for confirmation: "))? != password {
        return Err(Failure::arguments("given passwords are different"));
    }
    Ok(password)
}

/// What is typed after a question, unseen.
pub fn ask(question: &str) -> Result<String, Failure> {
    let answer = terminal::read_hidden(question).map_err(|error| Failure::arguments(error.to_string()))?;
    printer::line("");
    Ok(answer)
}

pub async fn user(session: &Session, user: User) -> Result<(), Failure> {
    match user {
        User::Add(add) => user_add(session, add).await,
        User::Delete(words) => {
            let name = only(&words, "user delete command requires user name as its argument")?;
            let request = pb::AuthUserDeleteRequest { name: name.to_owned() };
            changed!(
                session,
                session.client().user_delete(request),
                AuthUserDeleteResponse,
                "User {name} deleted"
            )
        }
        User::Get(get) => user_get(session, get).await,
        User::List(words) => {
            nothing(&words, "user")?;
            let response = session.client().user_list(pb::AuthUserListRequest {}).await?;
            match session.format {
                Format::Simple => response.users.iter().for_each(|name| printer::line(name)),
                _ => super::kv::message(session, &response, "etcdserverpb.AuthUserListResponse")?,
            }
            Ok(())
        }
        User::Passwd(UserPassword { words, interactive }) => {
            let name = only(&words, "user passwd command requires user name as its argument")?;
            let password = new_password(name, interactive)?;
            let request =
                pb::AuthUserChangePasswordRequest { name: name.to_owned(), password, ..Default::default() };
            let client = session.client();
            changed!(
                session,
                client.user_change_password(request),
                AuthUserChangePasswordResponse,
                "Password updated"
            )
        }
        User::GrantRole(words) => {
            let [user, role] = words.words.as_slice() else {
                return Err(Failure::arguments(
                    "user grant command requires user name and role name as its argument",
                ));
            };
            let request = pb::AuthUserGrantRoleRequest { user: user.clone(), role: role.clone() };
            let call = session.client();
            changed!(
                session,
                call.user_grant_role(request),
                AuthUserGrantRoleResponse,
                "Role {role} is granted to user {user}"
            )
        }
        User::RevokeRole(words) => {
            let [name, role] = words.words.as_slice() else {
                return Err(Failure::arguments(
                    "user revoke-role requires user name and role name as its argument",
                ));
            };
            let request = pb::AuthUserRevokeRoleRequest { name: name.clone(), role: role.clone() };
            let call = session.client();
            changed!(
                session,
                call.user_revoke_role(request),
                AuthUserRevokeRoleResponse,
                "Role {role} is revoked from user {name}"
            )
        }
    }
}

async fn user_add(session: &Session, add: UserAdd) -> Result<(), Failure> {
    let word = only(&add.words, "user add command requires user name as its argument")?;
    let (name, password) = if add.no_password {
        (word, String::new())
    } else if !add.new_user_password.is_empty() {
        (word, add.new_user_password)
    } else if let Some((name, password)) = word.split_once(':') {
        if name.is_empty() {
            return Err(Failure::arguments("empty user name is not allowed"));
        }
        (name, password.to_owned())
    } else {
        (word, new_password(word, add.interactive)?)
    };
    let request = pb::AuthUserAddRequest {
        name: name.to_owned(),
        password,
        options: Some(UserAddOptions { no_password: add.no_password }),
        ..Default::default()
    };
    changed!(session, session.client().user_add(request), AuthUserAddResponse, "User {name} created")
}

async fn user_get(session: &Session, get: UserGet) -> Result<(), Failure> {
    let name = only(&get.words, "user get command requires user name as its argument")?;
    let client = session.client();
    let response = client.user_get(pb::AuthUserGetRequest { name: name.to_owned() }).await?;
    if get.detail {
        printer::line(&format!("User: {name}"));
        for role in response.roles {
            printer::line("");
            role_shown(session, &client, &role).await?;
        }
        return Ok(());
    }
    match session.format {
        Format::Simple => {
            printer::line(&format!("User: {name}"));
            let roles: String = response.roles.iter().map(|role| format!(" {role}")).collect();
            printer::line(&format!("Roles:{roles}"));
        }
        _ => super::kv::message(session, &response, "etcdserverpb.AuthUserGetResponse")?,
    }
    Ok(())
}

pub async fn role(session: &Session, role: Role) -> Result<(), Failure> {
    match role {
        Role::Add(words) => {
            let name = only(&words, "role add command requires role name as its argument")?;
            let request = pb::AuthRoleAddRequest { name: name.to_owned() };
            changed!(session, session.client().role_add(request), AuthRoleAddResponse, "Role {name} created")
        }
        Role::Delete(words) => {
            let name = only(&words, "role delete command requires role name as its argument")?;
            let request = pb::AuthRoleDeleteRequest { role: name.to_owned() };
            changed!(
                session,
                session.client().role_delete(request),
                AuthRoleDeleteResponse,
                "Role {name} deleted"
            )
        }
        Role::Get(words) => {
            let name = only(&words, "role get command requires role name as its argument")?;
            role_shown(session, &session.client(), name).await
        }
        Role::List(words) => {
            nothing(&words, "role")?;
            let response = session.client().role_list(pb::AuthRoleListRequest {}).await?;
            match session.format {
                Format::Simple => response.roles.iter().for_each(|name| printer::line(name)),
                Format::Fields => {
                    let mut fields = Fields::default();
                    fields.header(response.header.as_ref(), session.global.hex);
                    let names: Vec<String> =
                        response.roles.iter().map(|name| quote::go(name.as_bytes())).collect();
                    fields.plain("Roles", names.join(" "));
                    fields.print();
                }
                _ => super::kv::message(session, &response, "etcdserverpb.AuthRoleListResponse")?,
            }
            Ok(())
        }
        Role::GrantPermission(of) => grant(session, &of).await,
        Role::RevokePermission(of) => revoke(session, &of).await,
    }
}

/// Key and end of a permission. Words behind the end are not looked at.
fn range(of: &OfRange, words: &[String]) -> Result<(Bytes, Bytes), Failure> {
    let flags = [(of.prefix, "--prefix"), (of.from_key, "--from-key")];
    if flags.iter().all(|(is_set, _)| *is_set) {
        return Err(Failure::arguments("--from-key and --prefix flags are mutually exclusive"));
    }
    let own = |word: &String| Bytes::copy_from_slice(word.as_bytes());
    let key = own(&words[0]);
    // Behind an empty key etcdctl does not look at it.
    let end = words.get(1).filter(|_| !key.is_empty());
    let set = flags.into_iter().find(|(is_set, _)| *is_set);
    if let (Some(_), Some((_, flag))) = (end, set) {
        return Err(Failure::arguments(format!("unexpected endkey argument with {flag} flag")));
    }
    Ok(match (key.is_empty(), set) {
        // Everything.
        (true, Some(_)) => (Bytes::from_static(&[0]), Bytes::from_static(&[0])),
        (true, None) => (Bytes::from_static(&[0]), Bytes::new()),
        (false, None) => (key, end.map(own).unwrap_or_default()),
        (false, Some(_)) if of.prefix => {
            let end = prefix_end(&key);
            (key, end)
        }
        (false, Some(_)) => (key, Bytes::from_static(&[0])),
    })
}

async fn grant(session: &Session, of: &OfRange) -> Result<(), Failure> {
    let [role, kind, rest @ ..] = of.words.words.as_slice() else { return Err(grant_usage()) };
    if rest.is_empty() {
        return Err(grant_usage());
    }
    let perm_type = match kind.to_ascii_uppercase().as_str() {
        "READ" => Type::Read,
        "WRITE" => Type::Write,
        "READWRITE" => Type::Readwrite,
        _ => return Err(Failure::arguments(format!("invalid permission type: {kind}"))),
    } as i32;
    let (key, range_end) = range(of, rest)?;
    let perm = Some(Permission { perm_type, key, range_end });
    let request = pb::AuthRoleGrantPermissionRequest { name: role.clone(), perm };
    let client = session.client();
    changed!(
        session,
        client.role_grant_permission(request),
        AuthRoleGrantPermissionResponse,
        "Role {role} updated"
    )
}

fn grant_usage() -> Failure {
    Failure::arguments(
        "role grant command requires role name, permission type, and key [endkey] as its argument",
    )
}

async fn revoke(session: &Session, of: &OfRange) -> Result<(), Failure> {
    let [role, rest @ ..] = of.words.words.as_slice() else { return Err(revoke_usage()) };
    let Some(word) = rest.first() else { return Err(revoke_usage()) };
    let (key, range_end) = range(of, rest)?;
    let what = match &range_end[..] {
        [] => format!("key {word}"),
        [0] => format!("range [{word}, <open ended>"),
        end => format!("range [{word}, {})", String::from_utf8_lossy(end)),
    };
    let request = pb::AuthRoleRevokePermissionRequest { role: role.clone(), key, range_end };
    let client = session.client();
    changed!(
        session,
        client.role_revoke_permission(request),
        AuthRoleRevokePermissionResponse,
        "Permission of {what} is revoked from role {role}"
    )
}

fn revoke_usage() -> Failure {
    Failure::arguments("role revoke-permission command requires role name and key [endkey] as its argument")
}

async fn role_shown(session: &Session, client: &Client, name: &str) -> Result<(), Failure> {
    let response = client.role_get(pb::AuthRoleGetRequest { role: name.to_owned() }).await?;
    match session.format {
        Format::Simple => printer::out(&role_text(name, &response.perm)),
        Format::Fields => {
            let mut fields = Fields::default();
            fields.header(response.header.as_ref(), session.global.hex);
            for permission in &response.perm {
                // As etcdctl prints it, with a blank too much.
                fields.plain("PermType", format!(" {}", permission.perm_type().as_str_name()));
                fields.quoted("Key", &permission.key);
                fields.quoted("RangeEnd", &permission.range_end);
            }
            fields.print();
        }
        _ => super::kv::message(session, &response, "etcdserverpb.AuthRoleGetResponse")?,
    }
    Ok(())
}

fn role_text(name: &str, permissions: &[Permission]) -> Vec<u8> {
    let mut text = format!("Role {name}\n").into_bytes();
    for (heading, kind) in [("KV Read:\n", Type::Read), ("KV Write:\n", Type::Write)] {
        text.extend(heading.as_bytes());
        let of_kind = |permission: &&Permission| {
            permission.perm_type == kind as i32 || permission.perm_type == Type::Readwrite as i32
        };
        for Permission { key, range_end, .. } in permissions.iter().filter(of_kind) {
            text.push(b'\t');
            match &range_end[..] {
                [] => text.extend(&key[..]),
                [0] => text.extend([b"[", &key[..], b", <open ended>"].concat()),
                end => {
                    text.extend([b"[", &key[..], b", ", end, b")"].concat());
                    if prefix_end(key) == *range_end {
                        text.extend([b" (prefix ", &key[..], b")"].concat());
                    }
                }
            }
            text.push(b'\n');
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_and_flags_name_what_a_permission_is_for() {
        let check = |words: &[&str], prefix, expected: Option<(&[u8], &[u8])>| {
            let words: Vec<String> = words.iter().map(ToString::to_string).collect();
            let found = range(&OfRange { prefix, ..OfRange::default() }, &words).ok();
            assert_eq!(found.as_ref().map(|(key, end)| (&key[..], &end[..])), expected, "{words:?}");
        };
        check(&["a", "c"], false, Some((b"a", b"c")));
        check(&["a", "c"], true, None);
        check(&["a"], true, Some((b"a", b"b")));
        check(&["", "z"], false, Some((b"\0", b"")));
        check(&["", "z"], true, Some((b"\0", b"\0")));
    }

    #[test]
    fn a_role_is_shown_as_etcdctl_shows_it() {
        let permission = |kind: Type, key: &'static str, range_end: &'static str| Permission {
            perm_type: kind as i32,
            key: key.into(),
            range_end: range_end.into(),
        };
        let all = [
            permission(Type::Read, "a", ""),
            permission(Type::Readwrite, "b", "c"),
            permission(Type::Write, "b", "d"),
            permission(Type::Read, "f", "\0"),
        ];
        let text = "Role r\nKV Read:\n\ta\n\t[b, c) (prefix b)\n\t[f, <open ended>\nKV Write:\n\t[b, c) (prefix b)\n\t[b, d)\n";
        assert_eq!(String::from_utf8(role_text("r", &all)).unwrap(), text);
    }
}
