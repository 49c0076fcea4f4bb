//! A word on what took long: reads of the store (`--warning-apply-duration`) and whole calls
//! (`--warning-unary-request-duration`), with etcd's texts and fields.

use super::{Backend, service::Api};
use crate::{
    env::{
        Moment,
        go_time::{duration_text, timestamp},
        net::Remote,
    },
    machine::brief::Brief,
};
use prost::Message;
use quorate_proto::etcdserverpb as pb;
use std::time::Duration;
use tonic::Status;

/// Requests whose content is told.
pub(super) trait Told: Brief {
    type Answer: Message;

    /// What the request changes: how many operations, and their bytes.
    fn changes(&self, answer: Option<&Self::Answer>) -> (usize, usize);

    /// Keys in an answer.
    fn keys(_: &Self::Answer) -> usize {
        0
    }
}

impl Told for pb::RangeRequest {
    type Answer = pb::RangeResponse;

    fn changes(&self, _: Option<&pb::RangeResponse>) -> (usize, usize) {
        (0, self.encoded_len())
    }

    fn keys(answer: &pb::RangeResponse) -> usize {
        answer.kvs.len()
    }
}

impl Told for pb::PutRequest {
    type Answer = pb::PutResponse;

    fn changes(&self, _: Option<&pb::PutResponse>) -> (usize, usize) {
        (1, self.encoded_len())
    }
}

impl Told for pb::DeleteRangeRequest {
    type Answer = pb::DeleteRangeResponse;

    fn changes(&self, _: Option<&pb::DeleteRangeResponse>) -> (usize, usize) {
        (0, self.encoded_len())
    }
}

impl Told for pb::TxnRequest {
    type Answer = pb::TxnResponse;

    fn changes(&self, answer: Option<&pb::TxnResponse>) -> (usize, usize) {
        let ops = match answer {
            Some(answer) if answer.succeeded => &self.success[..],
            Some(_) => &self.failure[..],
            None => &[],
        };
        (ops.len(), ops.iter().map(Message::encoded_len).sum())
    }
}

/// Counts and sizes of a call; -1 = not looked at.
pub(super) struct Figures {
    /// Request, then answer.
    counts: (i64, i64),
    bytes: (i64, i64),
    content: String,
}

impl Figures {
    pub(super) const NONE: Figures = Figures { counts: (-1, -1), bytes: (-1, -1), content: String::new() };

    pub(super) fn of<Q: Told>(request: &Q, answer: Option<&Q::Answer>) -> Figures {
        let signed = |number: usize| i64::try_from(number).unwrap_or(i64::MAX);
        let (count, bytes) = request.changes(answer);
        Figures {
            counts: (signed(count), signed(answer.map_or(0, Q::keys))),
            bytes: (signed(bytes), signed(answer.map_or(0, Message::encoded_len))),
            content: request.brief(),
        }
    }
}

/// A unary call under way. Told of if it took long, however it ends.
pub(super) struct UnderWay<'a, B: Backend, F: FnOnce() -> Figures> {
    api: &'a Api<B>,
    path: &'a str,
    began: Moment,
    remote: Option<Remote>,
    /// Of a call without an answer.
    figures: Option<F>,
}

impl<B: Backend, F: FnOnce() -> Figures> UnderWay<'_, B, F> {
    pub(super) fn ended(mut self, figures: impl FnOnce() -> Figures) {
        self.figures = None;
        self.api.called(self.path, self.began, self.remote, figures);
    }
}

impl<B: Backend, F: FnOnce() -> Figures> Drop for UnderWay<'_, B, F> {
    fn drop(&mut self) {
        if let Some(figures) = self.figures.take() {
            self.api.called(self.path, self.began, self.remote, figures);
        }
    }
}

impl<B: Backend> Api<B> {
    /// A unary call of the method at `path` begins; `extensions`: of its request.
    pub(super) fn under_way<'a, F: FnOnce() -> Figures>(
        &'a self,
        path: &'a str,
        extensions: &http::Extensions,
        figures: F,
    ) -> UnderWay<'a, B, F> {
        let (began, remote) = (self.clock.now(), extensions.get().copied());
        UnderWay { api: self, path, began, remote, figures: Some(figures) }
    }

    fn called(&self, path: &str, began: Moment, remote: Option<Remote>, figures: impl FnOnce() -> Figures) {
        let took = self.clock.now().since(began);
        if took > self.settings.warning_unary {
            self.was_slow(path, took, remote, figures());
        }
    }

    #[cold]
    fn was_slow(&self, path: &str, took: Duration, remote: Option<Remote>, figures: Figures) {
        let Figures { counts, bytes, content } = figures;
        let start = timestamp(self.clock.wall().saturating_sub(took));
        self.slow_calls.add(path, start.clone(), took);
        tracing::warn!(
            "start time" = start,
            "time spent" = duration_text(took),
            remote = remote.map(|remote| remote.address.to_string()),
            "response type" = path,
            "request count" = counts.0,
            "request size" = bytes.0,
            "response count" = counts.1,
            "response size" = bytes.1,
            "request content" = content,
            "request stats"
        );
    }

    /// After a read of the store that took so long. `what`: "range" or "txn".
    pub(super) fn has_read<Q: Told>(
        &self,
        what: &'static str,
        took: Duration,
        request: &Q,
        answer: &Result<Q::Answer, Status>,
    ) {
        if took <= self.settings.warning_apply {
            return;
        }
        let response = answer.as_ref().map_or(String::new(), |answer| {
            format!("range_response_count:{} size:{}", Q::keys(answer), answer.encoded_len())
        });
        tracing::warn!(
            took = duration_text(took),
            "expected-duration" = duration_text(self.settings.warning_apply),
            prefix = format!("read-only {what} "),
            request = request.brief(),
            response,
            error = answer.as_ref().err().map(|status| status.message().to_owned()),
            "apply request took too long"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pb::{RequestOp, request_op::Request};

    #[test]
    fn figures_are_counted_as_etcd_counts() {
        let check = |figures: Figures, counts, bytes, content: &str| {
            assert_eq!((figures.counts, figures.bytes, figures.content.as_str()), (counts, bytes, content));
        };
        let put = pb::PutRequest { key: "a".into(), value: "b".into(), ..Default::default() };
        check(Figures::of(&put, Some(&pb::PutResponse::default())), (1, 0), (6, 0), "key:\"a\" value_size:1");
        let range = pb::RangeRequest { key: "a".into(), ..Default::default() };
        let answer = pb::RangeResponse { kvs: vec![Default::default()], ..Default::default() };
        check(Figures::of(&range, Some(&answer)), (0, 1), (3, 2), "key:\"a\"");
        check(Figures::of(&range, None), (0, 0), (3, 0), "key:\"a\"");
        let txn = pb::TxnRequest {
            failure: vec![RequestOp { request: Some(Request::RequestPut(put)) }],
            ..Default::default()
        };
        let want = "failure:<request_put:<key:\"a\" value_size:1>>";
        check(Figures::of(&txn, Some(&pb::TxnResponse::default())), (1, 0), (8, 0), want);
    }
}
