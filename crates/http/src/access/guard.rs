//! Decides who makes a call, and whether that caller may make it.

use hyper::Request;
use paxosd_core::kv::users::{ROOT, Table};

use super::admission::Identity;
use super::proof::{Proof, SeparatePort, token_for};
use super::website::{needs_no_consent, writes_from_elsewhere};
use super::{Admission, Caller, Denial, Hash, Needs, NodeKeys, Tokens, Users, hash};
use crate::problem::Problem;
use crate::tls::{AllowedPeers, Certificate, Issuers, ListedNode, OpenedPlain, Secured};

/// Decides about each call. Without tokens, users and a CA for callers, it allows everything.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Guard {
    /// The token file, if there is one.
    pub tokens: Option<Tokens>,
    /// The keys of the other nodes.
    pub keys: Option<NodeKeys>,
    /// Whether callers must encrypt.
    pub needs_tls: bool,
    /// Whether `tls.client_ca_file` is set. Then callers must identify themselves even without a
    /// token file.
    pub needs_certificate: bool,
    /// The CAs that vouch for the common names of callers.
    pub issuers: Option<Issuers>,
    /// The nodes that the configuration lists.
    pub nodes: Vec<ListedNode>,
    /// The hosts of the machines, if a certificate needs no other name to be that of a machine.
    pub hosts: Vec<String>,
    /// What the certificate of a node that is not listed allows.
    pub unlisted: UnlistedRights,
    /// The users of the cluster, with `api.users`. The token file is asked first.
    pub users: Option<Users>,
    /// What the certificate of a node must have besides.
    pub peers: AllowedPeers,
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

