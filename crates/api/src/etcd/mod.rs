//! Serves etcd's API on a client node.
//!
//! JSON and gRPC calls share all handlers. `format` decodes and encodes the messages, and the other
//! modules handle them through a [`KvClient`]. [`EtcdService`] lives as long as the node, and
//! creates an `EtcdCall` for each call. The handlers are methods of `EtcdCall`.

mod admin;
mod auth;
mod call_options;
mod chunks;
mod error;
mod format;
mod health;
mod kv;
mod lease;
mod locks;
mod login;
mod member_calls;
mod members;
mod object;
mod pace;
mod range;
mod renewals;
mod request;
mod snapshot;
mod watch;

use std::mem;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use hyper::{Request, Response, StatusCode, Version};
use paxosd_config::Config;
use paxosd_core::kv::{KeyRange, Lookup, LookupResult, OutOfScope, Request as Change, Scope};
use paxosd_core::types::Revision;
use paxosd_etcd::messages::{DefragmentResponse, ResponseHeader};
use paxosd_etcd::{Code, Error, Member, Rpc};
use paxosd_http::access::Admission;
use paxosd_http::body::json_bytes;
use paxosd_http::budget::Permit;
use paxosd_http::{Body, MayWait, PollOnWake};
use paxosd_node::Shared;
use paxosd_node::access::Passwords;
use paxosd_node::advertised::{self, LastUrls};
use paxosd_node::audit::{Origin, range_of};
use paxosd_node::client::{Changed, KvClient};
use paxosd_node::gossip::GossipHandle;
use paxosd_node::metrics::CountedCall;
use paxosd_node::readiness::first_read;
use serde_json::json;
use tokio::sync::OnceCell;
use tokio::sync::watch::Receiver;
use tokio_util::sync::CancellationToken;

pub(super) use self::call_options::demands_leader;
use self::call_options::{CallOptions, is_write};
use self::chunks::LineChunker;
pub(super) use self::error::{denied_call_response, revoked_caller_response};
pub(super) use self::format::Format;
use self::format::{RequestStream, ResponseStream};
pub(super) use self::object::audit_object_in_body;
use super::users::UsersService;

/// How long this node keeps retrying a write after the caller's deadline has passed. The retry
/// timeout is counted in whole milliseconds, so without this margin the node could give up before
/// the caller does.
const EXTRA_WRITE_TIME_AFTER_DEADLINE: Duration = Duration::from_millis(5);

/// The header in which etcd's clients send their token.
const TOKEN_HEADER: HeaderName = HeaderName::from_static("token");

/// Handles `GET /version`.
pub(super) fn version(config: &Config) -> Response<Body> {
    let server = &config.client.etcd_version;
    let versions = json!({ "etcdserver": server, "etcdcluster": storage_version(config) });
    json_bytes(StatusCode::OK, versions.to_string().into())
}

/// Returns the etcd version that this node reports, with its patch number set to 0.
fn storage_version(config: &Config) -> String {
    let server = &config.client.etcd_version;
    format!("{}.0", server.rsplit_once('.').map_or(&**server, |(minor, _)| minor))
}

/// Rewrites the token of an etcd client as `Authorization: Bearer`, the form that the access check
/// expects. etcd's clients send it in the header `token`, or in `Authorization` without a scheme.
pub(super) fn normalize_token(headers: &mut HeaderMap) {
    let header = headers.get(TOKEN_HEADER).or_else(|| headers.get(AUTHORIZATION));
    let text = header.and_then(|value| value.to_str().ok()).map(str::trim);
    let text = text.map(|text| text.strip_prefix("Bearer ").unwrap_or(text));
    let Some(text) = text.filter(|text| !text.is_empty() && !text.contains(' ')) else { return };
    if let Ok(mut bearer) = HeaderValue::try_from(format!("Bearer {text}")) {
        bearer.set_sensitive(true);
        headers.insert(AUTHORIZATION, bearer);
    }
}

