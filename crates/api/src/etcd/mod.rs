//! etcd's API on a client node. JSON and gRPC take the same way: `format` reads and writes
//! messages, and the other files answer them with a [`KvClient`].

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
use self::chunks::Chunks;
pub(super) use self::error::{refused, revoked};
pub(super) use self::format::Format;
use self::format::{Answers, Requests};
pub(super) use self::object::object_in;
use super::users::UsersService;

/// How long the gateway tries a write after its caller's deadline. The gateway counts whole
/// milliseconds, and must not give up before the caller.
const GRACE: Duration = Duration::from_millis(5);

/// The header in which clients of etcd show their token.
const TOKEN: HeaderName = HeaderName::from_static("token");

/// The answer to `GET /version`.
pub(super) fn version(config: &Config) -> Response<Body> {
    let server = &config.client.etcd_version;
    let versions = json!({ "etcdserver": server, "etcdcluster": storage_version(config) });
    json_bytes(StatusCode::OK, versions.to_string().into())
}

/// The reported version of etcd, with 0 as its last number.
fn storage_version(config: &Config) -> String {
    let server = &config.client.etcd_version;
    format!("{}.0", server.rsplit_once('.').map_or(&**server, |(minor, _)| minor))
}

/// Lets a caller show its token in the way of etcd's clients: as `token`, or as `Authorization`
/// without a scheme.
pub(super) fn take_token(headers: &mut HeaderMap) {
    let shown = headers.get(TOKEN).or_else(|| headers.get(AUTHORIZATION));
    let text = shown.and_then(|it| it.to_str().ok()).map(str::trim);
    let Some(text) = text.filter(|text| !text.is_empty() && !text.contains(' ')) else { return };
    if let Ok(mut bearer) = HeaderValue::try_from(format!("Bearer {text}")) {
        bearer.set_sensitive(true);
        headers.insert(AUTHORIZATION, bearer);
    }
}

/// Serves etcd's API on a client node.
#[derive(Debug)]
pub(super) struct EtcdService {
    shared: Arc<Shared>,
    kv: KvClient,
    users: UsersService,
    passwords: Passwords,
    gossip: GossipHandle,
    last_urls: Receiver<LastUrls>,
    /// A learner tells it.
    cluster_id: OnceCell<u64>,
    member_id: u64,
    /// Serializable reads and watches wait for it.
    first_read: CancellationToken,
}

impl EtcdService {
    pub(super) fn new(shared: Arc<Shared>, kv: KvClient, gossip: GossipHandle) -> Self {
        let kv = kv.patient();
        let users = UsersService::new(shared.clone(), kv.clone());
        Self {
            member_id: shared.member_id(shared.me.id),
            first_read: first_read(&shared),
            last_urls: advertised::remember(&shared, gossip.clone()),
            shared,
            kv,
            users,
            passwords: Passwords::default(),
            gossip,
            cluster_id: OnceCell::new(),
        }
    }

    /// Answers a call of etcd's API.
    pub(super) async fn call(
        self: &Arc<Self>,
        rpc: Rpc,
        admission: &Admission,
        request: Request<Incoming>,
    ) -> Response<Body> {
        let format = Format::of(request.headers());
        let options = match CallOptions::of(rpc, format, request.headers()) {
            Ok(options) => options,
            Err(error) => return format.refuse(&error),
        };
        // Locks write again after their caller has gone, so its deadline does not count for them.
        let write_options = is_write(rpc).then_some(options);
        let etcd = Etcd { service: self.clone(), caller: admission.clone(), write_options };
        let is_counted = format == Format::Grpc && self.shared.config().etcd.metrics;
        let mut counted =
            if is_counted { self.shared.metrics.grpc().begin(rpc) } else { CountedCall::default() };
        let answer = tokio::select! {
            biased;
            answer = etcd.call(rpc, format, options, &mut counted, request) => answer,
            error = options.broken(&self.shared) => Err(error),
        };
        let answer = answer.map_err(|error| options.explain(error));
        counted.end(answer.as_ref().err());
        answer.unwrap_or_else(|error| format.refuse(&error))
    }
}

/// Answers the calls of one caller.
#[derive(Debug, Clone)]
struct Etcd {
    service: Arc<EtcdService>,
    /// Every change, lookup, range and watch is checked against its keys.
    caller: Admission,
    /// The options of the call, if it is a single write.
    write_options: Option<CallOptions>,
}

