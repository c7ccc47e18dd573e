//! Authenticates the caller of each request, and decides whether that caller may make the request.

use hyper::Request;
use paxosd_core::kv::users::{ROOT, Table};

use super::admission::Identity;
use super::credentials::{Credentials, SeparatePort, encode_as_token};
use super::cross_site::{is_cross_site_write, is_unlisted_without_preflight};
use super::{Admission, Caller, Denial, Hash, Needs, NodeKeys, Permission, Tokens, Users, hash};
use crate::problem::Problem;
use crate::tls::{AllowedPeers, Certificate, Issuers, ListedNode, OpenedPlain, Secured};

/// Authenticates and authorizes requests. Without a token file, users and a CA for callers, the
/// guard allows everything, but a call that only nodes may make then needs an address proof.
///
/// A guard is a snapshot of the access settings. The node builds a new guard when those settings or
/// the user table change, and long-running calls are checked against it with
/// [`Guard::still_allows`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Guard {
    /// The token file, if there is one.
    pub tokens: Option<Tokens>,
    /// The shared keys with which other nodes authenticate.
    pub keys: Option<NodeKeys>,
    /// Whether the keys, and certificates that derive from them, count only together with an
    /// address proof.
    pub keys_need_address_proof: bool,
    /// Whether callers must use TLS.
    pub needs_tls: bool,
    /// Whether `tls.client_ca_file` is set. Then callers must identify themselves even without a
    /// token file.
    pub needs_certificate: bool,
    /// The CAs whose certificates identify callers by their common names.
    pub issuers: Option<Issuers>,
    /// The nodes that the configuration lists.
    pub nodes: Vec<ListedNode>,
    /// A certificate that names one of these hosts is accepted as a node's, even without a node
    /// name. These are the host names or addresses of the cluster's machines. Empty if such
    /// certificates are not accepted.
    pub hosts: Vec<String>,
    /// What a caller may do if it presents the certificate of a node that is not in the
    /// configuration.
    pub unlisted: UnlistedPermissions,
    /// The user table, if `api.users` is set. The token file takes precedence.
    pub users: Option<Users>,
    /// Additional restrictions on the names in a node's certificate.
    pub peers: AllowedPeers,
}

/// What a caller may do if it presents the certificate of a node that is not in the configuration.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum UnlistedPermissions {
    /// The node may make all calls, because unlisted nodes are allowed to join.
    #[default]
    All,
    /// The node may make only the requests that nodes send to each other. Those are allowed because
    /// its machine may still be a member of the cluster.
    BetweenNodes,
    /// The certificate is not accepted as that of a node.
    Nothing,
}

impl Guard {
    /// Returns whether the configuration requires callers to present a token or a certificate. The
    /// user table is not considered.
    #[must_use]
    pub const fn is_on(&self) -> bool {
        self.tokens.is_some() || self.needs_certificate
    }

    /// Returns whether a peer may be a node only if it shows the node key or a certificate, and
    /// connecting to it proves neither.
    pub(crate) const fn needs_node_key(&self) -> bool {
        (self.is_on() || self.users.is_some()) && !self.needs_tls && !self.keys_need_address_proof
    }

    /// Like [`Self::authorize`], but returns only the caller.
    ///
    /// # Errors
    /// As [`Self::authorize`].
    pub fn admit<B>(&self, needs: Needs, request: &Request<B>) -> Result<Caller, Problem> {
        Ok(self.authorize(needs, request)?.caller)
    }

