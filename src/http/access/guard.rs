//! Decides who makes a call, and whether that caller may make it.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::header::{AUTHORIZATION, HOST, HeaderMap, HeaderValue, ORIGIN};
use hyper::{Method, Request};

use super::tokens::Account;
use super::{Caller, Denial, Hash, Needs, NodeKeys, Right, Tokens, hash};
use crate::http::problem::Problem;
use crate::http::tls::{Certificate, Issuers, ListedNode, OpenedPlain, Secured};
use crate::kv::{OutOfScope, Scope};

const EVERYTHING: &[Right] = &[Right::Read, Right::Write, Right::Administer];

/// What a certificate of the callers' CA allows if there is no file of tokens.
const READ_AND_WRITE: &[Right] = &[Right::Read, Right::Write];

/// Begins the token of a password that no header can carry. The password follows in base64.
const ENCODED: &str = "paxosd-base64.";

/// Decides about each call. Without tokens and without a CA for callers, everybody may do
/// everything.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Guard {
    /// The file of tokens, if there is one.
    pub tokens: Option<Tokens>,
    /// The keys of the other nodes.
    pub keys: Option<NodeKeys>,
    /// Whether callers must encrypt.
    pub needs_tls: bool,
    /// Whether `tls.client_ca_file` is set. Then callers must identify themselves even without a
    /// file of tokens.
    pub needs_certificate: bool,
    /// The CAs that vouch for the common names of callers.
    pub issuers: Option<Issuers>,
    /// The nodes that the configuration lists.
    pub nodes: Vec<ListedNode>,
    /// The hosts of the machines, if a certificate needs no other name to be that of a machine.
    pub hosts: Vec<String>,
    /// What the certificate of a node that is not listed allows.
    pub unlisted: UnlistedRights,
}

/// What the certificate of a node allows if the configuration does not list that node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum UnlistedRights {
    /// Everything, because such nodes may join.
    #[default]
    All,
    /// Only the calls between nodes, because an unlisted machine may still be a member.
    BetweenNodes,
    /// Nothing.
    Nothing,
}

/// A call that was let in. [`Guard::still_allows`] checks it again when the files change.
#[derive(Debug)]
pub struct Admission {
    /// Who makes the call.
    pub caller: Caller,
    /// The keys that the call may reach. Its handler must check them.
    pub scope: Scope,
    /// Whether the caller may read.
    pub may_read: bool,
    /// Whether the caller may write.
    pub may_write: bool,
    needs: Needs,
    proof: Proof,
}

/// What a caller shows.
#[derive(Debug, Default)]
struct Proof {
    token: Option<Hash>,
    /// A browser asks a person for a name and password, and then sends them by itself: also when a
    /// page of another website makes it call here.
    is_password: bool,
    certificate: Option<Arc<Certificate>>,
}