/// Serves etcd's API on a client node.
#[derive(Debug)]
pub(super) struct EtcdService {
    /// The state that all tasks of the node share.
    shared: Arc<Shared>,
    /// Changes, reads and watches the keys of the cluster.
    kv: KvClient,
    /// Reads and edits the users and roles, for etcd's Auth service.
    users: UsersService,
    /// Hashes and verifies passwords, one at a time.
    passwords: Passwords,
    gossip: GossipHandle,
    /// The client URLs that the other machines advertised last.
    last_advertised_client_urls: Receiver<LastUrls>,
    /// The cluster id for response headers. Empty until a learner has reported it.
    cluster_id: OnceCell<u64>,
    /// The etcd member id that this node reports in response headers.
    member_id: u64,
    /// A one-time signal: the token is cancelled as soon as this node may serve stale reads.
    /// Serializable reads and watches wait for the signal. Otherwise a restarted member could
    /// return values that were overwritten while it was down.
    stale_reads_allowed: CancellationToken,
}

impl EtcdService {
    pub(super) fn new(shared: Arc<Shared>, kv: KvClient, gossip: GossipHandle) -> Self {
        let kv = kv.patient();
        let users = UsersService::new(shared.clone(), kv.clone());
        Self {
            member_id: shared.member_id(shared.me.id),
            stale_reads_allowed: first_read(&shared),
            last_advertised_client_urls: advertised::remember(&shared, gossip.clone()),
            shared,
            kv,
            users,
            passwords: Passwords::default(),
            gossip,
            cluster_id: OnceCell::new(),
        }
    }

    /// Handles one call of etcd's API. Errors are returned as responses in the caller's format.
    pub(super) async fn call(
        self: &Arc<Self>,
        rpc: Rpc,
        admission: &Admission,
        request: Request<Incoming>,
    ) -> Response<Body> {
        let format = Format::of(request.headers());
        let options = match CallOptions::of(rpc, format, request.headers()) {
            Ok(options) => options,
            Err(error) => return format.error_response(&error),
        };
        // Apply the caller's deadline to writes only in a call that is a single write, such as
        // `Put`. A lock call must still write after its caller has given up, to leave the queue.
        let write_options = is_write(rpc).then_some(options);
        let etcd = EtcdCall {
            service: self.clone(),
            caller: admission.clone(),
            single_write_options: write_options,
        };
        let is_counted = format == Format::Grpc && self.shared.config().etcd.metrics;
        let mut counted =
            if is_counted { self.shared.metrics.grpc().begin(rpc) } else { CountedCall::default() };
        let result = tokio::select! {
            biased;
            result = etcd.call(rpc, format, options, &mut counted, request) => result,
            error = options.until_aborted(&self.shared) => Err(error),
        };
        let result = result.map_err(|error| options.map_error(error));
        counted.end(result.as_ref().err());
        result.unwrap_or_else(|error| format.error_response(&error))
    }
}

/// The context of one call: the service, and the caller's permissions and options.
#[derive(Debug, Clone)]
struct EtcdCall {
    service: Arc<EtcdService>,
    /// The caller's permissions. Every change, lookup, range and watch is checked against them.
    caller: Admission,
    /// The caller's deadline and leader requirement, if the call is a single write such as `Put`.
    /// `None` for all other calls.
    single_write_options: Option<CallOptions>,
}

impl EtcdCall {
    /// Runs a streaming call, or reads the message of a unary call and runs that.
    async fn call(
        &self,
        rpc: Rpc,
        format: Format,
        options: CallOptions,
        counted: &mut CountedCall,
        mut request: Request<Incoming>,
    ) -> Result<Response<Body>, Error> {
        if rpc == Rpc::Unknown {
            return Err(Error::unimplemented("this call"));
        }
        options.check(&self.service.shared)?;
        if !self.service.cluster_id.initialized()
            && !matches!(rpc, Rpc::HealthCheck | Rpc::HealthWatch)
        {
            Box::pin(self.fetch_cluster_id()).await;
        }
        if matches!(
            rpc,
            Rpc::Watch | Rpc::Observe | Rpc::Snapshot | Rpc::HealthWatch | Rpc::RangeStream
        ) || rpc == Rpc::LeaseKeepAlive && format == Format::Grpc
        {
            return Box::pin(
                self.clone().start_streaming_call(rpc, format, options, counted, request),
            )
            .await;
        }
        let message = self.read_request_message(format, is_write(rpc), &mut request).await?;
        self.run_unary_call(rpc, format, options, message).await
    }

