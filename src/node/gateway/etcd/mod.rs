//! etcd's API on a client node. JSON and gRPC take the same way: `format` reads and writes
//! messages, and the other files answer them with the keys of [`App`].

mod admin;
mod format;
mod kv;
mod lease;
mod line;
mod snapshot;
mod watch;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue, ORIGIN};
use hyper::{Request, Response, StatusCode};
use serde_json::json;
use xxhash_rust::xxh3::xxh3_64;

use self::format::{Answers, Format, Requests};
use super::store::{Changed, KeysError};
use crate::etcd::messages::DefragmentResponse;
use crate::etcd::{Code, Error, Member, Rpc};
use crate::http::body::{check_json, json_bytes, read};
use crate::http::{Body, BodyLimit, Needs, Problem, Right};
use crate::node::serve::App;
use crate::paxos::keys::{Content, Found, KeyRange, Lookup, Range, Request as Change};
use crate::types::Revision;

/// The version of etcd whose API this is. Clients compare it, so it has digits and dots only.
const VERSION: &str = "3.5.17";

/// The longest request. A write has at most half of it; in JSON it is a third longer.
const REQUEST_BYTES_MAX: usize = 3 << 20;

/// How long a request may take to arrive.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// The header in which clients of etcd show their token.
const TOKEN: HeaderName = HeaderName::from_static("token");

/// The answer to `GET /version`.
pub(in crate::node) fn version() -> Response<Body> {
    let versions = json!({ "etcdserver": VERSION, "etcdcluster": "3.5.0" });
    json_bytes(StatusCode::OK, versions.to_string().into())
}

/// Lets a caller show its token in the way of etcd's clients: as `token`, or as `Authorization`
/// without a scheme.
pub(in crate::node) fn take_token(headers: &mut HeaderMap) {
    let shown = headers.get(TOKEN).or_else(|| headers.get(AUTHORIZATION));
    let text = shown.and_then(|it| it.to_str().ok()).map(str::trim);
    let Some(text) = text.filter(|text| !text.is_empty() && !text.contains(' ')) else { return };
    if let Ok(mut bearer) = HeaderValue::try_from(format!("Bearer {text}")) {
        bearer.set_sensitive(true);
        headers.insert(AUTHORIZATION, bearer);
    }
}

/// The answer to a call that was refused before anybody looked at its message.
pub(in crate::node) fn refused(headers: &HeaderMap, problem: &Problem) -> Response<Body> {
    let error = match error_of(problem) {
        // Clients log in then.
        Error { code: Code::Unauthenticated, .. } if !headers.contains_key(AUTHORIZATION) => {
            Error::invalid("etcdserver: user name is empty")
        }
        error => error,
    };
    Format::of(headers).refuse(&error)
}

/// What etcd would say.
fn error_of(problem: &Problem) -> Error {
    let text = || problem.to_string();
    match problem.status() {
        StatusCode::UNAUTHORIZED => {
            Error::new(Code::Unauthenticated, "etcdserver: invalid auth token")
        }
        StatusCode::FORBIDDEN => {
            Error::new(Code::PermissionDenied, "etcdserver: permission denied")
        }
        StatusCode::PAYLOAD_TOO_LARGE => Error::invalid("etcdserver: request is too large"),
        StatusCode::TOO_MANY_REQUESTS => {
            Error::new(Code::ResourceExhausted, "etcdserver: too many requests")
        }
        StatusCode::GATEWAY_TIMEOUT | StatusCode::REQUEST_TIMEOUT => Error::timed_out(),
        status if status.is_server_error() => Error::unavailable(text()),
        _ => Error::invalid(text()),
    }
}

impl From<KeysError> for Error {
    fn from(error: KeysError) -> Self {
        match error {
            KeysError::Refused(refusal) => refusal.into(),
            KeysError::Failed(problem) => error_of(&problem),
        }
    }
}

impl App {
    /// Answers a call of etcd's API.
    pub(in crate::node) async fn etcd(
        self: &Arc<Self>,
        rpc: Rpc,
        mut request: Request<Incoming>,
    ) -> Response<Body> {
        let format = Format::of(request.headers());
        let guard = self.shared.access.guard();
        let may = |right| guard.admit(Needs::OneOf(right), &request).is_ok();
        let (may_read, may_write) = (may(&[Right::Read]), may(&[Right::Write]));
        let etcd = Etcd { app: self.clone(), may_read, may_write };
        let answer = if rpc == Rpc::Unknown {
            Err(Error::unimplemented("this call"))
        } else if matches!(rpc, Rpc::Watch | Rpc::Observe | Rpc::Snapshot)
            || rpc == Rpc::LeaseKeepAlive && format == Format::Grpc
        {
            Box::pin(etcd.stream(rpc, request)).await
        } else {
            match etcd.body(&mut request).await {
                Ok(body) => etcd.answer(rpc, format, &body).await,
                Err(error) => Err(error),
            }
        };
        answer.unwrap_or_else(|error| format.refuse(&error))
    }
}

/// Answers etcd's calls.
#[derive(Debug, Clone)]
struct Etcd {
    app: Arc<App>,
    /// What the caller may do.
    may_read: bool,
    may_write: bool,
}

