//! Keeps a node's copy of the removed tokens current. On the leader, also collects the acceptors'
//! reports about their token files, and records the removals that follow from them (ADR 0085).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use hyper::StatusCode;
use paxosd_core::kv::users::{Edit, Removals, TokenMemory};
use paxosd_core::kv::{Lookup, LookupContent, Request as Change};
use paxosd_core::types::{AcceptorId, FormatVersion};
use paxosd_http::access::Admission;
use tokio::time::sleep;
use tracing::{debug, info};

use super::users::{RETRY_PAUSE, local_store, look_up_over_http};
use super::{CallError, Feed, KvClient};
use crate::access::RemovalsKnown;
use crate::clock::sleep_until_next_second;
use crate::{Roles, Shared};

/// The path at which an acceptor reports the tokens that its file has dropped.
pub const TOKEN_REPORT_PATH: &str = "/peer/tokens";

/// How long an acceptor may take for that report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// Why a call fails that needs the current removals.
pub const REMOVALS_UNCONFIRMED_MESSAGE: &str =
    "no learner with a quorum answers, so this node cannot look up the removed tokens";

/// Starts the task that follows the removals until the node stops. It sleeps while the node has no
/// token file.
pub(crate) fn start_following_removals(shared: &Arc<Shared>, roles: &Roles) {
    let node = shared.clone();
    let roles = roles.clone();
    shared.tracker.spawn(async move {
        let _guard = node.failed.on_panic("follower of the removed tokens");
        node.stop.run_until_cancelled(Box::pin(follow_removals(&node, &roles))).await;
    });
}

impl KvClient {
    /// Returns all removals that were confirmed before the call.
    ///
    /// # Errors
    /// When no learner confirms them in time.
    pub async fn current_removals(&self) -> Result<Removals, CallError> {
        let unconfirmed = || CallError::LookupFailed(Some(REMOVALS_UNCONFIRMED_MESSAGE.to_owned()));
        fetch_removals(&self.shared, true).await.ok_or_else(unconfirmed)?;
        Ok(self.shared.access.removals())
    }

    /// Writes `removals` into the log.
    ///
    /// # Errors
    /// When a write fails. It is refused as malformed before format version 12.
    pub async fn record_removals(
        &self,
        caller: &Admission,
        removals: &Removals,
    ) -> Result<(), CallError> {
        for chunk in removals.chunks() {
            let change = Change::Users(Box::new(Edit::MergeRemovals(chunk)));
            self.change_for(caller, change, self.shared.client_timeout()).await?;
        }
        Ok(())
    }
}

async fn follow_removals(shared: &Arc<Shared>, roles: &Roles) -> Option<()> {
    let removed_tokens = &shared.access.removed_tokens;
    let mut guards = shared.access.guards();
    loop {
        guards.wait_for(|guard| guard.tokens.is_some()).await.ok().map(drop)?;
        // A stale lookup costs no messages to the acceptors, and also works without a quorum.
        fetch_removals(shared, false).await;
        raise_knowledge(shared, RemovalsKnown::FromFile);
        shared.access.store_token_memory(&shared.config(), &shared.me).await;
        let is_leader = shared.leader_node() == Some(shared.me.id);
        let needs_confirmation = !shared.access.are_removals_confirmed();
        let is_confirmed =
            (is_leader || needs_confirmation) && fetch_removals(shared, true).await.is_some();
        if is_confirmed && is_leader {
            record_reported_removals(shared, roles).await;
        }
        // Those lookups may have taken seconds, and may have brought more removals.
        shared.access.store_token_memory(&shared.config(), &shared.me).await;
        tokio::select! {
            () = removed_tokens.lookup_requested.notified() => sleep(RETRY_PAUSE).await,
            () = sleep_until_next_second() => {}
        }
    }
}

/// Fetches the removals from a learner, and updates this node's copy. Returns `None` on failure.
async fn fetch_removals(shared: &Arc<Shared>, is_linearizable: bool) -> Option<()> {
    let known = shared.access.removals_in_log().digest();
    let found = if let Some(store) = local_store(shared, is_linearizable).await {
        store.look_up_removals(known)
    } else {
        // A learner responds with the size if it has nothing new. So does a learner of version
        // 0.5.0, which ignores the option, and whose log cannot have removals.
        let option = format!("&removals={known}");
        Some(look_up_over_http(shared, &Lookup::Size, &option, is_linearizable).await?)
    };
    if let Some(LookupContent::Removals(removals)) = found.map(|found| found.content) {
        shared.access.set_removals_in_log(removals);
    }
    let level = if is_linearizable { RemovalsKnown::Confirmed } else { RemovalsKnown::Stale };
    raise_knowledge(shared, level);
    Some(())
}

fn raise_knowledge(shared: &Shared, level: RemovalsKnown) {
    shared.access.removed_tokens.known.send_if_modified(|known| {
        let before = *known;
        *known = before.max(level);
        before < level
    });
}

/// Asks all acceptors about their token files, and records the removals that the log lacks.
async fn record_reported_removals(shared: &Arc<Shared>, roles: &Roles) -> Option<()> {
    let status = roles.proposer_status().await?;
    if !status.is_leader || status.format < FormatVersion::REMOVED_TOKENS {
        return None;
    }
    let acceptors: BTreeSet<AcceptorId> =
        shared.epoch.borrow().as_ref()?.acceptors.keys().copied().collect();
    let in_log = shared.access.removals_in_log();
    let path = format!("{TOKEN_REPORT_PATH}?removals={}", in_log.digest());
    let requests: Vec<_> = acceptors.iter().map(|id| ask_for_report(shared, *id, &path)).collect();
    let reports = join_all(requests).await.into_iter().flatten().collect();
    let news = in_log.to_record(&acceptors, &reports);
    if news.is_empty() {
        return None;
    }
    let kv = KvClient::new(shared.clone(), roles.gateway.clone()?, Feed::default());
    let callers = news.names().map(String::as_str).collect::<Vec<_>>().join(", ");
    match kv.record_removals(&Admission::of_node(), &news).await {
        Ok(()) => info!(callers, "the removal of tokens is recorded"),
        Err(error) => debug!(callers, %error, "the removal of tokens is not recorded yet"),
    }
    Some(())
}

async fn ask_for_report(
    shared: &Shared,
    acceptor: AcceptorId,
    path: &str,
) -> Option<(AcceptorId, TokenMemory)> {
    let address = shared.peers.known().0.get(&acceptor.node())?.address.clone();
    // The id keeps an acceptor that responds at the address of another one from voting twice.
    let path = format!("{path}&id={}", acceptor.node().get());
    let reply = shared.http.get(&address, &path, REPORT_TIMEOUT).await.ok()?;
    let body = (reply.status == StatusCode::OK).then_some(reply.body)?;
    Some((acceptor, TokenMemory::decode(body).ok()?))
}
