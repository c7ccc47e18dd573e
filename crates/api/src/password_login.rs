//! Lets a browser log in with the name and the password of a user.
//!
//! A browser sends both with each request, as `Basic` authentication, but the guard knows only
//! tokens. So the node logs in once, as etcd's `Authenticate` does, and then puts the token of that
//! login in place of the password. The login ends like any other: when it expires, when the
//! password changes, or when the user is removed.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use hyper::{Request, StatusCode};
use parking_lot::Mutex;
use paxosd_core::kv::Refusal;
use paxosd_etcd::Error;
use paxosd_http::access::{Admission, Denial, LOGIN_PREFIX};
use paxosd_http::{Caller, Needs, Problem};
use paxosd_node::Shared;
use paxosd_node::audit::Origin;
use paxosd_node::client::problem::RETRY;

use super::admission::{GuardReceiver, admit};
use super::audit::audit_origin_of;
use super::etcd::EtcdService;
use super::routes::RouteTarget;

/// The most logins that a node remembers. If there are more, it forgets all of them.
const LOGINS_MAX: usize = 1024;

/// The logins that a client node has made for browsers.
pub(super) struct PasswordLogins {
    shared: Arc<Shared>,
    etcd: Arc<EtcdService>,
    /// The header with the token of each login, by the generation of its user. A new password
    /// begins a new generation.
    headers: Mutex<BTreeMap<u64, HeaderValue>>,
}

/// The credentials of `Basic` authentication. The password may be a token.
pub(super) struct BasicCredentials {
    name: String,
    password: String,
}

impl BasicCredentials {
    /// Returns the credentials in `headers`, if they have a name.
    pub(super) fn of(headers: &HeaderMap) -> Option<Self> {
        let (scheme, encoded) = headers.get(AUTHORIZATION)?.as_bytes().split_at_checked(6)?;
        if !scheme.eq_ignore_ascii_case(b"basic ") {
            return None;
        }
        let pair = String::from_utf8(STANDARD.decode(encoded.trim_ascii()).ok()?).ok()?;
        let (name, password) = pair.split_once(':').filter(|(name, _)| !name.is_empty())?;
        Some(Self { name: name.to_owned(), password: password.to_owned() })
    }
}

impl PasswordLogins {
    pub(super) fn new(shared: Arc<Shared>, etcd: Arc<EtcdService>) -> Self {
        Self { shared, etcd, headers: Mutex::default() }
    }

    /// Like [`admit`], but also accepts a request whose `credentials` are those of a user.
    pub(super) async fn admit(
        &self,
        credentials: BasicCredentials,
        guard_receiver: &mut GuardReceiver,
        route: RouteTarget,
        request: &mut Request<Incoming>,
    ) -> Result<Admission, Denial> {
        if !self.could_login_help(&credentials, route, request) {
            return admit(&self.shared, guard_receiver, route, request).await;
        }
        let BasicCredentials { name, password } = credentials;
        // Each request takes its turn at the password check. If a remembered login were looked up
        // by the password instead, a quick response would confirm a guess.
        let user = self.etcd.user_with_password(&name, &password).await.map_err(login_failure)?;
        let remembered = user.and_then(|user| self.headers.lock().get(&user).cloned());
        if let Some(header) = remembered {
            request.headers_mut().insert(AUTHORIZATION, header);
            match admit(&self.shared, guard_receiver, route, request).await {
                Err(denial) if is_unauthorized(&denial) => {}
                decided => return decided,
            }
        }
        let origin = audit_origin_of(route.endpoint, Caller::Anybody, request);
        let login = Origin::within(Some(origin), self.etcd.log_in(name, password)).await;
        let header = header_with_token(&login.map_err(login_failure)?);
        if let Some(user) = user {
            self.remember(user, header.clone());
        }
        request.headers_mut().insert(AUTHORIZATION, header);
        admit(&self.shared, guard_receiver, route, request).await
    }

    /// Returns whether the password is no token that this node knows, and `request` has arrived at
    /// a port at which users may log in.
    fn could_login_help(
        &self,
        credentials: &BasicCredentials,
        route: RouteTarget,
        request: &Request<Incoming>,
    ) -> bool {
        let guard = self.shared.access.guard();
        route.needs != Needs::Node
            && guard.users_in_force().is_some()
            && !credentials.password.starts_with(LOGIN_PREFIX)
            && guard.authorize(route.needs, request).is_err_and(|denial| is_unauthorized(&denial))
            && guard.authorize(Needs::Encryption, request).is_ok()
    }

    fn remember(&self, user: u64, header: HeaderValue) {
        let mut headers = self.headers.lock();
        if headers.len() >= LOGINS_MAX {
            headers.clear();
        }
        headers.insert(user, header);
    }
}

fn is_unauthorized(denial: &Denial) -> bool {
    Problem::from(denial.clone()).status() == StatusCode::UNAUTHORIZED
}

/// Returns the refusal of a request whose login has failed. Only a wrong password gets 401, because
/// a browser then forgets the password.
fn login_failure(error: Error) -> Denial {
    let problem = if error == Refusal::WrongPassword.into() {
        Problem::unauthorized("Unknown token")
            .detail("this is neither a valid token, nor the name and the password of a user")
    } else {
        Problem::unavailable("Cannot log in now", RETRY).detail(error.text)
    };
    problem.into()
}

/// Returns a header with `token` as the password. It keeps the scheme `Basic`, so that the guard
/// still refuses the writes that another website makes the browser send.
fn header_with_token(token: &str) -> HeaderValue {
    let encoded = STANDARD.encode(format!(":{token}"));
    let mut header = HeaderValue::try_from(format!("Basic {encoded}")).expect("base64 is ASCII");
    header.set_sensitive(true);
    header
}