    /// Runs a call with one request and one response. `message` is the request, with the permit
    /// that a large write holds until it has finished.
    ///
    /// Large futures are boxed, so that they do not enlarge the future of every read and write.
    async fn run_unary_call(
        &self,
        rpc: Rpc,
        format: Format,
        options: CallOptions,
        message: (Bytes, Option<Permit>),
    ) -> Result<Response<Body>, Error> {
        let body = &message.0;
        Ok(match rpc {
            Rpc::Range => self.range(format.read(body)?, format, options).await?,
            Rpc::Put => format.respond(&self.put(format.read(body)?).await?),
            Rpc::DeleteRange => format.respond(&self.delete(format.read(body)?).await?),
            Rpc::Txn => format.respond(&self.txn(format.read_txn(body)?).await?),
            Rpc::Compact => format.respond(&self.compact(&format.read(body)?).await?),
            Rpc::LeaseGrant => format.respond(&self.grant(&format.read(body)?).await?),
            Rpc::LeaseRevoke => format.respond(&self.revoke(&format.read(body)?).await?),
            Rpc::LeaseKeepAlive => self.keep_alive_over_json(body).await?,
            Rpc::LeaseTimeToLive => self.time_to_live(&format.read(body)?, format).await?,
            Rpc::LeaseLeases => self.leases(format).await?,
            Rpc::MemberList => format.respond(&Box::pin(self.members()).await?),
            Rpc::MemberAdd | Rpc::MemberRemove | Rpc::MemberUpdate | Rpc::MemberPromote => {
                Box::pin(self.change_members(rpc, format, options, body)).await?
            }
            Rpc::Status => format.respond(&Box::pin(self.status()).await?),
            Rpc::MoveLeader => {
                format.respond(&Box::pin(self.move_leader(&format.read(body)?)).await?)
            }
            Rpc::Alarm => format.respond(&self.alarms(&format.read(body)?).await?),
            // The keys are in memory, so there is nothing to defragment. etcd sends no header here
            // either.
            Rpc::Defragment => format.respond(&DefragmentResponse::default()),
            Rpc::HashKv => format.respond(&Box::pin(self.hash(&format.read(body)?)).await?),
            Rpc::Hash => format.respond(&Box::pin(self.hash_current_keys()).await?),
            Rpc::Authenticate => {
                format.respond(&Box::pin(self.authenticate(format.read(body)?)).await?)
            }
            Rpc::AuthStatus => format.respond(&Box::pin(self.auth_status()).await?),
            Rpc::AuthEnable
            | Rpc::AuthDisable
            | Rpc::UserAdd
            | Rpc::UserGet
            | Rpc::UserList
            | Rpc::UserDelete
            | Rpc::UserChangePassword
            | Rpc::UserGrantRole
            | Rpc::UserRevokeRole
            | Rpc::RoleAdd
            | Rpc::RoleGet
            | Rpc::RoleList
            | Rpc::RoleDelete
            | Rpc::RoleGrantPermission
            | Rpc::RoleRevokePermission => {
                Box::pin(self.handle_auth_call(rpc, format, body)).await?
            }
            // `Lock` and `Campaign` may wait for hours, so drop the message first to release its
            // permit of the request memory budget.
            Rpc::Lock => {
                let request = format.read(body)?;
                drop(message);
                format.respond(&Box::pin(self.lock(request)).await?)
            }
            Rpc::Campaign => {
                let request = format.read(body)?;
                drop(message);
                format.respond(&Box::pin(self.campaign(request)).await?)
            }
            Rpc::Unlock => format.respond(&Box::pin(self.unlock(format.read(body)?)).await?),
            Rpc::Proclaim => format.respond(&Box::pin(self.proclaim(format.read(body)?)).await?),
            Rpc::Leader => format.respond(&Box::pin(self.leader(&format.read(body)?)).await?),
            Rpc::Resign => format.respond(&Box::pin(self.resign(format.read(body)?)).await?),
            Rpc::HealthCheck => format.respond(&self.check_health(&format.read(body)?)?),
            Rpc::Watch
            | Rpc::Observe
            | Rpc::Snapshot
            | Rpc::HealthWatch
            | Rpc::RangeStream
            | Rpc::Unknown => {
                return Err(Error::unimplemented("this call"));
            }
        })
    }