impl Guard {
    /// Whether the files make callers show a token or a certificate.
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
        let port = request.extensions().get();
        let needs_tls = self.needs_tls && !matches!(port, Some(SeparatePort::Callers { .. }));
        if needs_tls && needs != Needs::Nothing && secured.is_none() && !is_late() {
            return Err(Denial::NoTls);
        }
        // Nobody may try passwords there.
        if needs == Needs::Encryption && port == Some(&SeparatePort::Peers) {
            self.identify(&self.proof_in(request), needs)?;
        }
        if needs.is_open() {
            refuse_other_website(&Identity::Anybody, false, request)?;
            return Ok(Identity::Anybody.admission(needs, Proof::default()));
        }
        let proof = self.proof_in(request);
        if needs_tls && needs == Needs::Node && !self.is_node(&proof, needs) {
            let is_excluded = proof.certificate.as_ref().is_some_and(|it| !self.peers.include(it));
            let shown = proof.certificate.map_or("none".to_owned(), |it| it.to_string());
            return Err(Problem::forbidden("Certificate required")
                .detail(format!(
                    "only nodes make this call, and they show their certificate; this caller has \
                     {shown}"
                ))
                .hint(if is_excluded {
                    "it does not fit tls.peer_common_names or tls.peer_hostnames of this node"
                } else if self.unlisted == UnlistedRights::All {
                    "a node's certificate has its name, its host, localhost and 127.0.0.1"
                } else {
                    "the configuration of this node must list the caller's machine"
                })
                .into());
        }
        let identity = self.identify(&proof, needs)?;
        refuse_other_website(&identity, proof.is_password, request)?;
        identity.check(needs)?;
        Ok(identity.admission(needs, proof.clone()))
    }

    /// Decides again about a call that an earlier guard has let in.
    #[doc(hidden)]
    pub fn readmit(&self, admission: &Admission) -> Result<Admission, Denial> {
        let proof = admission.proof.clone().with_login(self.users.as_ref());
        let identity = self.identify(&proof, admission.needs)?;
        identity.check(admission.needs)?;
        Ok(identity.admission(admission.needs, proof.clone()))
    }

    /// Whether a call that an earlier guard has let in may go on: its caller may still make it, and
    /// has lost none of its keys.
    #[must_use]
    pub fn still_allows(&self, admission: &Admission) -> bool {
        let has_lost_nothing = |now: Admission| match now.user_pass {
            None => now.scope.includes(&admission.scope),
            pass => pass == admission.user_pass,
        };
        let is_shut_out = admission.is_unchecked && self.are_users_enabled();
        admission.is_lasting()
            || !is_shut_out && self.readmit(admission).is_ok_and(has_lost_nothing)
    }

    /// This node's copy of the table of users.
    #[doc(hidden)]
    pub fn table(&self) -> Option<&Table> {
        self.users.as_ref()?.replica().table()
    }

    /// Whether `auth enable` is in force, by that copy.
    #[doc(hidden)]
    pub fn are_users_enabled(&self) -> bool {
        self.table().is_some_and(|table| table.is_enabled)
    }

    /// The users, unless callers need not be one.
    #[doc(hidden)]
    pub fn users_in_force(&self) -> Option<&Users> {
        self.users.as_ref().filter(|users| self.tokens.is_some() || !users.replica().is_open())
    }

    /// Whether a newer table of users could admit a request that was refused.
    #[doc(hidden)]
    pub fn could_admit<B>(&self, needs: Needs, request: &Request<B>) -> bool {
        let proof = self.proof_in(request);
        let shows_nothing = proof.token.is_none() && proof.certificate.is_none();
        let is_up_to_file = shows_nothing && self.is_on()
            || self.identify(&proof, needs).is_ok_and(Identity::is_of_files);
        let is_for_nodes = needs == Needs::Node || proof.port == Some(SeparatePort::Peers);
        self.users.is_some() && !is_for_nodes && !is_up_to_file
    }

    /// The hash of the token in `request`, if it looks like a login that this node does not know.
    #[doc(hidden)]
    pub fn unknown_login<B>(&self, request: &Request<B>) -> Option<Hash> {
        self.proof_in(request).unknown_login()
    }

    /// Whether `secret` is a token of the file, or a key of the nodes.
    #[must_use]
    pub fn knows(&self, secret: &str) -> bool {
        self.of_secret(&hash(secret.trim().as_bytes())).is_some()
    }

    /// The token for a caller that logs in with `password`, if that is a token or a key already.
    #[doc(hidden)]
    pub fn log_in(&self, password: &str) -> Option<String> {
        let users = self.users_in_force();
        let is_known = |secret: &&str| {
            let hash = hash(secret.as_bytes());
            self.of_secret(&hash).is_some() || users.and_then(|it| it.of_token(&hash)).is_some()
        };
        let secret = [password, password.trim()].into_iter().find(is_known)?;
        (self.is_on() || users.is_some()).then(|| token_for(secret))
    }

    /// Who has made a request that was refused, as far as it proves that.
    #[doc(hidden)]
    pub fn caller_of<B>(&self, needs: Needs, request: &Request<B>) -> Caller {
        let proof = self.proof_in(request);
        let identity = self.identify(&proof, needs).unwrap_or(Identity::Anybody);
        identity.admission(needs, Proof::default()).caller
    }

    fn proof_in<B>(&self, request: &Request<B>) -> Proof {
        Proof::read(request.headers(), request.extensions()).with_login(self.users.as_ref())
    }

    /// A token wins over a caller's certificate, as in etcd.
    fn identify<'a>(&'a self, proof: &'a Proof, needs: Needs) -> Result<Identity<'a>, Denial> {
        if self.is_node(proof, needs) {
            return Ok(Identity::Node);
        }
        if proof.port == Some(SeparatePort::Peers) {
            let is_key =
                proof.token.zip(self.keys.as_ref()).is_some_and(|(it, keys)| keys.accepts(&it));
            return match proof.certificate.as_ref().filter(|it| !self.peers.include(it)) {
                _ if is_key => Ok(Identity::Node),
                Some(shown) => Err(not_an_allowed_peer(shown)),
                None => Err(only_for_nodes()),
            };
        }
        if proof.is_at_callers_port() && needs == Needs::Node {
            return Err(only_for_nodes());
        }
        let has_users = self.users.is_some();
        let of_files = proof.token.as_ref().filter(|_| self.is_on() || has_users);
        if let Some(identity) = of_files.and_then(|token| self.of_secret(token))
            && !(proof.is_at_callers_port() && matches!(identity, Identity::Node))
        {
            return Ok(identity);
        }
        let users = self.users_in_force();
        // Otherwise anybody could read the hashes, or keep a link until the users are enabled.
        let must_be_node = has_users && needs == Needs::Node;
        if !self.is_on() && users.is_none() && !must_be_node {
            return Ok(Identity::Anybody);
        }
        if let Some(token) = &proof.token {
            let user =
                |it: &'a Users| it.of_token(token).or_else(|| it.of_generation(proof.generation?));
            if let Some(account) = users.and_then(user) {
                return Ok(Identity::Token(account));
            }
            // Before there is a file, callers may send their future tokens.
            if self.tokens.is_some() || users.is_some() {
                return Err(Problem::unauthorized("Unknown token")
                    .detail(if proof.is_login {
                        "this login has ended; log in again"
                    } else {
                        "no token of this cluster is like this one"
                    })
                    .into());
            }
        }
        let is_vouched = |it: &&Certificate| {
            proof.is_at_callers_port()
                || self.issuers.as_ref().is_some_and(|ca| ca.issued(it))
                    && !self.is_of_former_machine(it)
        };
        let Some(certificate) = proof.certificate.as_deref().filter(is_vouched) else {
            return Err(self.unidentified(proof).into());
        };
        let name = certificate.common_name();
        if self.tokens.is_none() && users.is_none() {
            // Somebody must be able to add the first users.
            return Ok(Identity::Vouched { name, is_root: has_users && **name == *ROOT });
        }
        let of_file = self.tokens.as_ref().and_then(|tokens| tokens.of_certificate(name));
        let account = of_file.or_else(|| users?.of_certificate(name));
        account.map(Identity::Certificate).ok_or_else(|| Denial::UnknownCertificate(name.clone()))
    }

    fn is_node(&self, proof: &Proof, needs: Needs) -> bool {
        let Some(certificate) = proof.certificate.as_ref().filter(|_| !proof.is_at_callers_port())
        else {
            return false;
        };
        if !self.peers.include(certificate) {
            return false;
        }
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
                && (proof.port == Some(SeparatePort::Peers) || is_of_no_caller())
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

fn not_an_allowed_peer(shown: &Certificate) -> Denial {
    let why = format!(
        "the certificate of `{}` does not fit --peer-cert-allowed-cn or \
         --peer-cert-allowed-hostname",
        shown.common_name().escape_debug()
    );
    Problem::forbidden("Not allowed").detail(why).hint("callers use the other port").into()
}

fn only_for_nodes() -> Denial {
    Problem::forbidden("Not allowed")
        .detail("this needs the key of the nodes or a machine's certificate, at the peer port")
        .hint("callers use the other port; with etcd's flags, all members need the same token")
        .into()
}

/// Refuses a write of another website, unless its page has shown a token, or nobody needs one and
/// the website is listed.
fn refuse_other_website<B>(
    identity: &Identity<'_>,
    is_password: bool,
    request: &Request<B>,
) -> Result<(), Problem> {
    if !writes_from_elsewhere(request) {
        return Ok(());
    }
    let hint = match identity {
        Identity::Token(_) if !is_password => return Ok(()),
        // The browser or a proxy may have added whatever these show.
        Identity::Anybody | Identity::Node if !needs_no_consent(request) => return Ok(()),
        Identity::Anybody | Identity::Node => "list its origin in api.cors_origins",
        Identity::Token(_) | Identity::Certificate(_) | Identity::Vouched { .. } => {
            "the page must send a token itself"
        }
    };
    Err(Problem::forbidden("Another website")
        .detail("a page of another website sent this request")
        .hint(hint))
}
