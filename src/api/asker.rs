//! Who makes a call: what it says of itself, and whom this member takes that for.
//!
//! **Promises**: nothing is looked at while auth is off; what is read was allowed by the state that it is read
//! from; whoever is refused for what this member does not know yet is asked for again once it does.

use super::{
    Backend,
    errors::{self, Error},
    service::{Answer, Api},
};
use crate::{
    auth::Refusal,
    env::net::ClientName,
    machine::{self, Caller, Needs},
    replica::ProposeError,
    store::ReadError,
};
use bytes::Bytes;
use futures::{FutureExt, future::Either};
use http::{Extensions, HeaderMap};
use prost::Message;
use quorate_proto::etcdserverpb::InternalRaftRequest;
use tonic::{Request, Status, metadata::MetadataMap};

/// A call without its message.
#[derive(Clone, Debug, Default)]
pub(super) struct Asker {
    metadata: MetadataMap,
    extensions: Extensions,
}

impl Asker {
    /// Takes a call apart.
    pub(super) fn split<M>(request: Request<M>) -> (Asker, M) {
        let (metadata, extensions, message) = request.into_parts();
        (Asker { metadata, extensions }, message)
    }

    pub(super) fn of_http(headers: HeaderMap, extensions: Extensions) -> Asker {
        Asker { metadata: MetadataMap::from_headers(headers), extensions }
    }

    /// Another call of the same caller.
    pub(super) fn asks<M>(&self, message: M) -> Request<M> {
        Request::from_parts(self.metadata.clone(), self.extensions.clone(), message)
    }

    /// A3. What is no text is no token, and not nothing either.
    fn token(&self) -> Option<&str> {
        if let Some(token) = self.metadata.get("token") {
            return Some(token.to_str().unwrap_or(""));
        }
        let token = self.metadata.get("authorization")?.to_str().unwrap_or("");
        Some(token.strip_prefix("Bearer ").unwrap_or(token))
    }

    /// A13: of the certificate that the connection's client has shown.
    fn name(&self) -> Option<&str> {
        name(&self.extensions)
    }
}

fn name(extensions: &Extensions) -> Option<&str> {
    extensions.get().map(|ClientName(name)| &name[..]).filter(|name| !name.is_empty())
}

/// Whether the connection's client has shown a certificate that names somebody.
pub(super) fn has_name(extensions: &Extensions) -> bool {
    name(extensions).is_some()
}

impl<B: Backend> Api<B> {
    /// Who asks, as far as that matters.
    async fn caller(&self, asker: &Asker) -> Result<Caller, Status> {
        if self.backend.auth().0
            && let Some(token) = asker.token()
        {
            self.backend.await_token(token).await;
        }
        self.known(asker)
    }

    /// The same at once: a token whose login is not applied here yet is nobody's.
    pub(super) fn known(&self, asker: &Asker) -> Result<Caller, Status> {
        if !self.backend.auth().0 {
            return Ok(Caller::default());
        }
        // A token wins over a certificate, even a bad one.
        match (asker.token(), asker.name()) {
            (Some(token), _) => self.backend.who(token).ok_or_else(|| Error::InvalidAuthToken.status()),
            (None, Some(name)) => {
                let auth_revision = self.backend.auth_revision();
                Ok(Caller { user: name.to_owned(), auth_revision, ..Caller::default() })
            }
            (None, None) => Ok(Caller::default()),
        }
    }

    /// Waits until a stream's token can be known here.
    pub(super) async fn await_token(&self, asker: &Asker) {
        if self.backend.auth().0
            && let Some(token) = asker.token()
        {
            self.backend.await_token(token).await;
        }
    }

    /// Whether who asks may do this now.
    pub(super) async fn permit(&self, asker: &Asker, needs: Needs<'_>) -> Result<(), Status> {
        if !self.backend.auth().0 {
            return Ok(());
        }
        let mut is_sure = false;
        loop {
            let (_, mark) = self.backend.auth();
            let caller = self.caller(asker).await?;
            let refusal = match self.backend.allows(&caller, needs) {
                Ok(()) => return Ok(()),
                Err(refusal) => refusal,
            };
            if self.backend.auth().1 != mark {
                continue;
            }
            // What was granted on another member may not be applied here yet.
            let may_pass = matches!(refusal, Refusal::Denied | Refusal::NoUser);
            if is_sure || !may_pass || self.backend.read_index().await.is_err() {
                return Err(errors::auth(refusal).status());
            }
            is_sure = true;
        }
    }

