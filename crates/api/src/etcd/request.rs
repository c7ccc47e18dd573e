//! Reads the single request message of a call, and enforces etcd's size limits.

use std::time::Duration;

use bytes::Bytes;
use hyper::Request;
use hyper::body::Incoming;
use hyper::header::ORIGIN;
use paxosd_etcd::{Error, Packed};
use paxosd_http::body::{check_json, read};
use paxosd_http::budget::Permit;
use paxosd_http::{BodyLimit, grpc};
use paxosd_node::client::etcd_error::error_of;
use paxosd_node::metrics::GRPC_RECEIVED;
use tokio::task::spawn_blocking;

use super::lease::server_stopped_error;
use super::{EtcdCall, Format, pace};

/// By how much a message may exceed `etcd.write_bytes`, as in etcd.
const ALLOWED_MESSAGE_OVERHEAD_BYTES: usize = 512 << 10;

/// How long a request may take to arrive.
const REQUEST_READ_TIMEOUT: Duration = Duration::from_secs(30);

impl EtcdCall {
    /// Reads the request's message, and decompresses it. For a large write, also waits for and
    /// returns a permit, which limits how many large writes run at once.
    ///
    /// Most callers need not send a content type, but pages in a browser must declare JSON. The
    /// browser then sends a CORS preflight request, so other websites cannot write to this node.
    pub(super) async fn read_request_message(
        &self,
        format: Format,
        is_write: bool,
        request: &mut Request<Incoming>,
    ) -> Result<(Bytes, Option<Permit>), Error> {
        if request.headers().contains_key(ORIGIN) {
            check_json(request.headers()).map_err(|problem| error_of(&problem))?;
        }
        let (bytes_max, message_bytes_max) = self.body_and_message_bytes_max();
        let limit = BodyLimit {
            name: "the longest request of etcd's API",
            bytes_max,
            read_timeout: REQUEST_READ_TIMEOUT,
        };
        let body = match format {
            Format::Json => read(request, &limit).await,
            Format::Grpc => grpc::read(request.body_mut(), &limit).await,
        };
        let mut body = body.map_err(|problem| error_of(&problem))?;
        if format == Format::Grpc {
            GRPC_RECEIVED.add(body.len());
            let packed = Packed::first_in(body, message_bytes_max.min(bytes_max))?;
            if is_write
                && let Some(permit) =
                    pace::acquire_large_write_permit(packed.unpacked_bytes.unwrap_or(0)).await?
            {
                let unpacked = spawn_blocking(move || Ok((packed.unpack()?, Some(permit))));
                return unpacked.await.map_err(|_| server_stopped_error())?;
            }
            body = packed.unpack_short()?;
        }
        let permit =
            if is_write { pace::acquire_large_write_permit(body.len()).await? } else { None };
        Ok((body, permit))
    }

    /// Returns the maximum length of a body, and that of a protobuf message. The body may be
    /// longer, because JSON encodes bytes in base64.
    pub(super) fn body_and_message_bytes_max(&self) -> (usize, usize) {
        let config = self.service.shared.config();
        let message = config.etcd.write_bytes + ALLOWED_MESSAGE_OVERHEAD_BYTES;
        (config.limits.request_bytes.min(message / 2 * 3), message)
    }

    /// Rejects a write whose protobuf `length` exceeds `etcd.write_bytes`. etcd's clients rely on
    /// this limit.
    pub(super) fn check_write_size(&self, length: usize) -> Result<(), Error> {
        let fits = length <= self.service.shared.config().etcd.write_bytes;
        if fits { Ok(()) } else { Err(Error::too_large()) }
    }
}