    /// Rejects a call that `reads` or `writes` if the caller has no read or write permission for
    /// any key.
    fn check_permissions(&self, reads: bool, writes: bool) -> Result<(), Error> {
        let Admission { may_read, may_write, user_pass, .. } = self.caller;
        // Only a caller without a `user_pass` is rejected here. A caller with one is a user in the
        // replicated user table, and this node's copy of its permissions may be outdated. Such a
        // user is checked later, against the accessed keys. That check refreshes the copy before it
        // refuses.
        if (reads && !may_read || writes && !may_write) && user_pass.is_none() {
            return Err(Error::permission_denied());
        }
        Ok(())
    }

    /// Checks the caller's permission for `keys`. Watches and lock queues need this explicit check.
    /// Other calls are checked as part of their change or lookup.
    async fn check_scope(
        &self,
        keys: &KeyRange,
        check: fn(&Scope, &KeyRange) -> Result<(), OutOfScope>,
    ) -> Result<(), Error> {
        let mut permissions = self.service.kv.permissions(&self.caller);
        Ok(permissions.check(|scope| check(scope, keys), |_| Some(range_of(keys))).await?)
    }

    /// Starts a streaming call. A background task writes the messages until the stream ends, the
    /// call's options abort it, or the caller disconnects.
    async fn start_streaming_call(
        self,
        rpc: Rpc,
        format: Format,
        options: CallOptions,
        counted: &mut CountedCall,
        mut request: Request<Incoming>,
    ) -> Result<Response<Body>, Error> {
        if rpc == Rpc::Watch {
            self.service.stale_reads_allowed.cancelled().await;
        }
        let (responses, disconnected, mut response) =
            ResponseStream::begin(format, mem::take(counted));
        let service = self.service.clone();
        let ending = responses.clone();
        let (bytes_max, _) = self.body_and_message_bytes_max();
        let stream: Pin<Box<dyn Future<Output = ()> + Send>> = if rpc == Rpc::Watch {
            let has_chunks = format == Format::Json && request.version() == Version::HTTP_11;
            let chunks = has_chunks.then(LineChunker::default);
            // With JSON, the whole body is read before the first response is sent.
            let requests = match format {
                Format::Json => RequestStream::of_json(
                    &self.read_request_message(format, false, &mut request).await?.0,
                )?,
                Format::Grpc => RequestStream::of_grpc(request.into_body(), bytes_max),
            };
            Box::pin(self.watch(requests, responses, chunks, options.needs_leader))
        } else if rpc == Rpc::LeaseKeepAlive {
            Box::pin(self.keep_alive_over_grpc(
                RequestStream::of_grpc(request.into_body(), bytes_max),
                responses,
            ))
        } else if rpc == Rpc::Snapshot {
            Box::pin(self.stream_snapshot(responses))
        } else {
            // Copy the body to release its permit of the request memory budget, which a long-lived
            // stream must not hold.
            let body = Bytes::copy_from_slice(
                &self.read_request_message(format, false, &mut request).await?.0,
            );
            if rpc == Rpc::Observe {
                Box::pin(self.observe(format.read(&body)?, responses))
            } else if rpc == Rpc::RangeStream {
                Box::pin(self.range_stream(format.read(&body)?, format, responses))
            } else {
                Box::pin(self.watch_health(format.read(&body)?, responses))
            }
        };
        // The caller of any other stream may pause reading indefinitely. But a snapshot or a range
        // stream keeps a copy of the store in memory, so the server cancels it if its caller
        // stalls.
        if !matches!(rpc, Rpc::Snapshot | Rpc::RangeStream) {
            response.extensions_mut().insert(MayWait);
        }
        let tracker = service.shared.tracker.clone();
        let stream = Origin::within(Origin::current(), stream);
        let stream = async move {
            let error = tokio::select! {
                biased;
                error = PollOnWake::new(options.until_aborted(&service.shared)) => error,
                () = stream => return,
            };
            ending.end(Err(error)).await;
        };
        tracker.spawn(async move {
            tokio::select! {
                biased;
                () = stream => {}
                () = PollOnWake::new(disconnected.cancelled()) => {}
            }
        });
        Ok(response)
    }

