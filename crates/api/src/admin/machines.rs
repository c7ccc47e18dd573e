//! The calls with which commands and machines change and spread the table of machines.

use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use paxosd_core::paxos::machines::{CallRefusal, FileEdit, MACHINES_KEY, MemberCall, Roster};
use paxosd_core::types::Epoch;
use paxosd_core::types::machines::Entry;
use paxosd_http::body::{BodyLimit, json as json_answer, read_json};
use paxosd_http::tls::{Certificate, Secured};
use paxosd_http::{Caller, Needs, Problem, Query};
use paxosd_node::audit::Origin;
use paxosd_node::client::problem::stopping;
use paxosd_node::gossip::Call;
use paxosd_node::machines::calls::{
    CallRequest, CallResponse, address_fault, ask_leader, run_here,
};
use paxosd_node::machines::epochs::{self, KnownEpoch};
use paxosd_node::machines::joins::{self, JoinRequest, NAME_BYTES_MAX};
use paxosd_storage::roster::TableEpoch;
use serde::Deserialize;
use serde_json::json;

use super::members::{TIMEOUT_MS, in_doubt};
use super::{AdminService, MembersService};
use crate::request::{json_body, millis, node_body, parse_object, timeout_or};
use crate::response::HttpResult;

/// Anybody may ask to join, so the request gets little memory.
const JOIN_LIMIT: BodyLimit = BodyLimit {
    name: "the limit of this call",
    bytes_max: 4096,
    read_timeout: joins::CALL_TIMEOUT,
};

#[derive(Deserialize)]
struct EpochBody {
    epoch: TableEpoch,
}

impl MembersService {
    /// Changes the table. Any proposer passes the call on to the leader.
    pub(crate) async fn change_machines(&self, mut request: Request<Incoming>) -> HttpResult {
        let timeout = timeout_or(millis(Query::of(request.uri()), "timeout_ms")?, TIMEOUT_MS);
        let wanted: CallRequest =
            parse_object(&json_body(&self.shared.config(), &mut request).await?)?;
        Origin::name_object(Some(wanted.call.to_string()));
        let mut is_agreed = self.shared.config().lines().is_some();
        match &wanted.call {
            // These need no `api.admin_calls`, because their caller chooses no member.
            MemberCall::Read | MemberCall::Arrive(..) => {}
            MemberCall::Start(_, name) => check_name(name.as_deref())?,
            MemberCall::Edit(epoch, edit) => is_agreed = self.is_confirmed(*epoch, edit).await,
            MemberCall::Add(_)
            | MemberCall::Promote(_)
            | MemberCall::Update(..)
            | MemberCall::Remove(_) => self.check_admin_calls(&request)?,
        }
        let _answering = self.shared.life.member_call().await;
        let response = if !is_agreed {
            CallResponse { result: Err(CallRefusal::FilesDiffer), has_begun: false }
        } else if let Some(why) = address_fault(&self.shared, &wanted.call) {
            return Err(Problem::unprocessable("No machine can have this address").detail(why));
        } else if wanted.has_begun.is_some() {
            self.run(wanted, timeout).await?
        } else {
            ask_leader(&self.shared, wanted.call, timeout).await
        };
        let status = match response.result {
            Ok(_) => StatusCode::OK,
            Err(_) if response.is_unknown() => StatusCode::GATEWAY_TIMEOUT,
            Err(_) => StatusCode::CONFLICT,
        };
        Ok(json_answer(status, &response))
    }

    /// Applies the edit of this leader's file, although too few machines have it.
    pub(super) async fn apply_edit(&self, roster: Roster, timeout: Duration) -> HttpResult {
        let call = MemberCall::Edit(roster.epoch().number(), roster.edit().clone());
        Origin::name_object(Some(call.to_string()));
        let response = self.run(CallRequest { call, has_begun: None }, timeout).await?;
        match response.result {
            Ok(_) if self.shared.roster().is_some_and(|it| !it.edit().is_empty()) => {
                Err(Problem::conflict("The members have changed meanwhile")
                    .hint("look at GET /members, and decide again"))
            }
            Ok(_) => self.members().await,
            Err(_) if response.is_unknown() => Err(in_doubt("The change is not over yet")),
            Err(why) => {
                Err(Problem::conflict("The file cannot be applied yet").detail(why.to_string()))
            }
        }
    }