impl Etcd {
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
            Box::pin(self.learn_cluster_id()).await;
        }
        if matches!(
            rpc,
            Rpc::Watch | Rpc::Observe | Rpc::Snapshot | Rpc::HealthWatch | Rpc::RangeStream
        ) || rpc == Rpc::LeaseKeepAlive && format == Format::Grpc
        {
            return Box::pin(self.clone().stream(rpc, format, options, counted, request)).await;
        }
        let message = self.message(format, is_write(rpc), &mut request).await?;
        self.answer(rpc, format, options, message).await
    }

    /// Answers a call with one request and one answer. Large futures are in boxes, so that reads
    /// and writes need not carry their memory.
    async fn answer(
        &self,
        rpc: Rpc,
        format: Format,
        options: CallOptions,
        owned: (Bytes, Option<Permit>),
    ) -> Result<Response<Body>, Error> {
        let body = &owned.0;
        Ok(match rpc {
            Rpc::Range => self.range(format.read(body)?, format, options).await?,
            Rpc::Put => format.answer(&self.put(format.read(body)?).await?),
            Rpc::DeleteRange => format.answer(&self.delete(format.read(body)?).await?),
            Rpc::Txn => format.answer(&self.txn(format.read_txn(body)?).await?),
            Rpc::Compact => format.answer(&self.compact(&format.read(body)?).await?),
            Rpc::LeaseGrant => format.answer(&self.grant(&format.read(body)?).await?),
            Rpc::LeaseRevoke => format.answer(&self.revoke(&format.read(body)?).await?),
            Rpc::LeaseKeepAlive => self.keep_alive_once(body).await?,
            Rpc::LeaseTimeToLive => self.time_to_live(&format.read(body)?, format).await?,
            Rpc::LeaseLeases => self.leases(format).await?,
            Rpc::MemberList => format.answer(&Box::pin(self.members()).await?),
            Rpc::MemberAdd | Rpc::MemberRemove | Rpc::MemberUpdate | Rpc::MemberPromote => {
                Box::pin(self.change_members(rpc, format, options, body)).await?
            }
            Rpc::Status => format.answer(&Box::pin(self.status()).await?),
            Rpc::MoveLeader => {
                format.answer(&Box::pin(self.move_leader(&format.read(body)?)).await?)
            }
            Rpc::Alarm => format.answer(&self.alarms(&format.read(body)?).await?),
            // The keys are in memory, and leave no gaps. etcd sends no header here either.
            Rpc::Defragment => format.answer(&DefragmentResponse::default()),
            Rpc::HashKv => format.answer(&Box::pin(self.hash(&format.read(body)?)).await?),
            Rpc::Hash => format.answer(&Box::pin(self.hash_all()).await?),
            Rpc::Authenticate => {
                format.answer(&Box::pin(self.authenticate(format.read(body)?)).await?)
            }
            Rpc::AuthStatus => format.answer(&Box::pin(self.auth_status()).await?),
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
            | Rpc::RoleRevokePermission => Box::pin(self.manage_users(rpc, format, body)).await?,
            // These two may wait for hours, and must not keep memory that is reserved for requests.
            Rpc::Lock => {
                let request = format.read(body)?;
                drop(owned);
                format.answer(&Box::pin(self.lock(request)).await?)
            }
            Rpc::Campaign => {
                let request = format.read(body)?;
                drop(owned);
                format.answer(&Box::pin(self.campaign(request)).await?)
            }
            Rpc::Unlock => format.answer(&Box::pin(self.unlock(format.read(body)?)).await?),
            Rpc::Proclaim => format.answer(&Box::pin(self.proclaim(format.read(body)?)).await?),
            Rpc::Leader => format.answer(&Box::pin(self.leader(&format.read(body)?)).await?),
            Rpc::Resign => format.answer(&Box::pin(self.resign(format.read(body)?)).await?),
            Rpc::HealthCheck => format.answer(&self.check_health(&format.read(body)?)?),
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

    /// Refuses a call that reads or writes more than its caller may.
    fn check_rights(&self, reads: bool, writes: bool) -> Result<(), Error> {
        let Admission { may_read, may_write, user_pass, .. } = self.caller;
        // The scope of a user says this too, and is confirmed before a refusal.
        if (reads && !may_read || writes && !may_write) && user_pass.is_none() {
            return Err(Error::permission_denied());
        }
        Ok(())
    }

    /// Checks keys that no single change or lookup names.
    async fn check_scope(
        &self,
        keys: &KeyRange,
        check: fn(&Scope, &KeyRange) -> Result<(), OutOfScope>,
    ) -> Result<(), Error> {
        let mut rights = self.service.kv.rights(&self.caller);
        Ok(rights.check(|scope| check(scope, keys), |_| Some(range_of(keys))).await?)
    }

    /// Begins an answer with any number of messages.
    async fn stream(
        self,
        rpc: Rpc,
        format: Format,
        options: CallOptions,
        counted: &mut CountedCall,
        mut request: Request<Incoming>,
    ) -> Result<Response<Body>, Error> {
        if rpc == Rpc::Watch {
            self.service.first_read.cancelled().await;
        }
        let (answers, gone, mut response) = Answers::begin(format, mem::take(counted));
        let (service, ending) = (self.service.clone(), answers.clone());
        let (bytes_max, _) = self.bytes_max();
        let stream: Pin<Box<dyn Future<Output = ()> + Send>> = if rpc == Rpc::Watch {
            let has_chunks = format == Format::Json && request.version() == Version::HTTP_11;
            let chunks = has_chunks.then(Chunks::default);
            // With JSON, all requests are there before the first answer.
            let requests = match format {
                Format::Json => {
                    Requests::of_json(&self.message(format, false, &mut request).await?.0)?
                }
                Format::Grpc => Requests::of_grpc(request.into_body(), bytes_max),
            };
            Box::pin(self.watch(requests, answers, chunks, options.needs_leader))
        } else if rpc == Rpc::LeaseKeepAlive {
            Box::pin(self.keep_alive(Requests::of_grpc(request.into_body(), bytes_max), answers))
        } else if rpc == Rpc::Snapshot {
            Box::pin(self.save(answers))
        } else {
            // A copy, because the stream must not keep memory that is reserved for requests.
            let body = Bytes::copy_from_slice(&self.message(format, false, &mut request).await?.0);
            if rpc == Rpc::Observe {
                Box::pin(self.observe(format.read(&body)?, answers))
            } else if rpc == Rpc::RangeStream {
                Box::pin(self.range_stream(format.read(&body)?, format, answers))
            } else {
                Box::pin(self.watch_health(format.read(&body)?, answers))
            }
        };
        // A snapshot and a range may not wait for their callers: they hold a copy of the store.
        if !matches!(rpc, Rpc::Snapshot | Rpc::RangeStream) {
            response.extensions_mut().insert(MayWait);
        }
        let tracker = service.shared.tracker.clone();
        let stream = Origin::within(Origin::current(), stream);
        let stream = async move {
            let error = tokio::select! {
                biased;
                error = PollOnWake::new(options.broken(&service.shared)) => error,
                () = stream => return,
            };
            ending.end(Err(error)).await;
        };
        tracker.spawn(async move {
            tokio::select! {
                biased;
                () = stream => {}
                () = PollOnWake::new(gone.cancelled()) => {}
            }
        });
        Ok(response)
    }

    /// Puts a refusal inside a stream into the audit trail. The port has only seen the status 200.
    fn audited(&self, result: Result<(), Error>) -> Result<(), Error> {
        if let Err(Error { code: Code::PermissionDenied, text }) = &result {
            self.service.shared.access.audit_refusal(Origin::current(), "call", text);
        }
        result
    }

    /// The header of an answer that cannot show stale keys.
    fn header(&self, revision: Revision) -> Option<ResponseHeader> {
        self.member().header_in(self.service.shared.terms.borrow().newest(), revision)
    }

    /// The header of what a learner at `revision` has answered.
    fn header_of_read(&self, may_lag: bool, revision: Revision) -> Option<ResponseHeader> {
        if !may_lag {
            return self.header(revision);
        }
        self.member().header_in(self.service.shared.terms.borrow().at(revision), revision)
    }

    /// Who answers.
    fn member(&self) -> Member {
        let cluster_id = self.service.cluster_id.get().copied().unwrap_or(0);
        Member { cluster_id, member_id: self.service.member_id }
    }

    /// How long the cluster may take to answer.
    fn timeout(&self) -> Duration {
        self.service.shared.client_timeout()
    }

    async fn change(&self, change: Change) -> Result<Changed, Error> {
        let left = self.write_options.as_ref().and_then(CallOptions::time_left);
        let timeout = left.unwrap_or(Duration::MAX).saturating_add(GRACE).min(self.timeout());
        Ok(self.service.kv.change_for(&self.caller, change, timeout).await?)
    }

    async fn look_up(&self, lookup: Lookup, is_linearizable: bool) -> Result<LookupResult, Error> {
        let kv = &self.service.kv;
        Ok(kv.look_up_for(&self.caller, &lookup, is_linearizable, self.timeout()).await?)
    }

    /// The revision of the keys. It may be a little late.
    async fn revision(&self) -> Result<Revision, Error> {
        Ok(self.service.kv.revision(false, self.timeout()).await?)
    }
}

/// The error for an answer of another kind than the question, which no learner gives.
fn unexpected() -> Error {
    Error::new(Code::Unknown, "a learner gave an unexpected answer")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_taken_as_clients_of_etcd_show_it() {
        let shown = |name: &'static str, value: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert(name, HeaderValue::from_static(value));
            take_token(&mut headers);
            headers.remove(AUTHORIZATION).map(|it| it.to_str().unwrap().to_owned())
        };
        assert_eq!(shown("token", "secret").as_deref(), Some("Bearer secret"));
        assert_eq!(shown("authorization", "secret").as_deref(), Some("Bearer secret"));
        assert_eq!(shown("authorization", "Basic eDp5").as_deref(), Some("Basic eDp5"));
        assert_eq!(shown("accept", "secret"), None);
    }
}
