//! Serves the calls that change the member table, and that spread it between machines. The member
//! table lists the machines of the cluster, and is part of each epoch.

use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use paxosd_core::paxos::coordinator::ForwardedCall;
use paxosd_core::paxos::machines::{CallRefusal, MemberCall};
use paxosd_core::types::Epoch;
use paxosd_core::types::machines::Entry;
use paxosd_http::body::{BodyLimit, json as json_response, parse_object, read_json};
use paxosd_http::tls::{Certificate, Secured};
use paxosd_http::{Caller, Needs, Problem};
use paxosd_node::Shared;
use paxosd_node::audit::Origin;
use paxosd_node::client::problem::stopping;
use paxosd_node::machines::calls::{CallRequest, CallResponse, address_fault, ask_leader};
use paxosd_node::machines::epochs::{self, KnownEpoch};
use paxosd_node::machines::joins::{self, JoinRequest, NAME_BYTES_MAX};
use paxosd_node::machines::takeover;
use paxosd_storage::member_table::TableEpoch;
use serde::Deserialize;
use serde_json::json;

use super::members::change_timeout;
use super::{AdminService, MembersService};
use crate::request::{read_json_body, read_node_call_body};
use crate::response::HttpResult;

/// The body limit for join requests. It is small, because unauthenticated callers may send them.
const JOIN_BODY_LIMIT: BodyLimit = BodyLimit {
    name: "the limit of this call",
    bytes_max: 4096,
    read_timeout: joins::CALL_TIMEOUT,
};

#[derive(Deserialize)]
struct EpochBody {
    epoch: TableEpoch,
}

impl MembersService {
    /// Handles `POST /members/machines`: reads or changes the cluster's table of machines. Any
    /// proposer accepts the call, and forwards it to the leader.
    pub(crate) async fn change_machines(&self, mut request: Request<Incoming>) -> HttpResult {
        let timeout = change_timeout(&request)?;
        let body: CallRequest =
            parse_object(&read_json_body(&self.shared.config(), &mut request).await?)?;
        Origin::name_object(Some(body.call.to_string()));
        if body.call != MemberCall::Read {
            self.check_admin_call_allowed(&request)?;
        }
        if let MemberCall::Start(_, name) = &body.call {
            check_machine_name(name.as_deref())?;
        }
        // The call may remove this machine from the cluster. While `_call_guard` is held, the
        // machine keeps serving, so that it can still send the response.
        let _call_guard = self.shared.life.member_call().await;
        let CallRequest { call, has_begun } = body;
        let response = if self.shared.config().lines().is_none() {
            CallResponse { result: Err(CallRefusal::FilesDiffer), has_begun: false }
        } else if let Some(why) = address_fault(&self.shared, &call) {
            return Err(Problem::unprocessable("No machine can have this address").detail(why));
        } else if let Some(has_begun) = has_begun {
            // Another node has forwarded the call here, because it takes this node for the leader.
            // Do not forward the call again.
            let forwarded = ForwardedCall { call, has_begun, timeout };
            self.proposer.decide_call(&self.gossip, forwarded).await.ok_or_else(stopping)?.into()
        } else {
            ask_leader(&self.shared, call, timeout).await
        };
        let status = match response.result {
            Ok(_) => StatusCode::OK,
            Err(_) if response.is_unknown() => StatusCode::GATEWAY_TIMEOUT,
            Err(_) => StatusCode::CONFLICT,
        };
        Ok(json_response(status, &response))
    }

    /// Handles `POST /members/join`: responds to a machine that wants to join the cluster.
    pub(crate) async fn join(&self, mut request: Request<Incoming>) -> HttpResult {
        check_caller_is_machine(&self.shared, &request)?;
        let body: JoinRequest = parse_object(&read_json(&mut request, &JOIN_BODY_LIMIT).await?)?;
        check_machine_name(body.name.as_deref())?;
        Ok(json_response(StatusCode::OK, &joins::answer(&self.shared, &body).await))
    }

