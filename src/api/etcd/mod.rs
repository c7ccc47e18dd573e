//! etcd's API on a client node. JSON and gRPC take the same way: `format` reads and writes
//! messages, and the other files answer them with a [`KvClient`].

mod admin;
mod auth;
mod chunks;
mod error;
mod format;
mod health;
mod kv;
mod lease;
mod locks;
mod login;
mod pace;
mod range;
mod snapshot;
mod terms;
mod watch;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue, ORIGIN};
use hyper::{Request, Response, StatusCode, Version};
use serde_json::json;
use xxhash_rust::xxh3::xxh3_64;

use self::chunks::Chunks;
use self::error::error_of;
pub(super) use self::error::{refused, revoked};
pub(super) use self::format::Format;
use self::format::{Answers, Requests};
use self::terms::{Terms, is_write};
use super::users::UsersService;
use crate::config::Config;
use crate::etcd::messages::DefragmentResponse;
use crate::etcd::{Code, Error, Member, Rpc};
use crate::http::access::Admission;
use crate::http::body::{check_json, json_bytes, read};
use crate::http::{Body, BodyLimit, MayWait, PollOnWake, grpc};
use crate::kv::{Lookup, LookupResult, OutOfScope, Request as Change, Scope};
use crate::node::Shared;
use crate::node::access::Passwords;
use crate::node::audit::Origin;
use crate::node::client::{Changed, KvClient, Rights};
use crate::types::Revision;

/// The longest request, unless `limits.request_bytes` is lower. A write has at most half of it; in
/// JSON it is a third longer.
const REQUEST_BYTES_MAX: usize = 3 << 20;

/// How long a request may take to arrive.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// How long the gateway tries a write after its caller's deadline. The gateway counts whole
/// milliseconds, and must not give up before the caller.
const GRACE: Duration = Duration::from_millis(5);

/// The header in which clients of etcd show their token.
const TOKEN: HeaderName = HeaderName::from_static("token");

/// The answer to `GET /version`.
pub(super) fn version(config: &Config) -> Response<Body> {
    let server = &config.client.etcd_version;
    let minor = server.rsplit_once('.').map_or(&**server, |(minor, _)| minor);
    let versions = json!({ "etcdserver": server, "etcdcluster": format!("{minor}.0") });
    json_bytes(StatusCode::OK, versions.to_string().into())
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
}

impl EtcdService {
    pub(super) fn new(shared: Arc<Shared>, kv: KvClient) -> Self {
        let users = UsersService::new(shared.clone(), kv.clone());
        Self { shared, kv, users, passwords: Passwords::default() }
    }

    /// Answers a call of etcd's API.
    pub(super) async fn call(
        self: &Arc<Self>,
        rpc: Rpc,
        admission: &Admission,
        request: Request<Incoming>,
    ) -> Response<Body> {
        let format = Format::of(request.headers());
        let terms = match Terms::of(rpc, format, request.headers()) {
            Ok(terms) => terms,
            Err(error) => return format.refuse(&error),
        };
        // Locks write again after their caller has gone, so its deadline does not count for them.
        let write_terms = is_write(rpc).then_some(terms);
        let etcd = Etcd { service: self.clone(), caller: admission.clone(), write_terms };
        let answer = tokio::select! {
            biased;
            answer = etcd.call(rpc, format, terms, request) => answer,
            error = terms.broken(&self.shared) => Err(error),
        };
        answer.unwrap_or_else(|error| format.refuse(&terms.explain(error)))
    }
}

/// Answers the calls of one caller.
#[derive(Debug, Clone)]
struct Etcd {
    service: Arc<EtcdService>,
    /// Every change, lookup, range and watch is checked against its keys.
    caller: Admission,
    /// The terms of the call, if it is a single write.
    write_terms: Option<Terms>,
}

impl Etcd {
    async fn call(
        self,
        rpc: Rpc,
        format: Format,
        terms: Terms,
        mut request: Request<Incoming>,
    ) -> Result<Response<Body>, Error> {
        if rpc == Rpc::Unknown {
            return Err(Error::unimplemented("this call"));
        }
        terms.check(&self.service.shared)?;
        if matches!(
            rpc,
            Rpc::Watch | Rpc::Observe | Rpc::Snapshot | Rpc::HealthWatch | Rpc::RangeStream
        ) || rpc == Rpc::LeaseKeepAlive && format == Format::Grpc
        {
            return Box::pin(self.stream(rpc, format, terms, request)).await;
        }
        let body = self.body(format, &mut request).await?;
        let _turn = if is_write(rpc) { pace::turn(body.len()).await? } else { None };
        self.answer(rpc, format, terms, body).await
    }