    /// Reads what who asks may read. Whatever changed of that meanwhile is heeded too.
    pub(super) async fn read_as<T, F>(
        &self,
        asker: &Asker,
        needs: Needs<'_>,
        read: impl Fn() -> F,
    ) -> Result<T, Status>
    where
        F: Future<Output = Result<T, ReadError>>,
    {
        loop {
            let (is_on, mark) = self.backend.auth();
            if is_on {
                let caller = self.caller(asker).await?;
                if let Err(refusal) = self.backend.allows(&caller, needs) {
                    if self.backend.auth().1 != mark {
                        continue;
                    }
                    return Err(errors::auth(refusal).status());
                }
            }
            let answer = read().await;
            if self.backend.auth().1 == mark {
                return answer.map_err(errors::read);
            }
            crate::reached!("rights changed while something was read");
        }
    }

    /// As [`Api::propose`], with the reply that belongs to the request, its header filled; judged by what who
    /// asks may do when it is applied.
    ///
    /// Not an `async fn`: that would hold the request, which is large, in each call's future.
    pub(super) fn propose_as<A: Answer>(
        &self,
        asker: &Asker,
        mut request: InternalRaftRequest,
    ) -> impl Future<Output = Result<A, Status>> + Send {
        let is_asked = self.backend.auth().0;
        let proposed = if !is_asked && asker.token().or(asker.name()).is_none() {
            Either::Left(self.propose(&mut request))
        } else if let Some(Ok(caller)) = self.caller(asker).now_or_never() {
            request.header = Some(caller.into());
            let (encoded, answer) = self.entered(&mut request);
            Either::Right(Either::Left(self.answered(asker, encoded, answer, is_asked)))
        } else {
            let encoded = request.encode_to_vec().into();
            Either::Right(Either::Right(Box::pin(self.propose_by(asker, encoded, None))))
        };
        proposed.map(|answer| {
            let (reply, revision) = answer?;
            let mut answer = A::of(reply);
            self.fill_or(answer.header(), revision);
            Ok(answer)
        })
    }

    /// The answer to what was proposed, or to what is proposed again if users or rights changed on the way.
    /// `is_asked`: auth was on, so that it was said who asks.
    async fn answered(
        &self,
        asker: &Asker,
        encoded: Bytes,
        answer: impl Future<Output = Result<(machine::Reply, i64), ProposeError>>,
        is_asked: bool,
    ) -> Result<(machine::Reply, i64), Status> {
        let refused = match answer.await {
            Err(ProposeError::Refused(machine::Refusal::Auth(refusal))) => refusal,
            done => return done.map_err(errors::proposal),
        };
        let refused = match refused {
            Refusal::OldRevision => Some(refused),
            Refusal::UserEmpty if !is_asked => {
                crate::reached!("auth was enabled while a request was on its way");
                None
            }
            refused => return Err(errors::auth(refused).status()),
        };
        Box::pin(self.propose_by(asker, encoded, refused)).await
    }

    /// Proposes an encoded request as whoever asks is known now. `refused`: why it was, as what stands in it.
    async fn propose_by(
        &self,
        asker: &Asker,
        mut encoded: Bytes,
        mut refused: Option<Refusal>,
    ) -> Result<(machine::Reply, i64), Status> {
        loop {
            let caller = self.caller(asker).await?;
            let answer = {
                let mut request = InternalRaftRequest::decode(encoded).expect("a request was encoded here");
                if let Some(refused) = refused {
                    // Somebody's rights changed on the way. A token that is remembered is as new as they are.
                    let header = request.header.unwrap_or_default();
                    if (&header.username, header.auth_revision) == (&caller.user, caller.auth_revision) {
                        return Err(errors::auth(refused).status());
                    }
                    crate::reached!("rights changed before a request was applied");
                }
                request.header = Some(caller.into());
                let answer;
                (encoded, answer) = self.entered(&mut request);
                answer
            };
            refused = match answer.await {
                Err(ProposeError::Refused(machine::Refusal::Auth(Refusal::OldRevision))) => {
                    Some(Refusal::OldRevision)
                }
                done => return done.map_err(errors::proposal),
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_token_is_taken_from_where_etcd_takes_it() {
        let check = |pairs: &[(&'static str, &str)], expected: Option<&str>| {
            let headers = pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
            let asker = Asker::of_http(HeaderMap::from_iter(headers), Extensions::new());
            assert_eq!(asker.token(), expected, "{pairs:?}");
        };
        check(&[], None);
        check(&[("token", "a.1")], Some("a.1"));
        check(&[("token", "Bearer a.1")], Some("Bearer a.1"));
        check(&[("token", ""), ("authorization", "a.1")], Some(""));
        check(&[("authorization", "a.1")], Some("a.1"));
        check(&[("authorization", "Bearer a.1")], Some("a.1"));
        check(&[("token", "a.1"), ("authorization", "b.2")], Some("a.1"));
    }
}