/// Whom a [`Proof`] stands for.
#[derive(Clone, Copy)]
enum Identity<'a> {
    Anybody,
    Node,
    Token(&'a Account),
    Certificate(&'a Account),
    /// The common name of a certificate, if there is no file of tokens.
    Vouched(&'a Arc<str>),
}

impl Guard {
    /// Whether callers must show a token or a certificate.
    #[must_use]
    pub const fn is_on(&self) -> bool {
        self.tokens.is_some() || self.needs_certificate
    }

    /// Who makes `request`, if the caller may do what `needs` stands for.
    ///
    /// # Errors
    /// As [`Self::authorize`].
    pub fn admit<B>(&self, needs: Needs, request: &Request<B>) -> Result<Caller, Problem> {
        Ok(self.authorize(needs, request)?.caller)
    }

    /// Lets `request` in, if its caller may do what `needs` stands for.
    ///
    /// # Errors
    /// 401 if the caller shows no valid token or certificate, 403 if the caller may not do this, or
    /// if the call must be encrypted.
    pub fn authorize<B>(&self, needs: Needs, request: &Request<B>) -> Result<Admission, Denial> {
        let secured = request.extensions().get::<Secured>();
        let is_late =
            || needs != Needs::Node && request.extensions().get::<OpenedPlain>().is_some();
        if self.needs_tls && needs != Needs::Nothing && secured.is_none() && !is_late() {
            return Err(Denial::NoTls);
        }
        if needs.is_open() {
            return Ok(Identity::Anybody.admission(needs, Proof::default()));
        }
        let proof = Proof::read(request.headers(), secured);
        if self.needs_tls && needs == Needs::Node && !self.is_node(&proof, needs) {
            let shown = proof.certificate.map_or("none".to_owned(), |it| it.to_string());
            return Err(Problem::forbidden("Certificate required")
                .detail(format!(
                    "only nodes make this call, and they show their certificate; this caller has \
                     {shown}"
                ))
                .hint(if self.unlisted == UnlistedRights::All {
                    "a node's certificate has its name, its host, localhost and 127.0.0.1"
                } else {
                    "the configuration of this node must list the caller's machine"
                })
                .into());
        }
        let identity = self.identify(&proof, needs)?;
        let is_sent_unasked = match identity {
            Identity::Token(_) => proof.is_password,
            Identity::Certificate(_) | Identity::Vouched(_) => true,
            Identity::Anybody | Identity::Node => false,
        };
        if is_sent_unasked && is_from_elsewhere(request.method(), request.headers()) {
            return Err(Problem::forbidden("Another website")
                .detail("a page of another website sent this request")
                .into());
        }
        identity.check(needs)?;
        let admission = identity.admission(needs, Proof::default());
        Ok(Admission { proof, ..admission })
    }

    /// Whether a call that an earlier guard has let in may go on: its caller may still make it, and
    /// has lost none of its keys.
    #[must_use]
    pub fn still_allows(&self, admission: &Admission) -> bool {
        admission.needs.is_open()
            || self.identify(&admission.proof, admission.needs).is_ok_and(|identity| {
                identity.check(admission.needs).is_ok()
                    && identity.scope().includes(&admission.scope)
            })
    }

    /// Whether `secret` is a token of the file, or a key of the nodes.
    #[must_use]
    pub fn knows(&self, secret: &str) -> bool {
        self.of_secret(&hash(secret.trim().as_bytes())).is_some()
    }

    /// The token for a caller that logs in with `password`, if that is a secret of the files.
    pub(crate) fn log_in(&self, password: &str) -> Option<String> {
        let is_known = |secret: &&str| self.of_secret(&hash(secret.as_bytes())).is_some();
        let secret = [password, password.trim()].into_iter().find(is_known)?;
        let is_plain = secret.bytes().all(|byte| byte.is_ascii_graphic());
        if is_plain && !secret.is_empty() && !secret.starts_with(ENCODED) {
            return Some(secret.to_owned());
        }
        Some(format!("{ENCODED}{}", STANDARD.encode(secret)))
    }

    /// Who has made a request that was refused, as far as it proves that.
    pub(crate) fn caller_of<B>(&self, needs: Needs, request: &Request<B>) -> Caller {
        let proof = Proof::read(request.headers(), request.extensions().get());
        let identity = self.identify(&proof, needs).unwrap_or(Identity::Anybody);
        identity.admission(needs, Proof::default()).caller
    }

    /// A token wins over a caller's certificate, as in etcd.
    fn identify<'a>(&'a self, proof: &'a Proof, needs: Needs) -> Result<Identity<'a>, Denial> {
        if self.is_node(proof, needs) {
            return Ok(Identity::Node);
        }
        if !self.is_on() {
            return Ok(Identity::Anybody);
        }
        if let Some(token) = &proof.token {
            if let Some(identity) = self.of_secret(token) {
                return Ok(identity);
            }
            // Before there is a file, callers may send their future tokens.
            if self.tokens.is_some() {
                return Err(Problem::unauthorized("Unknown token")
                    .detail("no token of this cluster is like this one")
                    .into());
            }
        }
        let is_vouched = |it: &&Certificate| self.issuers.as_ref().is_some_and(|ca| ca.issued(it));
        let certificate = proof.certificate.as_deref().filter(|it| !self.is_of_former_machine(it));
        let Some(certificate) = certificate.filter(is_vouched) else {
            return Err(self.unidentified(proof).into());
        };
        let name = certificate.common_name();
        let Some(tokens) = &self.tokens else { return Ok(Identity::Vouched(name)) };
        let account = tokens.of_certificate(name);
        account.map(Identity::Certificate).ok_or_else(|| Denial::UnknownCertificate(name.clone()))
    }

    fn is_node(&self, proof: &Proof, needs: Needs) -> bool {
        let Some(certificate) = &proof.certificate else { return false };
        let admits_unlisted = match self.unlisted {
            UnlistedRights::All => true,
            UnlistedRights::BetweenNodes => needs == Needs::Node,
            UnlistedRights::Nothing => false,
        };
        // The callers' CA may stand below that of the nodes.
        let is_of_no_caller = || self.issuers.as_ref().is_some_and(|ca| !ca.issued(certificate));
        certificate.has_names_of_a_node(&self.nodes)
            && (admits_unlisted || self.is_listed(certificate))
            || self.hosts.iter().any(|host| certificate.is_of(host))
                && is_of_no_caller()
                && !self.is_of_former_machine(certificate)
    }

    fn is_listed(&self, certificate: &Certificate) -> bool {
        self.nodes.iter().any(|node| certificate.is_of(&node.name))
    }

    /// Whether `certificate` names the nodes of a machine that is not listed. Another machine may
    /// have its host now.
    fn is_of_former_machine(&self, certificate: &Certificate) -> bool {
        let is_no_host = |name: &str| !self.hosts.iter().any(|it| it.eq_ignore_ascii_case(name));
        self.unlisted != UnlistedRights::All
            && certificate.machine_nodes().any(is_no_host)
            && !self.is_listed(certificate)
    }

    fn of_secret(&self, hash: &Hash) -> Option<Identity<'_>> {
        // Both are looked through in any case.
        let is_key = self.keys.as_ref().is_some_and(|keys| keys.accepts(hash));
        let account = self.tokens.as_ref().and_then(|tokens| tokens.of_token(hash));
        if is_key { Some(Identity::Node) } else { account.map(Identity::Token) }
    }

    /// The error for a caller that shows nothing that counts.
    fn unidentified(&self, proof: &Proof) -> Problem {
        if !self.needs_certificate {
            return Problem::unauthorized("Token required")
                .detail("this call needs a token, and the request has none");
        }
        let or_token = if self.tokens.is_some() { ", or a token" } else { "" };
        let shown = if proof.certificate.is_some() { "one of another CA" } else { "none" };
        Problem::unauthorized("Certificate required")
            .detail(format!(
                "this call needs a certificate from the CA in tls.client_ca_file{or_token}; the \
                 caller has {shown}"
            ))
            .hint("set PAXOSD_CERT_FILE and PAXOSD_KEY_FILE, or give your client both files")
    }
}

impl Admission {
    /// Whether the call stays allowed, however the files change.
    #[must_use]
    pub const fn is_lasting(&self) -> bool {
        self.needs.is_open()
    }
}

impl<'a> Identity<'a> {
    fn may(self) -> &'a [Right] {
        match self {
            Self::Anybody | Self::Node => EVERYTHING,
            Self::Token(account) | Self::Certificate(account) => &account.may,
            Self::Vouched(_) => READ_AND_WRITE,
        }
    }

    fn scope(self) -> &'a Scope {
        static ALL: Scope = Scope::ALL;
        match self {
            Self::Token(account) | Self::Certificate(account) => &account.scope,
            Self::Anybody | Self::Node | Self::Vouched(_) => &ALL,
        }
    }

    fn admission(self, needs: Needs, proof: Proof) -> Admission {
        let caller = match self {
            Self::Anybody => Caller::Anybody,
            Self::Node => Caller::Node,
            Self::Token(account) | Self::Certificate(account) => {
                Caller::Named(account.name.clone())
            }
            Self::Vouched(name) => Caller::Named(name.clone()),
        };
        let may = |right| !needs.is_open() && self.may().contains(&right);
        let (may_read, may_write) = (may(Right::Read), may(Right::Write));
        Admission { caller, scope: self.scope().clone(), may_read, may_write, needs, proof }
    }

    /// Checks that this caller may make a call with these `needs`.
    fn check(self, needs: Needs) -> Result<(), Problem> {
        let (kind, name) = match self {
            Self::Anybody | Self::Node => return Ok(()),
            Self::Token(account) => ("token", &account.name),
            Self::Certificate(account) => ("certificate", &account.name),
            Self::Vouched(name) => ("certificate", name),
        };
        let (needs, checks_keys) =
            if let Needs::OnKeys(needs) = needs { (*needs, true) } else { (needs, false) };
        let has = |right| self.may().contains(right);
        let (is_enough, rights, and) = match needs {
            Needs::OneOf(rights) => (rights.iter().any(has), rights, " or "),
            Needs::AllOf(rights) => (rights.iter().all(has), rights, " and "),
            Needs::Node | Needs::Nothing | Needs::Encryption | Needs::OnKeys(_) => {
                return Err(Problem::forbidden("Not allowed")
                    .detail(format!("`{name}` is no node; only nodes make this call")));
            }
        };
        if !is_enough {
            return Err(Problem::forbidden("Not allowed").detail(format!(
                "the {kind} `{name}` may {}; this call needs a {kind} that may {}",
                words(self.may(), " and "),
                words(rights, and)
            )));
        }
        if self.scope().is_limited() && !checks_keys {
            return Err(Problem::forbidden("Not allowed").detail(format!(
                "the {kind} `{name}` is limited to prefixes of keys; this call needs a {kind} \
                 without prefixes"
            )));
        }
        Ok(())
    }
}