    /// Records `result` in the audit trail if it is a permission error, and returns it unchanged.
    /// Streams need this, because the HTTP layer, which audits other calls, sees only their status
    /// 200.
    fn audit_if_denied(&self, result: Result<(), Error>) -> Result<(), Error> {
        if let Err(Error { code: Code::PermissionDenied, text }) = &result {
            self.service.shared.access.audit_refusal(Origin::current(), "call", text);
        }
        result
    }

    /// Returns the etcd response header for a result that is known to be up to date. The header
    /// reports the newest Raft term that this node knows.
    fn response_header(&self, revision: Revision) -> Option<ResponseHeader> {
        self.header_ids().header(self.service.shared.terms.borrow().newest(), revision)
    }

    /// Returns the header for the result of a read at `revision`. If the read may be stale
    /// (`may_lag`), the header reports the Raft term of that revision, and not the newest term.
    fn read_response_header(&self, may_lag: bool, revision: Revision) -> Option<ResponseHeader> {
        if !may_lag {
            return self.response_header(revision);
        }
        self.header_ids().header(self.service.shared.terms.borrow().at(revision), revision)
    }

    /// Returns the ids of the cluster, of this member and of the leader, for response headers.
    fn header_ids(&self) -> Member {
        let cluster_id = self.service.cluster_id.get().copied().unwrap_or(0);
        let leader_id = self.leader_member_id().unwrap_or(0);
        Member { cluster_id, member_id: self.service.member_id, leader_id }
    }

    /// Returns how long a call waits for the cluster: the setting `client.timeout_ms`.
    fn timeout(&self) -> Duration {
        self.service.shared.client_timeout()
    }

    /// Sends `change` through the log with the caller's permissions, and waits for its outcome.
    async fn apply_change(&self, change: Change) -> Result<Changed, Error> {
        let left = self.single_write_options.as_ref().and_then(CallOptions::time_left);
        let timeout = left
            .unwrap_or(Duration::MAX)
            .saturating_add(EXTRA_WRITE_TIME_AFTER_DEADLINE)
            .min(self.timeout());
        Ok(self.service.kv.change_for(&self.caller, change, timeout).await?)
    }

    /// Reads from a learner with the caller's permissions.
    async fn look_up(&self, lookup: Lookup, is_linearizable: bool) -> Result<LookupResult, Error> {
        let kv = &self.service.kv;
        Ok(kv.look_up(&self.caller, &lookup, is_linearizable, self.timeout()).await?)
    }

    /// Returns the store's revision by a stale read, so it may lag slightly.
    async fn stale_revision(&self) -> Result<Revision, Error> {
        Ok(self.service.kv.revision(false, self.timeout()).await?)
    }
}

/// Returns the error for a result whose kind does not match the request. A correct learner never
/// sends such a result.
fn unexpected_result_error() -> Error {
    Error::new(Code::Unknown, "a learner sent an unexpected reply")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_token_headers_of_etcd_clients_are_accepted() {
        let shown = |name: &'static str, value: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert(name, HeaderValue::from_static(value));
            normalize_token(&mut headers);
            headers.remove(AUTHORIZATION).map(|it| it.to_str().unwrap().to_owned())
        };
        assert_eq!(shown("token", "secret").as_deref(), Some("Bearer secret"));
        assert_eq!(shown("token", "Bearer secret").as_deref(), Some("Bearer secret"));
        assert_eq!(shown("authorization", "secret").as_deref(), Some("Bearer secret"));
        assert_eq!(shown("authorization", "Basic eDp5").as_deref(), Some("Basic eDp5"));
        assert_eq!(shown("accept", "secret"), None);
    }
}