    /// Admits `request` if its caller meets the requirement `needs`.
    ///
    /// # Errors
    /// 401 if the caller presents no valid token or certificate. 403 if the caller does not have
    /// the permission, or if the call must be encrypted.
    pub fn authorize<B>(&self, needs: Needs, request: &Request<B>) -> Result<Admission, Denial> {
        let secured = request.extensions().get::<Secured>();
        // If a plain connection was opened before TLS became required, its last request is still
        // served. Requests that only nodes may make are the exception.
        let predates_tls =
            || needs != Needs::Node && request.extensions().get::<OpenedPlain>().is_some();
        let port = request.extensions().get();
        let needs_tls = self.needs_tls && !matches!(port, Some(SeparatePort::Callers { .. }));
        if needs_tls && needs != Needs::Nothing && secured.is_none() && !predates_tls() {
            return Err(Denial::NoTls);
        }
        // A login request needs no permission. But on the peer port it must still come from a node,
        // so that passwords cannot be guessed there.
        let is_for_peers = needs == Needs::Encryption && port == Some(&SeparatePort::Peers);
        if is_for_peers {
            self.identify_caller(&self.credentials_of(request), needs)?;
        }
        if needs.is_open() {
            check_cross_site_write(&Identity::Anybody, false, request)?;
            let mut admission = Identity::Anybody.admission(needs, Credentials::default());
            admission.needs_address_proof = is_for_peers && self.keys_need_address_proof;
            return Ok(admission);
        }
        let credentials = self.credentials_of(request);
        if needs_tls && needs == Needs::Node && !self.has_node_certificate(&credentials, needs) {
            return Err(self.node_certificate_error(credentials.certificate.as_deref()).into());
        }
        let identity = self.identify_caller(&credentials, needs)?;
        check_cross_site_write(&identity, credentials.is_password, request)?;
        identity.check(needs)?;
        let mut admission = identity.admission(needs, credentials.clone());
        admission.needs_address_proof |=
            self.keys_need_address_proof && matches!(identity, Identity::Node);
        Ok(admission)
    }

    /// Authorizes a running call again with this guard, from the credentials in its earlier
    /// `admission`.
    ///
    /// # Errors
    /// When this guard refuses the caller.
    pub fn readmit(&self, admission: &Admission) -> Result<Admission, Denial> {
        let credentials = admission.credentials.clone().with_cached_login(self.users.as_ref());
        let identity = self.identify_caller(&credentials, admission.needs)?;
        identity.check(admission.needs)?;
        Ok(identity.admission(admission.needs, credentials.clone()))
    }

    /// Returns whether a call that an earlier guard admitted may continue: its caller must still
    /// meet the route's requirement, and must not have lost access to any keys.
    #[must_use]
    pub fn still_allows(&self, admission: &Admission) -> bool {
        let has_lost_nothing = |current: Admission| match current.user_pass {
            None => current.scope.includes(&admission.scope),
            pass => pass == admission.user_pass,
        };
        let bypasses_users = admission.is_unchecked && self.are_users_enabled();
        admission.is_lasting()
            || !bypasses_users && self.readmit(admission).is_ok_and(has_lost_nothing)
    }

    /// Returns this node's copy of the user table, if it has one.
    pub fn table(&self) -> Option<&Table> {
        self.users.as_ref()?.replica().table()
    }

    /// Returns whether `auth enable` is active, according to this node's copy of the user table.
    pub fn are_users_enabled(&self) -> bool {
        self.table().is_some_and(|table| table.is_enabled)
    }

    /// Returns the users, or `None` while callers need not authenticate as a user.
    pub fn users_in_force(&self) -> Option<&Users> {
        self.users.as_ref().filter(|users| self.tokens.is_some() || !users.replica().is_open())
    }

    /// Returns whether a newer user table could admit a request that this guard has refused.
    pub fn could_admit<B>(&self, needs: Needs, request: &Request<B>) -> bool {
        let credentials = self.credentials_of(request);
        let has_no_credentials = credentials.token.is_none() && credentials.certificate.is_none();
        let is_decided_by_files = has_no_credentials && self.is_on()
            || self
                .identify_caller(&credentials, needs)
                .is_ok_and(Identity::is_node_or_file_caller);
        let is_for_nodes = needs == Needs::Node || credentials.port == Some(SeparatePort::Peers);
        self.users.is_some() && !is_for_nodes && !is_decided_by_files
    }

