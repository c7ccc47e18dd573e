//! Serves etcd's `Range` and `RangeStream`. A long result is sent while it is still being read from
//! the learner, so that it never has to fit into memory.

use std::mem::take;

use bytes::Bytes;
use hyper::header::{CONTENT_TYPE, HeaderMap};
use hyper::{Response, StatusCode};
use paxosd_core::kv::{Entry, Range, RangeResult};
use paxosd_etcd::Error;
use paxosd_etcd::messages::{RangeRequest, RangeResponse, RangeStreamResponse};
use paxosd_etcd::ranges::{
    around_grpc, around_json, before_streamed_part, decode_part, part_in_json, totals,
};
use paxosd_http::access::Denial;
use paxosd_http::body::{BodyError, BodySender, JSON};
use paxosd_http::budget::{Budgets, hold};
use paxosd_http::{Body, PollOnWake, grpc};
use paxosd_node::client::{CallError, Parts, RangeRead, permit_for};
use paxosd_node::metrics::GRPC_SENT;
use paxosd_node::readiness::lasting_voter_fault;
use prost::Message as _;

use super::call_options::CallOptions;
use super::format::{Format, ResponseStream};
use super::{EtcdCall, EtcdService, denied_call_response};

/// The largest result, measured in protobuf bytes, whose JSON response is sent in one piece.
/// `?pretty` works only for such a response.
const BUFFERED_JSON_BYTES_MAX: u64 = 256 << 10;

/// The approximate size of one `RangeStream` message, when a result that arrived in one piece is
/// split.
const STREAM_MESSAGE_TARGET_BYTES: usize = 64 << 10;

/// The maximum number of response chunks that are queued for the connection.
const QUEUED_CHUNKS_MAX: usize = 2;

/// `etcdctl endpoint health` reads this key.
const ETCDCTL_HEALTH_KEY: &str = "health";

impl EtcdService {
    /// Returns the response to a `Range` that has failed the access check.
    pub(crate) async fn refuse_range(
        &self,
        headers: &HeaderMap,
        denial: &Denial,
    ) -> Response<Body> {
        let is_permission_error = match denial {
            Denial::UnknownCertificate(_) => true,
            Denial::Other(problem) => problem.status() == StatusCode::FORBIDDEN,
            Denial::NoTls => false,
        };
        if is_permission_error && let Err(error) = self.check_quorum().await {
            return Format::of(headers).error_response(&error);
        }
        denied_call_response(headers, denial)
    }

    /// Checks that a quorum is reachable. Call this before a range fails with "permission denied":
    /// etcd contacts the quorum before it checks permissions, so `etcdctl endpoint health` takes
    /// that error as a sign of health.
    async fn check_quorum(&self) -> Result<(), Error> {
        self.kv.revision(true, self.shared.client_timeout()).await?;
        self.check_own_machine_votes().await
    }

    /// Checks that the cluster could rely on this machine if another one stopped. Does nothing
    /// unless `etcd.quorum_health` is set. This matters because a rolling restart stops the next
    /// machine as soon as `etcdctl endpoint health` passes.
    async fn check_own_machine_votes(&self) -> Result<(), Error> {
        if !self.shared.config().etcd.quorum_health {
            return Ok(());
        }
        lasting_voter_fault(&self.shared).await.map_or(Ok(()), |why| Err(Error::unavailable(why)))
    }
}

impl EtcdCall {
    /// Handles `Range`, whose response is a single message.
    pub(super) async fn range(
        &self,
        request: RangeRequest,
        format: Format,
        options: CallOptions,
    ) -> Result<Response<Body>, Error> {
        let may_lag = request.serializable;
        match self.read_range(request).await? {
            RangeRead::Whole(revision, result) => Ok(format.respond(&RangeResponse {
                header: self.read_response_header(may_lag, revision),
                ..result.into()
            })),
            // Boxed, so that the code for long results does not enlarge the future of short reads.
            RangeRead::Parts(parts) => {
                Box::pin(self.stream_long_range_response(parts, may_lag, format, options)).await
            }
        }
    }