    pub(crate) async fn join(&self, mut request: Request<Incoming>) -> HttpResult {
        self.check_machine(&request)?;
        let wanted: JoinRequest = parse_object(&read_json(&mut request, &JOIN_LIMIT).await?)?;
        check_name(wanted.name.as_deref())?;
        Ok(json_answer(StatusCode::OK, &joins::answer(&self.shared, &wanted).await))
    }

    /// The caller may be a machine that this one does not list, so the guard cannot decide.
    pub(crate) async fn compare_epochs(&self, mut request: Request<Incoming>) -> HttpResult {
        let certificate = self.check_machine(&request)?;
        let caller = match self.shared.access.guard().admit(Needs::Node, &request) {
            Err(problem) if certificate.is_none() => return Err(problem),
            caller => caller.ok(),
        };
        let limit = BodyLimit { bytes_max: 64 << 10, ..JOIN_LIMIT };
        let KnownEpoch { epoch } = parse_object(&read_json(&mut request, &limit).await?)?;
        let is_shown = |it: &Entry| {
            certificate.as_ref().is_some_and(|shown| shown.is_of(&it.machine.address.host))
        };
        let proven = epoch
            .filter(|it| caller == Some(Caller::Node) || it.table().entries.iter().any(is_shown));
        Ok(json_answer(StatusCode::OK, &epochs::answer(&self.shared, proven.as_ref())))
    }

    /// Refuses a caller that cannot be a machine, listed or not. Returns its certificate.
    fn check_machine(
        &self,
        request: &Request<Incoming>,
    ) -> Result<Option<Arc<Certificate>>, Problem> {
        // Otherwise the port is also that of the callers.
        if self.shared.config().sharing_machine(&self.shared.me.name).is_none() {
            return Err(Problem::not_found("Only a machine's peer port takes this call"));
        }
        let (guard, secured) = (self.shared.access.guard(), request.extensions().get::<Secured>());
        let shown = secured.and_then(|it| it.certificate.clone());
        match shown.filter(|it| it.is_of_a_node() && guard.peers.include(it)) {
            None if guard.needs_tls => Err(Problem::forbidden("Certificate required")
                .detail("only machines make this call, with TLS and the certificate of a peer")),
            certificate => Ok(certificate),
        }
    }

    async fn run(&self, request: CallRequest, timeout: Duration) -> Result<CallResponse, Problem> {
        run_here((&self.shared, &self.proposer, &self.gossip), request, timeout)
            .await
            .ok_or_else(stopping)
    }

    /// The leader counts the reports itself. An edit for an earlier epoch changes nothing.
    async fn is_confirmed(&self, epoch: u64, edit: &FileEdit) -> bool {
        let known = self.gossip.ask(Call::View).await.zip(self.shared.roster());
        known.is_some_and(|(view, roster)| {
            epoch < roster.epoch().number()
                || epoch == roster.epoch().number()
                    && roster.unconfirmed_by(edit, &view.published(MACHINES_KEY)).is_empty()
        })
    }
}

impl AdminService {
    /// Another machine tells this learner its epoch. The learner knows its cluster from its disk.
    pub(crate) async fn take_epoch(&self, mut request: Request<Incoming>) -> HttpResult {
        let EpochBody { epoch } =
            parse_object(&node_body(&self.shared.config(), &mut request).await?)?;
        let own = self.shared.epoch.borrow().as_ref().map(Epoch::id);
        if !own.is_some_and(|it| it.shares_cluster(&epoch.epoch().id())) {
            return Err(Problem::conflict("This learner has no data of that cluster"));
        }
        self.shared.take_table(epoch.epoch());
        Ok(json_answer(StatusCode::OK, &json!({})))
    }
}

fn check_name(name: Option<&str>) -> Result<(), Problem> {
    if name.is_some_and(|it| it.len() > NAME_BYTES_MAX || it.contains(char::is_control)) {
        return Err(Problem::unprocessable("No machine can have this name")
            .detail(format!("A name has at most {NAME_BYTES_MAX} printable bytes")));
    }
    Ok(())
}