    /// Returns the hash of the token in `request`, if it looks like a login token but this node has
    /// not cached that login.
    pub fn unknown_login<B>(&self, request: &Request<B>) -> Option<Hash> {
        self.credentials_of(request).unknown_login()
    }

    /// Returns whether `secret` is a token of the token file, or a node key.
    #[must_use]
    pub fn knows(&self, secret: &str) -> bool {
        self.find_by_secret(&hash(secret.trim().as_bytes())).is_some()
    }

    /// Handles a login whose `password` is itself a valid token or node key. Returns that secret as
    /// the token for later requests. Returns `None` for other passwords, and if authentication is
    /// off.
    pub fn log_in(&self, password: &str) -> Option<String> {
        let users = self.users_in_force();
        let is_known = |secret: &&str| {
            let hash = hash(secret.as_bytes());
            self.find_by_secret(&hash).is_some()
                || users.and_then(|users| users.find_by_token(&hash)).is_some()
        };
        let secret = [password, password.trim()].into_iter().find(is_known)?;
        (self.is_on() || users.is_some()).then(|| encode_as_token(secret))
    }

    /// Returns the caller of a refused request, for the audit log. Without valid credentials, the
    /// caller is anonymous.
    pub fn caller_of<B>(&self, needs: Needs, request: &Request<B>) -> Caller {
        let credentials = self.credentials_of(request);
        let identity = self.identify_caller(&credentials, needs).unwrap_or(Identity::Anybody);
        identity.admission(needs, Credentials::default()).caller
    }

    /// Extracts the credentials of `request`, and looks up the user if the token is a login token.
    fn credentials_of<B>(&self, request: &Request<B>) -> Credentials {
        Credentials::read(request.headers(), request.extensions())
            .with_cached_login(self.users.as_ref())
    }