    /// Handles `RangeStream`: sends one message for each part of the result. The last message also
    /// has the header and the totals.
    pub(super) async fn range_stream(
        self,
        request: RangeRequest,
        format: Format,
        mut responses: ResponseStream,
    ) {
        let may_lag = request.serializable;
        let sent = async {
            let (revision, last) = match self.read_range(request).await? {
                RangeRead::Whole(revision, result) => {
                    (revision, send_all_but_last_message(result, &mut responses).await)
                }
                RangeRead::Parts(mut parts) => {
                    let header = self.read_response_header(may_lag, parts.extent.revision);
                    let end = RangeResponse { header, ..totals(&parts.extent) };
                    return send_parts_as_messages(&mut parts, end, format, &mut responses).await;
                }
            };
            let header = self.read_response_header(may_lag, revision);
            responses.send(&stream_message(RangeResponse { header, ..last })).await;
            Ok(())
        };
        let sent = sent.await;
        responses.end(self.audit_if_denied(sent)).await;
    }

    /// Checks the caller's permissions, and starts to read the range from a learner.
    async fn read_range(&self, request: RangeRequest) -> Result<RangeRead, Error> {
        let is_linearizable = !request.serializable;
        if is_linearizable && request.key == ETCDCTL_HEALTH_KEY && request.range_end.is_empty() {
            Box::pin(self.service.check_own_machine_votes()).await?;
        } else if !is_linearizable {
            self.service.stale_reads_allowed.cancelled().await;
        }
        let range = Range::try_from(request)?;
        let read =
            self.service.kv.range(&self.caller, range, is_linearizable, self.timeout()).await;
        if is_linearizable && matches!(read, Err(CallError::Denied { .. })) {
            Box::pin(self.service.check_quorum()).await?;
        }
        Ok(read?)
    }

    /// Returns the response to a `Range` whose result arrives from the learner in parts. The parts
    /// are streamed as the contents of one message.
    async fn stream_long_range_response(
        &self,
        mut parts: Box<Parts>,
        may_lag: bool,
        format: Format,
        options: CallOptions,
    ) -> Result<Response<Body>, Error> {
        let header = self.read_response_header(may_lag, parts.extent.revision);
        if format == Format::Json && parts.extent.bytes <= BUFFERED_JSON_BYTES_MAX {
            let mut all = Vec::new();
            while parts.begin().await?.is_some() {
                while let Some(chunk) = parts.chunk().await? {
                    all.extend_from_slice(&chunk);
                }
            }
            let kvs = decode_part(all.into())?.kvs;
            return Ok(format.respond(&RangeResponse { header, kvs, ..totals(&parts.extent) }));
        }
        let ((prefix, suffix), content_type) = match format {
            Format::Grpc => (around_grpc(header, &parts.extent)?, grpc::GRPC),
            Format::Json => (around_json(header, &parts.extent), JSON),
        };
        let (mut sender, disconnected, body) = Body::channel(QUEUED_CHUNKS_MAX);
        let service = self.service.clone();
        let send = async move {
            let sent = tokio::select! {
                biased;
                error = PollOnWake::new(options.until_aborted(&service.shared)) => Err(error),
                sent = send_as_one_message(parts, prefix, suffix, format, &mut sender) => sent,
            };
            end_range_body(sender, format, sent).await;
        };
        self.service
            .shared
            .tracker
            .spawn(async move { disconnected.run_until_cancelled(send).await });
        let mut response = Response::new(body);
        response.headers_mut().insert(CONTENT_TYPE, content_type);
        Ok(response)
    }
}

