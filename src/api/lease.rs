//! The Lease service (semantics L1 to L12).

use super::{Backend, asker::Asker, errors, grpc::translated, service::Api};
use crate::machine::{GROWTH_OF_GRANT, Needs};
use futures::{
    Stream, StreamExt,
    stream::{self, BoxStream, FuturesOrdered},
};
use quorate_proto::etcdserverpb::{self as pb, InternalRaftRequest};
use std::{collections::VecDeque, sync::Arc, task::Poll};
use tonic::{Request, Response, Status, Streaming};

/// Renewals of one stream that are under way together; answers keep their order.
const KEEPALIVES_TOGETHER: usize = 128;
/// Renewals of one stream that have not begun; beyond that, no more is read.
const RENEWALS_WAITING_MAX: usize = 1 << 17;
/// What stands for the time of a lease that does not exist (L6).
const MISSING: i64 = -1;

#[tonic::async_trait]
impl<B: Backend> pb::lease_server::Lease for Api<B> {
    async fn lease_grant(
        &self,
        request: Request<pb::LeaseGrantRequest>,
    ) -> Result<Response<pb::LeaseGrantResponse>, Status> {
        let (asker, pb::LeaseGrantRequest { ttl, id }) = Asker::split(request);
        self.admit(Some(GROWTH_OF_GRANT)).await?;
        // What every member must do alike is settled here.
        let id = if id == 0 { self.backend.fresh_lease_id() } else { id };
        let lease_grant = Some(pb::LeaseGrantRequest { ttl: self.backend.lease_ttl(ttl), id });
        let entry = InternalRaftRequest { lease_grant, ..InternalRaftRequest::default() };
        self.propose_as(&asker, entry).await.map(Response::new)
    }

    async fn lease_revoke(
        &self,
        request: Request<pb::LeaseRevokeRequest>,
    ) -> Result<Response<pb::LeaseRevokeResponse>, Status> {
        let (asker, request) = Asker::split(request);
        let lease_revoke = Some(request);
        let entry = InternalRaftRequest { lease_revoke, ..InternalRaftRequest::default() };
        self.propose_as(&asker, entry).await.map(Response::new)
    }

    type LeaseKeepAliveStream = BoxStream<'static, Result<pb::LeaseKeepAliveResponse, Status>>;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<pb::LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        let (asker, requests) = Asker::split(request);
        let (api, asker) = (self.clone(), Arc::new(asker));
        let renew = move |id| api.clone().keep_alive(asker.clone(), id);
        Ok(Response::new(Box::pin(renewals(requests, renew))))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<pb::LeaseTimeToLiveRequest>,
    ) -> Result<Response<pb::LeaseTimeToLiveResponse>, Status> {
        let (asker, pb::LeaseTimeToLiveRequest { id, keys }) = Asker::split(request);
        self.permit(&asker, Needs::User).await?;
        let lease = self.backend.time_to_live(id).await.map_err(errors::lease)?;
        let mut response = pb::LeaseTimeToLiveResponse { id, ttl: MISSING, ..Default::default() };
        if let Some(lease) = lease {
            (response.ttl, response.granted_ttl) = (lease.left, lease.granted);
            if keys {
                response.keys = self.backend.lease_keys(id).await;
                self.permit(&asker, Needs::ReadAll(&response.keys)).await?;
            }
        }
        response.header = self.header(self.backend.revisions().0);
        Ok(Response::new(response))
    }

    async fn lease_leases(
        &self,
        request: Request<pb::LeaseLeasesRequest>,
    ) -> Result<Response<pb::LeaseLeasesResponse>, Status> {
        self.permit(&Asker::split(request).0, Needs::ReadLeased).await?;
        let leases = self.backend.leases().into_iter().map(|id| pb::LeaseStatus { id }).collect();
        let header = self.header(self.backend.revisions().0);
        Ok(Response::new(pb::LeaseLeasesResponse { header, leases }))
    }
}

impl<B: Backend> Api<B> {
    async fn keep_alive(self, asker: Arc<Asker>, id: i64) -> Result<pb::LeaseKeepAliveResponse, Status> {
        self.permit(&asker, Needs::WriteLeased(id)).await?;
        // L4: the revision as it was before.
        let header = self.header(self.backend.revisions().0);
        let ttl = self.backend.renew_lease(id).await.map_err(errors::lease)?;
        Ok(pb::LeaseKeepAliveResponse { header, id, ttl })
    }
}

/// An answer for each request, in their order. While renewals wait for a leader, clients send the next ones: they are
/// taken in, since the HTTP/2 library ends connections on which too many small messages lie.
fn renewals<F>(
    requests: impl Stream<Item = Result<pb::LeaseKeepAliveRequest, Status>> + Unpin,
    renew: impl Fn(i64) -> F,
) -> impl Stream<Item = Result<pb::LeaseKeepAliveResponse, Status>>
where
    F: Future<Output = Result<pb::LeaseKeepAliveResponse, Status>>,
{
    let (mut requests, mut waiting, mut broken) = (requests.fuse(), VecDeque::new(), None);
    let mut under_way = FuturesOrdered::new();
    stream::poll_fn(move |cx| {
        // Behind a message that was cut off, the same error comes for ever.
        while broken.is_none()
            && waiting.len() < RENEWALS_WAITING_MAX
            && let Poll::Ready(Some(request)) = requests.poll_next_unpin(cx)
        {
            match request {
                Ok(request) => waiting.push_back(request.id),
                Err(status) => broken = Some(Some(translated(&status).unwrap_or(status))),
            }
        }
        while under_way.len() < KEEPALIVES_TOGETHER
            && let Some(id) = waiting.pop_front()
        {
            under_way.push_back(renew(id));
        }
        match under_way.poll_next_unpin(cx) {
            Poll::Ready(None) => match &mut broken {
                Some(untold) => Poll::Ready(untold.take().map(Err)),
                None if requests.is_done() => Poll::Ready(None),
                None => Poll::Pending,
            },
            answers => answers,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use std::cell::Cell;

    #[test]
    fn renewals_are_read_while_none_can_be_answered() {
        let (leases, rounds) = (10_000, 3);
        let read = Cell::new(0);
        let requests = (0..rounds).flat_map(|_| 0..leases).map(|id| Ok(pb::LeaseKeepAliveRequest { id }));
        let requests =
            requests.chain(vec![Err(Status::internal("broken")); 9]).inspect(|_| read.set(read.get() + 1));
        let (elected, leader) = futures::channel::oneshot::channel::<()>();
        let leader = leader.shared();
        let mut answers = Box::pin(renewals(stream::iter(requests), |id| {
            let leader = leader.clone();
            async move {
                leader.await.unwrap();
                Ok(pb::LeaseKeepAliveResponse { id, ..Default::default() })
            }
        }));
        assert!(answers.next().now_or_never().is_none());
        assert_eq!(read.get(), leases * rounds + 1, "nothing is read behind an error");
        elected.send(()).unwrap();
        let mut answers: Vec<_> = futures::executor::block_on(answers.collect());
        assert_eq!(answers.pop().unwrap().unwrap_err().message(), "broken");
        let ids: Vec<i64> = answers.into_iter().map(|answer| answer.unwrap().id).collect();
        assert_eq!(ids, (0..rounds).flat_map(|_| 0..leases).collect::<Vec<_>>(), "one for each request");
    }
}