    /// Resolves credentials to a caller. The order is: a node certificate, a node key or a token of
    /// the token file, a user's token, and last a caller's certificate. So a token takes precedence
    /// over a caller's certificate, as in etcd.
    fn identify_caller<'a>(
        &'a self,
        credentials: &'a Credentials,
        needs: Needs,
    ) -> Result<Identity<'a>, Denial> {
        if self.has_node_certificate(credentials, needs) {
            return Ok(Identity::Node);
        }
        if credentials.port == Some(SeparatePort::Peers) {
            let is_key = credentials
                .token
                .zip(self.keys.as_ref())
                .is_some_and(|(token, keys)| keys.accepts(&token));
            if is_key {
                return Ok(Identity::Node);
            }
            let presented = credentials.certificate.as_ref();
            let refusal = presented.and_then(|certificate| self.peers.refusal_of(certificate));
            return Err(refusal.map_or_else(nodes_only_error, peer_not_allowed_error));
        }
        if credentials.is_at_callers_port() && needs == Needs::Node {
            return Err(nodes_only_error());
        }
        let has_users = self.users.is_some();
        // Even where callers are anonymous, the node key lets a node in and changes the members.
        let is_privileged =
            || matches!(needs, Needs::Node | Needs::OneOf([Permission::Administer]));
        let token =
            credentials.token.as_ref().filter(|_| self.is_on() || has_users || is_privileged());
        if let Some(identity) = token.and_then(|token| self.find_by_secret(token))
            && !(credentials.is_at_callers_port() && matches!(identity, Identity::Node))
        {
            return Ok(identity);
        }
        let users = self.users_in_force();
        // With a user table, requests that only nodes may make need a node's credentials even
        // before `auth enable`. Otherwise anyone could read the users' hashes, or open a connection
        // as a node and keep it open after `auth enable`.
        let must_be_node = has_users && needs == Needs::Node;
        if !self.is_on() && users.is_none() && !must_be_node {
            return Ok(Identity::Anybody);
        }
        if let Some(token) = &credentials.token {
            let user = |users: &'a Users| {
                users
                    .find_by_token(token)
                    .or_else(|| users.find_by_generation(credentials.login_user_id?))
            };
            if let Some(account) = users.and_then(user) {
                return Ok(Identity::Token(account));
            }
            // Until a token file or users exist, an unknown token is ignored, so that callers can
            // already send their future tokens.
            if self.tokens.is_some() || users.is_some() {
                return Err(Problem::unauthorized("Unknown token")
                    .detail(if credentials.is_login_token {
                        "this login has ended; log in again"
                    } else {
                        "this token is not valid in this cluster"
                    })
                    .into());
            }
        }
        let is_trusted = |certificate: &&Certificate| {
            credentials.is_at_callers_port()
                || self.issuers.as_ref().is_some_and(|ca| ca.issued(certificate))
                    && !self.names_unlisted_machine(certificate)
        };
        let Some(certificate) = credentials.certificate.as_deref().filter(is_trusted) else {
            return Err(self.missing_credentials_error(credentials).into());
        };
        let name = certificate.common_name();
        if self.tokens.is_none() && users.is_none() {
            // The certificate named `root` may administer, because someone must be able to add the
            // first users.
            return Ok(Identity::TrustedCertificate {
                name,
                is_root: has_users && **name == *ROOT,
            });
        }
        let from_file = self.tokens.as_ref().and_then(|tokens| tokens.find_by_common_name(name));
        let account = from_file.or_else(|| users?.find_by_common_name(name));
        account.map(Identity::Certificate).ok_or_else(|| Denial::UnknownCertificate(name.clone()))
    }

    /// Returns whether the credentials include a certificate that identifies a node, for a route
    /// that requires `needs`.
    fn has_node_certificate(&self, credentials: &Credentials, needs: Needs) -> bool {
        let Some(certificate) =
            credentials.certificate.as_ref().filter(|_| !credentials.is_at_callers_port())
        else {
            return false;
        };
        if !self.peers.include(certificate) {
            return false;
        }
        let admits_unlisted = match self.unlisted {
            UnlistedPermissions::All => true,
            UnlistedPermissions::BetweenNodes => needs == Needs::Node,
            UnlistedPermissions::Nothing => false,
        };
        // The callers' CA may be an intermediate of the nodes' CA, so a caller's certificate can be
        // mistaken for a node's. A certificate that names only a machine's host therefore counts as
        // a node's only at the peer port, or if the callers' CA has not issued it.
        let is_not_from_callers_ca =
            || self.issuers.as_ref().is_some_and(|ca| !ca.issued(certificate));
        certificate.has_names_of_a_node(&self.nodes)
            && (admits_unlisted || self.names_listed_node(certificate))
            || self.hosts.iter().any(|host| certificate.is_of(host))
                && (credentials.port == Some(SeparatePort::Peers) || is_not_from_callers_ca())
                && !self.names_unlisted_machine(certificate)
    }

    /// Returns whether `certificate` has the name of a node that the configuration lists.
    fn names_listed_node(&self, certificate: &Certificate) -> bool {
        self.nodes.iter().any(|node| certificate.is_of(&node.name))
    }

    /// Returns whether `certificate` belongs to a machine that is not in the configuration, such as
    /// a removed machine. The host name in such a certificate must not be trusted, because another
    /// machine may now use that host.
    fn names_unlisted_machine(&self, certificate: &Certificate) -> bool {
        let is_not_a_host =
            |name: &str| !self.hosts.iter().any(|host| host.eq_ignore_ascii_case(name));
        self.unlisted != UnlistedPermissions::All
            && certificate.machine_node_names().any(is_not_a_host)
            && !self.names_listed_node(certificate)
    }

    /// Finds the caller whose node key or token-file token has this hash.
    fn find_by_secret(&self, hash: &Hash) -> Option<Identity<'_>> {
        // Always search both the node keys and the tokens, so that the time taken does not reveal
        // which one matched.
        let is_key = self.keys.as_ref().is_some_and(|keys| keys.accepts(hash));
        let account = self.tokens.as_ref().and_then(|tokens| tokens.find_by_token(hash));
        if is_key { Some(Identity::Node) } else { account.map(Identity::Token) }
    }

    /// Returns the 403 error for a call that only nodes may make, if the `presented` certificate is
    /// not that of a node.
    ///
    /// A refused node logs only the detail, because hints are written for callers. So the detail
    /// names the usual causes for which a machine is refused.
    fn node_certificate_error(&self, presented: Option<&Certificate>) -> Problem {
        let problem = Problem::forbidden("Certificate required");
        if let Some(why) = presented.and_then(|certificate| self.peers.refusal_of(certificate)) {
            let hint = "it does not fit tls.peer_common_names or tls.peer_hostnames of this node";
            return problem.detail(why).hint(hint);
        }
        let (causes, hint) = if self.unlisted == UnlistedPermissions::All {
            ("", "a node's certificate has its name, its host, localhost and 127.0.0.1")
        } else {
            (
                "; a machine is also refused if it was removed, or if it was started without its \
                 .joins file",
                "the configuration of this node must list the caller's machine",
            )
        };
        let presented =
            presented.map_or("none".to_owned(), |certificate| format!("{certificate}{causes}"));
        problem
            .detail(format!(
                "only nodes make this call, and they show their certificate; this caller has \
                 {presented}"
            ))
            .hint(hint)
    }

    /// Returns the 401 error for a caller that presents no usable credentials.
    fn missing_credentials_error(&self, credentials: &Credentials) -> Problem {
        let problem = if self.needs_certificate {
            Problem::unauthorized("Certificate required")
        } else {
            Problem::unauthorized("Token required")
        };
        if credentials.certificate.as_ref().is_some_and(|shown| self.names_unlisted_machine(shown))
        {
            return problem
                .detail(
                    "the caller has the certificate of a machine that is not a member, for example \
                     because the machine was removed",
                )
                .hint("run the command on a member, or use the token or certificate of a user");
        }
        if !self.needs_certificate {
            return problem.detail("this call needs a token, and the request has none");
        }
        let or_token = if self.tokens.is_some() { ", or a token" } else { "" };
        let presented =
            if credentials.certificate.is_some() { "one of another CA" } else { "none" };
        problem
            .detail(format!(
                "this call needs a certificate from the CA in tls.client_ca_file{or_token}; the \
                 caller has {presented}"
            ))
            .hint("set PAXOSD_CERT_FILE and PAXOSD_KEY_FILE, or give your client both files")
    }
}