/// Sends one message: `prefix`, the keys in `parts`, and `suffix`. Failures to send are ignored: if
/// the caller has disconnected, this task is cancelled soon.
async fn send_as_one_message(
    mut parts: Box<Parts>,
    prefix: Bytes,
    suffix: Bytes,
    format: Format,
    sender: &mut BodySender,
) -> Result<(), Error> {
    drop(sender.send_data(prefix).await);
    match format {
        Format::Grpc => {
            while parts.begin().await?.is_some() {
                while let Some(chunk) = parts.chunk().await? {
                    GRPC_SENT.add(chunk.len());
                    drop(sender.send_data(chunk).await);
                }
            }
        }
        Format::Json => {
            let mut is_first = true;
            while let Some(part) = parts.next_whole().await? {
                let text = part_in_json(part.clone(), take(&mut is_first))?;
                drop(sender.send_data(hold(text, part)).await);
            }
        }
    }
    if !suffix.is_empty() {
        drop(sender.send_data(suffix).await);
    }
    Ok(())
}

/// Ends the body. An incomplete JSON text has no place for an error, so its body is aborted.
async fn end_range_body(mut sender: BodySender, format: Format, sent: Result<(), Error>) {
    match (format, sent) {
        (Format::Grpc, Ok(())) => drop(sender.send_trailers(grpc::success()).await),
        (Format::Grpc, Err(Error { code, text })) => {
            drop(sender.send_trailers(grpc::failure(code.number(), &text)).await);
        }
        (Format::Json, Ok(())) => {}
        (Format::Json, Err(error)) => sender.abort(BodyError::Abandoned(error.text.to_string())),
    }
}

/// Sends each part as a `RangeStream` message. The last message also gets the header and totals in
/// `last_fields`. As in etcd, only an empty result has a message without keys.
async fn send_parts_as_messages(
    parts: &mut Parts,
    mut last_fields: RangeResponse,
    format: Format,
    responses: &mut ResponseStream,
) -> Result<(), Error> {
    if parts.has_begun_all() {
        responses.send(&stream_message(last_fields)).await;
        return Ok(());
    }
    let mut other_fields = |parts: &Parts| {
        if parts.has_begun_all() { take(&mut last_fields) } else { RangeResponse::default() }
    };
    if format == Format::Json {
        while let Some(part) = parts.next_whole().await? {
            let kvs = decode_part(part.clone())?.kvs;
            responses
                .send_with_permit(
                    &stream_message(RangeResponse { kvs, ..other_fields(parts) }),
                    part,
                )
                .await;
        }
        return Ok(());
    }
    while let Some(length) = parts.begin().await? {
        let other_fields = other_fields(parts).encode_to_vec();
        responses
            .send_encoded(
                [&before_streamed_part(other_fields.len() + length)[..], &other_fields]
                    .concat()
                    .into(),
            )
            .await;
        while let Some(chunk) = parts.chunk().await? {
            responses.send_encoded(chunk).await;
        }
    }
    Ok(())
}

/// Splits a long result into several `RangeStream` messages. This is needed if the learner runs an
/// older version, which returns the whole result at once. Sends all messages except the last, which
/// it returns.
async fn send_all_but_last_message(
    mut result: RangeResult,
    responses: &mut ResponseStream,
) -> RangeResponse {
    let bytes = result.entries.iter().map(Entry::bytes).sum();
    if bytes > STREAM_MESSAGE_TARGET_BYTES {
        let _permit = permit_for(&Budgets::of_process().range_texts, bytes).await;
        let mut kvs = Vec::new();
        let mut bytes = 0;
        let last = result.entries.pop();
        let mut entries = take(&mut result.entries).into_iter().peekable();
        result.entries.extend(last);
        while let Some(entry) = entries.next() {
            bytes += entry.bytes();
            kvs.push((&entry).into());
            if bytes >= STREAM_MESSAGE_TARGET_BYTES || entries.peek().is_none() {
                let kvs = take(&mut kvs);
                responses
                    .send(&stream_message(RangeResponse { kvs, ..RangeResponse::default() }))
                    .await;
                bytes = 0;
            }
        }
    }
    result.into()
}

fn stream_message(part: RangeResponse) -> RangeStreamResponse {
    RangeStreamResponse { range_response: Some(part) }
}