    /// Handles `POST /members/epoch`, by which two machines compare their epochs (membership
    /// configurations). The caller may be a machine that this node does not list. So the route
    /// requires no permission, and this handler checks the caller itself.
    pub(crate) async fn compare_epochs(&self, mut request: Request<Incoming>) -> HttpResult {
        let certificate = check_caller_is_machine(&self.shared, &request)?;
        let caller = match self.shared.access.guard().admit(Needs::Node, &request) {
            Err(problem) if certificate.is_none() => return Err(problem),
            caller => caller.ok(),
        };
        let limit = BodyLimit { bytes_max: 64 << 10, ..JOIN_BODY_LIMIT };
        let KnownEpoch { epoch, is_restored } =
            parse_object(&read_json(&mut request, &limit).await?)?;
        if is_restored && (caller == Some(Caller::Node) || certificate.is_some()) {
            epochs::on_restored_peer(&self.shared);
        }
        let matches_certificate = |entry: &Entry| {
            certificate.as_ref().is_some_and(|shown| shown.is_of(&entry.machine.address.host))
        };
        // Trust the epoch (membership configuration) that the caller has sent in only two cases:
        // the caller is a known node, or the epoch lists the host that the caller's certificate
        // names.
        let proven = epoch.filter(|epoch| {
            caller == Some(Caller::Node) || epoch.table().entries.iter().any(matches_certificate)
        });
        Ok(json_response(StatusCode::OK, &epochs::answer(&self.shared, proven.as_ref())))
    }
}

impl AdminService {
    /// Handles `POST /peer/epoch`, by which another machine sends its epoch (membership
    /// configuration) to this learner. Fails unless the learner's data on disk belongs to the same
    /// cluster as that epoch.
    pub(crate) async fn receive_epoch(&self, mut request: Request<Incoming>) -> HttpResult {
        let EpochBody { epoch } =
            parse_object(&read_node_call_body(&self.shared.config(), &mut request).await?)?;
        let own_epoch = self.shared.epoch.borrow().as_ref().map(Epoch::id);
        if !own_epoch.is_some_and(|own| own.shares_cluster(&epoch.epoch().id())) {
            return Err(Problem::conflict("This learner has no data of that cluster"));
        }
        self.shared.take_table(epoch.epoch());
        Ok(json_response(StatusCode::OK, &json!({})))
    }

    /// Handles `POST /peer/takeover`, by which a member that is taking over from etcd asks what
    /// this machine has.
    pub(crate) fn answer_takeover(&self, request: &Request<Incoming>) -> HttpResult {
        let certificate = check_caller_is_machine(&self.shared, request)?;
        let caller = self.shared.access.guard().admit(Needs::Node, request).ok();
        let is_proven = caller == Some(Caller::Node) || certificate.is_some();
        let reply = takeover::answer(&self.shared, caller.is_some(), is_proven);
        let is_starting = || {
            Problem::unavailable("Not formed", Duration::from_secs(1))
                .detail("it reads its directory")
        };
        Ok(json_response(StatusCode::OK, &reply.ok_or_else(is_starting)?))
    }
}

/// Rejects a caller that cannot be a paxosd machine. The machine need not be a member of the
/// cluster. Returns the caller's peer certificate, if it has presented one.
fn check_caller_is_machine(
    shared: &Shared,
    request: &Request<Incoming>,
) -> Result<Option<Arc<Certificate>>, Problem> {
    // Only a machine whose nodes share their ports has a separate port for peers. Anywhere
    // else, ordinary callers reach this port too, so refuse the call.
    if shared.config().sharing_machine(&shared.me.name).is_none() {
        return Err(Problem::not_found("Only a machine's peer port takes this call"));
    }
    let guard = shared.access.guard();
    let secured = request.extensions().get::<Secured>();
    let presented = secured.and_then(|secured| secured.certificate.clone());
    let presented = presented.filter(|certificate| certificate.is_of_a_node());
    if !guard.needs_tls {
        return Ok(presented.filter(|certificate| guard.peers.include(certificate)));
    }
    let Some(certificate) = presented else {
        return Err(Problem::forbidden("Certificate required")
            .detail("only machines make this call, with TLS and the certificate of a peer"));
    };
    let Some(why) = guard.peers.refusal_of(&certificate) else { return Ok(Some(certificate)) };
    if let Some(own_certificates) = shared.access.tls().now() {
        own_certificates.warn(&format!("refused a machine: {why}"));
    }
    Err(Problem::forbidden("Certificate required").detail(why))
}

/// Rejects a machine name that is too long, or contains control characters.
fn check_machine_name(name: Option<&str>) -> Result<(), Problem> {
    if name.is_some_and(|name| name.len() > NAME_BYTES_MAX || name.contains(char::is_control)) {
        return Err(Problem::unprocessable("No machine can have this name")
            .detail(format!("A name has at most {NAME_BYTES_MAX} printable bytes")));
    }
    Ok(())
}