    /// The body of a request. Programs need not declare it, but pages in a browser must declare
    /// JSON: then the browser asks this node first, and other websites cannot write here.
    async fn body(&self, format: Format, request: &mut Request<Incoming>) -> Result<Bytes, Error> {
        if request.headers().contains_key(ORIGIN) {
            check_json(request.headers()).map_err(|problem| error_of(&problem))?;
        }
        let limit = BodyLimit {
            name: "the longest request of etcd's API",
            bytes_max: self.request_bytes_max(),
            read_timeout: READ_TIMEOUT,
        };
        let body = match format {
            Format::Json => read(request, &limit).await,
            Format::Grpc => grpc::read(request.body_mut(), &limit).await,
        };
        body.map_err(|problem| error_of(&problem))
    }

    fn request_bytes_max(&self) -> usize {
        self.service.shared.config().limits.request_bytes.min(REQUEST_BYTES_MAX)
    }

    /// Answers a call with one request and one answer. Large futures are in boxes, so that reads
    /// and writes need not carry their memory.
    async fn answer(
        &self,
        rpc: Rpc,
        format: Format,
        terms: Terms,
        owned: Bytes,
    ) -> Result<Response<Body>, Error> {
        let body = &owned;
        Ok(match rpc {
            Rpc::Range => self.range(format.read(body)?, format, terms).await?,
            Rpc::Put => format.answer(&self.put(format.read(body)?).await?),
            Rpc::DeleteRange => format.answer(&self.delete(format.read(body)?).await?),
            Rpc::Txn => format.answer(&self.txn(format.read_txn(body)?).await?),
            Rpc::Compact => format.answer(&self.compact(&format.read(body)?).await?),
            Rpc::LeaseGrant => format.answer(&self.grant(&format.read(body)?).await?),
            Rpc::LeaseRevoke => format.answer(&self.revoke(&format.read(body)?).await?),
            Rpc::LeaseKeepAlive => self.keep_alive_once(body).await?,
            Rpc::LeaseTimeToLive => format.answer(&self.time_to_live(&format.read(body)?).await?),
            Rpc::LeaseLeases => format.answer(&self.leases().await?),
            Rpc::MemberList => format.answer(&Box::pin(self.members()).await?),
            Rpc::Status => format.answer(&Box::pin(self.status()).await?),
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
        check: impl Fn(&Scope) -> Result<(), OutOfScope>,
    ) -> Result<(), Error> {
        Ok(Rights::of(&self.service.shared, &self.caller).check(check).await?)
    }

    /// Begins an answer with any number of messages.
    async fn stream(
        self,
        rpc: Rpc,
        format: Format,
        terms: Terms,
        mut request: Request<Incoming>,
    ) -> Result<Response<Body>, Error> {
        let (answers, gone, mut response) = Answers::begin(format);
        let (shared, ending) = (self.service.shared.clone(), answers.clone());
        let bytes_max = self.request_bytes_max();
        let stream: Pin<Box<dyn Future<Output = ()> + Send>> = if rpc == Rpc::Watch {
            let has_chunks = format == Format::Json && request.version() == Version::HTTP_11;
            let chunks = has_chunks.then(Chunks::default);
            // With JSON, all requests are there before the first answer.
            let requests = match format {
                Format::Json => Requests::of_json(&self.body(format, &mut request).await?)?,
                Format::Grpc => Requests::of_grpc(request.into_body(), bytes_max),
            };
            Box::pin(self.watch(requests, answers, chunks, terms.needs_leader))
        } else if rpc == Rpc::LeaseKeepAlive {
            Box::pin(self.keep_alive(Requests::of_grpc(request.into_body(), bytes_max), answers))
        } else if rpc == Rpc::Snapshot {
            Box::pin(self.save(answers))
        } else {
            // A copy, because the stream must not keep memory that is reserved for requests.
            let body = Bytes::copy_from_slice(&self.body(format, &mut request).await?);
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
        let (node, stream) = (shared.clone(), Origin::within(Origin::current(), stream));
        let stream = async move {
            let error = tokio::select! {
                biased;
                error = PollOnWake::new(terms.broken(&node)) => error,
                () = stream => return,
            };
            ending.end(Err(error)).await;
        };
        shared.tracker.spawn(async move { gone.run_until_cancelled(stream).await });
        Ok(response)
    }

    /// Puts a refusal inside a stream into the audit trail. The port has only seen the status 200.
    fn audited(&self, result: Result<(), Error>) -> Result<(), Error> {
        if let Err(Error { code: Code::PermissionDenied, text }) = &result {
            self.service.shared.access.audit_refusal(Origin::current(), "call", text);
        }
        result
    }

    /// Who answers.
    fn member(&self) -> Member {
        let shared = &self.service.shared;
        let cluster_id = xxh3_64(shared.config().cluster.name.as_bytes());
        Member { cluster_id, member_id: shared.me.id.get().into() }
    }

    /// How long the cluster may take to answer.
    fn timeout(&self) -> Duration {
        self.service.shared.client_timeout()
    }

    async fn change(&self, change: Change) -> Result<Changed, Error> {
        let left = self.write_terms.as_ref().and_then(Terms::time_left);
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
