//! Serves etcd's `MemberAdd`, `MemberPromote`, `MemberUpdate` and `MemberRemove`.

use std::time::Duration;

use bytes::Bytes;
use hyper::Response;
use paxosd_config::Url;
use paxosd_core::paxos::machines::{CallRefusal, MemberCall, NewMachine};
use paxosd_core::types::machines::{MemberId, PeerAddress};
use paxosd_etcd::messages::{
    MemberAddRequest, MemberAddResponse, MemberIdRequest, MemberUpdateRequest,
};
use paxosd_etcd::{Code, Error, Rpc};
use paxosd_http::Body;
use paxosd_node::audit::Origin;
use paxosd_node::machines::calls::{address_fault, ask_leader};

use super::admin::NO_LEADER_ERROR_TEXT;
use super::{CallOptions, EtcdCall, Format};

/// The longest time that a change of the members, such as `MemberAdd`, may take. The caller's
/// deadline can shorten it.
const MEMBER_CALL_TIMEOUT_MAX: Duration = Duration::from_secs(20);

impl EtcdCall {
    /// Sends a change of the members, such as `MemberAdd`, to the leader, and returns the resulting
    /// list of members.
    pub(super) async fn change_members(
        &self,
        rpc: Rpc,
        format: Format,
        options: CallOptions,
        body: &Bytes,
    ) -> Result<Response<Body>, Error> {
        let shared = &self.service.shared;
        if shared.config().lines().is_none() {
            return Err(Error::unimplemented(
                "this call while nodes have ports of their own; edit the configuration file, or \
                 use `paxosd members`",
            ));
        }
        self.check_admin_call_allowed()?;
        let id = MemberId::from_random(shared.random_u64());
        let call = parse_member_call(rpc, format, body, id, shared.config().scheme())?;
        Origin::name_object(Some(call.to_string()));
        address_fault(shared, &call).map_or(Ok(()), |why| Err(Error::invalid(why)))?;
        // Time out a little before the caller does, so that it receives the reason.
        let timeout = options
            .time_left()
            .map_or(MEMBER_CALL_TIMEOUT_MAX, |left| MEMBER_CALL_TIMEOUT_MAX.min(left.mul_f64(0.9)));
        // The call may remove this machine from the cluster. While `_call_guard` is held, the
        // machine keeps serving, so that it can still send the response.
        let _call_guard = shared.life.member_call().await;
        let response = ask_leader(shared, call, timeout).await;
        if response.is_unknown() {
            return Err(Error::timed_out());
        }
        let listed = match response.result.map_err(etcd_error_for_refusal)? {
            Some(epoch) => self.member_list_of_epoch(&epoch, &[]).await?,
            None => self.members().await?,
        };
        if rpc != Rpc::MemberAdd {
            return Ok(format.respond(&listed));
        }
        Ok(format.respond(&MemberAddResponse::new(listed, id.0)))
    }
}

/// Parses a request to add, promote, update or remove a member. `id` becomes the id of a member
/// that is added. `scheme` is the URL scheme that all peers use.
fn parse_member_call(
    rpc: Rpc,
    format: Format,
    body: &Bytes,
    id: MemberId,
    scheme: &str,
) -> Result<MemberCall, Error> {
    Ok(if rpc == Rpc::MemberAdd {
        let request: MemberAddRequest = format.read(body)?;
        let address = peer_address_from_urls(&request.peerURLs, scheme)?;
        let is_learner = request.isLearner;
        MemberCall::Add(NewMachine { id, address, is_learner, replaces: None, number_min: 0 })
    } else if rpc == Rpc::MemberUpdate {
        let request: MemberUpdateRequest = format.read(body)?;
        MemberCall::Update(MemberId(request.ID), peer_address_from_urls(&request.peerURLs, scheme)?)
    } else {
        let id = MemberId(format.read::<MemberIdRequest>(body)?.ID);
        if rpc == Rpc::MemberRemove { MemberCall::Remove(id) } else { MemberCall::Promote(id) }
    })
}

/// Picks a member's address from those of its peer URLs that have `scheme`. All members pick the
/// same URL, and prefer one that is not loopback.
fn peer_address_from_urls(urls: &[String], scheme: &str) -> Result<PeerAddress, Error> {
    let urls: Option<Vec<Url>> = urls.iter().map(|url| url.parse().ok()).collect();
    let urls = urls.filter(|urls| !urls.is_empty());
    let urls = urls.ok_or_else(|| Error::invalid("etcdserver: given member URLs are invalid"))?;
    let best = urls.into_iter().filter(|url| url.scheme() == scheme).max_by_key(Url::rank);
    best.map(Url::peer_address).ok_or_else(|| {
        Error::invalid(format!(
            "all peers use {scheme}; to change that, stop all members, and change their flags"
        ))
    })
}

/// Converts the leader's refusal into etcd's error. Clients recognize these errors by their text.
fn etcd_error_for_refusal(refusal: CallRefusal) -> Error {
    let failed = |text| Error::new(Code::FailedPrecondition, text);
    match refusal {
        CallRefusal::NotLeader => Error::unavailable(NO_LEADER_ERROR_TEXT),
        CallRefusal::Timeout => Error::timed_out(),
        CallRefusal::NoQuorum => Error::unavailable("etcdserver: unhealthy cluster"),
        CallRefusal::NotFound => Error::new(Code::NotFound, "etcdserver: member not found"),
        CallRefusal::AddressTaken => failed("etcdserver: Peer URLs already exists"),
        CallRefusal::Full => failed("etcdserver: too many learner members in cluster"),
        CallRefusal::NotLearner => failed("etcdserver: can only promote a learner member"),
        CallRefusal::Behind => {
            failed("etcdserver: can only promote a learner member which is in sync with leader")
        }
        CallRefusal::LastMember => {
            failed("etcdserver: re-configuration failed due to not enough started members")
        }
        CallRefusal::Format | CallRefusal::FilesDiffer => {
            Error::new(Code::FailedPrecondition, format!("{refusal}; see `paxosd why`"))
        }
    }
}