impl Proof {
    /// Reads `Authorization: Bearer TOKEN`, or `Basic` with the token as the password.
    fn read(headers: &HeaderMap, secured: Option<&Secured>) -> Self {
        let certificate = secured.and_then(|secured| secured.certificate.clone());
        let text = headers.get(AUTHORIZATION).and_then(|header| header.to_str().ok());
        let (scheme, rest) = text.and_then(|text| text.split_once(' ')).unwrap_or_default();
        let is_password = scheme.eq_ignore_ascii_case("basic");
        let token = if is_password {
            password_in(rest.trim())
        } else {
            scheme.eq_ignore_ascii_case("bearer").then(|| secret_in(rest.trim()))
        };
        Self { token, is_password, certificate }
    }
}

/// The error for a request that reaches further than `scope`. Its hint names the prefixes.
#[must_use]
pub fn out_of_scope(scope: &Scope, why: OutOfScope) -> Problem {
    let (verb, prefixes): (_, Vec<_>) = if why == OutOfScope::Write {
        ("write", scope.writable().collect())
    } else {
        ("read", scope.readable().collect())
    };
    let prefixes: Vec<_> = prefixes.into_iter().map(|it| String::from_utf8_lossy(it)).collect();
    Problem::forbidden("Not allowed")
        .detail(why.to_string())
        .hint(format!("this caller may {verb} keys that begin with `{}`", prefixes.join("` or `")))
}

/// The hash of the secret that `token` stands for.
fn secret_in(token: &str) -> Hash {
    let password = token.strip_prefix(ENCODED).and_then(|text| STANDARD.decode(text).ok());
    hash(password.as_deref().unwrap_or(token.as_bytes()))
}

/// The hash of the password in the credentials of `Basic`.
fn password_in(credentials: &str) -> Option<Hash> {
    let pair = STANDARD.decode(credentials).ok()?;
    let colon = pair.iter().position(|byte| *byte == b':')?;
    pair.get(colon + 1..).map(hash)
}

fn words(rights: &[Right], and: &str) -> String {
    rights.iter().map(|right| right.as_str()).collect::<Vec<_>>().join(and)
}

/// Whether a page of another website makes a browser send a request that changes something. Then
/// the browser says where the page is from.
fn is_from_elsewhere(method: &Method, headers: &HeaderMap) -> bool {
    let text = |name| headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok());
    let Some(origin) = text(ORIGIN) else { return false };
    let site = origin.split_once("://").map_or(origin, |(_, site)| site);
    !matches!(*method, Method::GET | Method::HEAD) && text(HOST) != Some(site)
}