impl Etcd {
    /// The body of a request. Programs need not declare it, but pages in a browser must declare
    /// JSON: then the browser asks this node first, and other websites cannot write here.
    async fn body(&self, request: &mut Request<Incoming>) -> Result<Bytes, Error> {
        if request.headers().contains_key(ORIGIN) {
            check_json(request.headers()).map_err(|problem| error_of(&problem))?;
        }
        let limit = BodyLimit {
            name: "the longest request of etcd's API",
            bytes_max: REQUEST_BYTES_MAX,
            read_timeout: READ_TIMEOUT,
        };
        read(request, &limit).await.map_err(|problem| error_of(&problem))
    }

    /// Answers a call with one request and one answer. Large futures are in boxes, so that reads
    /// and writes need not carry their memory.
    async fn answer(
        &self,
        rpc: Rpc,
        format: Format,
        body: &Bytes,
    ) -> Result<Response<Body>, Error> {
        Ok(match rpc {
            Rpc::Range => format.answer(&self.range(format.read(body)?).await?),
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
            Rpc::Authenticate => format.answer(&self.authenticate(&format.read(body)?)?),
            Rpc::AuthStatus => format.answer(&self.auth_status()),
            Rpc::Lock => format.answer(&Box::pin(self.lock(format.read(body)?)).await?),
            Rpc::Unlock => format.answer(&Box::pin(self.unlock(format.read(body)?)).await?),
            Rpc::Campaign => format.answer(&Box::pin(self.campaign(format.read(body)?)).await?),
            Rpc::Proclaim => format.answer(&Box::pin(self.proclaim(format.read(body)?)).await?),
            Rpc::Leader => format.answer(&Box::pin(self.leader(&format.read(body)?)).await?),
            Rpc::Resign => format.answer(&Box::pin(self.resign(format.read(body)?)).await?),
            Rpc::Watch | Rpc::Observe | Rpc::Snapshot | Rpc::Unknown => {
                return Err(Error::unimplemented("this call"));
            }
        })
    }

    /// Refuses a call that reads or writes more than its caller may.
    fn check_rights(&self, reads: bool, writes: bool) -> Result<(), Error> {
        if reads && !self.may_read || writes && !self.may_write {
            return Err(Error::new(Code::PermissionDenied, "etcdserver: permission denied"));
        }
        Ok(())
    }

    /// Begins an answer with any number of messages.
    async fn stream(
        self,
        rpc: Rpc,
        mut request: Request<Incoming>,
    ) -> Result<Response<Body>, Error> {
        let format = Format::of(request.headers());
        let needs_leader = request.headers().contains_key("hasleader");
        let (answers, gone, response) = Answers::begin(format);
        let shared = self.app.shared.clone();
        let stream: Pin<Box<dyn Future<Output = ()> + Send>> = if rpc == Rpc::Watch {
            // With JSON, all requests are there before the first answer.
            let requests = match format {
                Format::Json => Requests::of_json(&self.body(&mut request).await?)?,
                Format::Grpc => Requests::of_grpc(request.into_body()),
            };
            Box::pin(self.watch(requests, answers, needs_leader))
        } else if rpc == Rpc::LeaseKeepAlive {
            Box::pin(self.keep_alive(Requests::of_grpc(request.into_body()), answers))
        } else if rpc == Rpc::Snapshot {
            Box::pin(self.save(answers))
        } else {
            // A copy, because the stream must not keep memory that is reserved for requests.
            let asked = format.read(&Bytes::copy_from_slice(&self.body(&mut request).await?))?;
            Box::pin(self.observe(asked, answers))
        };
        shared.tracker.spawn(async move { gone.run_until_cancelled(stream).await });
        Ok(response)
    }

    /// Who answers.
    fn member(&self) -> Member {
        let shared = &self.app.shared;
        let cluster_id = xxh3_64(shared.config().cluster.name.as_bytes());
        Member { cluster_id, member_id: shared.me.id.get().into() }
    }

    /// How long the cluster may take to answer.
    fn patience(&self) -> Duration {
        Duration::from_millis(self.app.shared.config().client.timeout_ms)
    }

    async fn change(&self, change: Change) -> Result<Changed, Error> {
        Ok(self.app.change_keys(change, self.patience()).await?)
    }

    async fn look_up(&self, lookup: Lookup, is_linearizable: bool) -> Result<Found, Error> {
        Ok(self.app.look_up(&lookup, is_linearizable, self.patience()).await?)
    }

    /// The revision of the keys. It may be a little late.
    async fn revision(&self) -> Result<Revision, Error> {
        self.revision_by(false).await
    }

    /// The revision of the keys, after every change that was answered before.
    async fn newest_revision(&self) -> Result<Revision, Error> {
        self.revision_by(true).await
    }

    async fn revision_by(&self, is_linearizable: bool) -> Result<Revision, Error> {
        let first = KeyRange::One(Bytes::from_static(&[0]));
        let count = Range { content: Content::Count, ..Range::of(first) };
        Ok(self.look_up(Lookup::Range(count), is_linearizable).await?.revision)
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
