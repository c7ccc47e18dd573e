//! `Range` and `RangeStream`: reads keys, and writes a long answer while it is read.

use bytes::Bytes;
use hyper::Response;
use hyper::header::CONTENT_TYPE;

use super::Etcd;
use super::format::{Answers, Format};
use super::terms::Terms;
use crate::budget::hold;
use crate::etcd::Error;
use crate::etcd::messages::{RangeRequest, RangeResponse, RangeStreamResponse};
use crate::etcd::ranges::{around_grpc, around_json, decode_part, part_in_json, totals};
use crate::http::body::{BodyError, BodySender, JSON};
use crate::http::{Body, PollOnWake, grpc};
use crate::node::client::{Parts, RangeRead};

/// A JSON answer of up to this size in protobuf is sent in one piece, which `?pretty` needs.
const WHOLE_JSON_BYTES_MAX: u64 = 256 << 10;

/// Chunks of an answer that wait for the connection.
const CHUNKS_WAITING_MAX: usize = 2;

impl Etcd {
    /// Answers with one message.
    pub(super) async fn range(
        &self,
        request: RangeRequest,
        format: Format,
        terms: Terms,
    ) -> Result<Response<Body>, Error> {
        match self.read_range(request).await? {
            RangeRead::Whole(revision, answer) => Ok(format.answer(&RangeResponse {
                header: self.member().header(revision),
                ..answer.into()
            })),
            // In a box, so that short reads need not carry its memory.
            RangeRead::Parts(parts) => Box::pin(self.long_range(parts, format, terms)).await,
        }
    }

    /// Answers with a message for each part. The last message has the header and the totals.
    pub(super) async fn range_stream(self, request: RangeRequest, mut answers: Answers) {
        let message = |part| RangeStreamResponse { range_response: Some(part) };
        let sent = async {
            let (revision, last) = match self.read_range(request).await? {
                RangeRead::Whole(revision, answer) => (revision, answer.into()),
                RangeRead::Parts(mut parts) => {
                    while let Some(part) = parts.next().await? {
                        answers.send_holding(&message(decode_part(part.clone())?), part).await;
                    }
                    (parts.extent.revision, totals(&parts.extent))
                }
            };
            let header = self.member().header(revision);
            answers.send(&message(RangeResponse { header, ..last })).await;
            Ok(())
        };
        let sent = sent.await;
        answers.end(sent).await;
    }

    async fn read_range(&self, request: RangeRequest) -> Result<RangeRead, Error> {
        let is_linearizable = !request.serializable;
        Ok(self.service.kv.range(request.try_into()?, is_linearizable, self.timeout()).await?)
    }

    async fn long_range(
        &self,
        mut parts: Box<Parts>,
        format: Format,
        terms: Terms,
    ) -> Result<Response<Body>, Error> {
        let header = self.member().header(parts.extent.revision);
        if format == Format::Json && parts.extent.bytes <= WHOLE_JSON_BYTES_MAX {
            let mut all = Vec::new();
            while let Some(part) = parts.next().await? {
                all.extend_from_slice(&part);
            }
            let kvs = decode_part(all.into())?.kvs;
            return Ok(format.answer(&RangeResponse { header, kvs, ..totals(&parts.extent) }));
        }
        let (around, content_type) = match format {
            Format::Grpc => (around_grpc(header, &parts.extent)?, grpc::GRPC),
            Format::Json => (around_json(header, &parts.extent), JSON),
        };
        let (mut to, gone, body) = Body::channel(CHUNKS_WAITING_MAX);
        let shared = self.service.shared.clone();
        let send = async move {
            let sent = tokio::select! {
                biased;
                error = PollOnWake::new(terms.broken(&shared)) => Err(error),
                sent = send_parts(parts, around, format, &mut to) => sent,
            };
            end(to, format, sent).await;
        };
        self.service.shared.tracker.spawn(async move { gone.run_until_cancelled(send).await });
        let mut response = Response::new(body);
        response.headers_mut().insert(CONTENT_TYPE, content_type);
        Ok(response)
    }
}

/// Sends the message. If the caller has gone, this task is cancelled soon.
async fn send_parts(
    mut parts: Box<Parts>,
    (before, after): (Bytes, Bytes),
    format: Format,
    to: &mut BodySender,
) -> Result<(), Error> {
    drop(to.send_data(before).await);
    let mut is_first = true;
    while let Some(part) = parts.next().await? {
        let chunk = match format {
            Format::Grpc => part,
            Format::Json => hold(part_in_json(part.clone(), is_first)?, part),
        };
        is_first = false;
        drop(to.send_data(chunk).await);
    }
    if !after.is_empty() {
        drop(to.send_data(after).await);
    }
    Ok(())
}

/// Ends the body. An incomplete JSON text has no place for an error, so its body is aborted.
async fn end(mut to: BodySender, format: Format, sent: Result<(), Error>) {
    match (format, sent) {
        (Format::Grpc, Ok(())) => drop(to.send_trailers(grpc::success()).await),
        (Format::Grpc, Err(Error { code, text })) => {
            drop(to.send_trailers(grpc::failure(code.number(), &text)).await)
        }
        (Format::Json, Ok(())) => {}
        (Format::Json, Err(error)) => to.abort(BodyError::Abandoned(error.text.to_string())),
    }
}