fn peer_not_allowed_error(why: String) -> Denial {
    Problem::forbidden("Not allowed").detail(why).hint("callers use the other port").into()
}

fn nodes_only_error() -> Denial {
    Problem::forbidden("Not allowed")
        .detail("this needs the key of the nodes or a machine's certificate, at the peer port")
        .hint("callers use the other port; with etcd's flags, all members need the same token")
        .into()
}

/// Protects against cross-site request forgery: refuses a write from a page of another origin,
/// unless the page itself sent a token, or no authentication is required and the origin is listed
/// in `api.cors_origins`.
fn check_cross_site_write<B>(
    identity: &Identity<'_>,
    is_password: bool,
    request: &Request<B>,
) -> Result<(), Problem> {
    if !is_cross_site_write(request) {
        return Ok(());
    }
    let hint = match identity {
        Identity::Token(_) if !is_password => return Ok(()),
        // The page itself has sent no token, so the identity proves nothing: a browser or a proxy
        // may have added the credentials. Allow the request only if its origin is listed, or if it
        // needed a CORS preflight.
        Identity::Anybody | Identity::Node if !is_unlisted_without_preflight(request) => {
            return Ok(());
        }
        Identity::Anybody | Identity::Node => "list its origin in api.cors_origins",
        Identity::Token(_) | Identity::Certificate(_) | Identity::TrustedCertificate { .. } => {
            "the page must send a token itself"
        }
    };
    Err(Problem::forbidden("Another website")
        .detail("a page of another website sent this request")
        .hint(hint))
}
