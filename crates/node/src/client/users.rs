//! Keeps a node's copy of the user table current, whatever the node's role. The table is fetched
//! every second, and whenever a call must confirm its permissions.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use paxosd_core::kv::users::TokenHash;
use paxosd_core::kv::{Lookup, LookupContent, LookupResult, Store};
use paxosd_core::reads::Filter;
use paxosd_core::reads::{Read, Route};
use tokio::time::{sleep, timeout};

use super::kv::{path_with_read_options, post_to_learner};
use super::search::search_learners;
use super::{CallError, LocalLearner};
use crate::clock::sleep_until_next_second;
use crate::{Shared, send_reply};

/// How long a learner may take for one lookup of the user table.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause before a call retries a failed lookup.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(100);

const USERS_UNCONFIRMED_MESSAGE: &str =
    "no learner with a quorum answers, so this node cannot look up the users, if there are any";

/// Starts the task that fetches the user table until the node stops. Does nothing unless the node
/// was started with `api.users`.
pub(crate) fn start_fetching_user_table(shared: &Arc<Shared>) {
    if !shared.access.obeys_users {
        return;
    }
    let node = shared.clone();
    shared.tracker.spawn(async move {
        let _guard = node.failed.on_panic("follower of the users");
        node.stop.run_until_cancelled(Box::pin(fetch_user_table_periodically(&node))).await;
    });
}

/// Waits until this node's copy of the user table includes every change that was confirmed before
/// the call, and the current state of `login`.
///
/// # Errors
/// When that takes longer than `time_limit`, or fails on a node that has lost contact with the
/// leader.
pub async fn confirm_users(
    shared: &Shared,
    login: Option<TokenHash>,
    time_limit: Duration,
) -> Result<(), CallError> {
    let confirmed = shared.unless_cut_off(async {
        while !shared.access.user_table_lookups.wait_for_next_lookup(login).await {
            sleep(RETRY_PAUSE).await;
        }
    });
    // The future is boxed, so that it does not enlarge the future of every call.
    let confirmed = Box::pin(timeout(time_limit, confirmed)).await.ok().flatten();
    confirmed.ok_or_else(|| CallError::LookupFailed(Some(USERS_UNCONFIRMED_MESSAGE.to_owned())))
}

/// Like [`confirm_users`], but can wait out a short outage. If `waits_for_leader` is set and this
/// node has only just lost contact with the leader, the call retries once when contact returns.
///
/// # Errors
/// As [`confirm_users`].
pub async fn confirm_users_patiently(
    shared: &Shared,
    (login, time_limit): (Option<TokenHash>, Duration),
    waits_for_leader: bool,
) -> Result<(), CallError> {
    let confirmed = confirm_users(shared, login, time_limit).await;
    if confirmed.is_err() && waits_for_leader && Box::pin(shared.wait_out_break()).await {
        return confirm_users(shared, login, time_limit).await;
    }
    confirmed
}

/// Returns whether this process has a learner whose log says that authentication is enabled.
pub fn log_demands_users(shared: &Shared) -> bool {
    shared.neighbours.learner().is_some_and(|(_, learner)| *learner.demands_users.borrow())
}

/// Returns which values of the list this node shows to a reader that names no filter.
#[must_use]
pub fn default_filter(shared: &Shared) -> Filter {
    let guard = shared.access.guard();
    Filter::by_default(guard.is_on() || guard.are_users_enabled() || log_demands_users(shared))
}

/// Fetches the user table once a second, and whenever a call waits for it.
///
/// Because of the periodic fetch, a caller's streams close about a second after its permissions are
/// revoked. All nodes of a process fetch at the same moment, so their reads share one quorum check.
async fn fetch_user_table_periodically(shared: &Arc<Shared>) {
    let user_table_lookups = &shared.access.user_table_lookups;
    let mut second = pin!(sleep_until_next_second());
    loop {
        let (logins, replies): (Vec<_>, Vec<_>) =
            user_table_lookups.take_waiting_calls().into_iter().unzip();
        let logins: Vec<TokenHash> = logins.into_iter().flatten().collect();
        if fetch_user_table(shared, logins.clone(), true).await.is_some() {
            for reply in replies {
                send_reply(reply, ());
            }
        } else {
            // The linearizable lookup has failed. Fetch a possibly stale user table instead, so
            // that stale reads and the status work without a quorum. Dropping the reply channels
            // tells the waiting calls that their permissions were not confirmed.
            fetch_user_table(shared, logins, false).await;
            drop(replies);
        }
        tokio::select! {
            () = user_table_lookups.lookup_requested.notified() => {}
            () = &mut second => second.set(sleep_until_next_second()),
        }
    }
}

/// Fetches the user table and these `logins` from a learner, and updates this node's copy. Returns
/// `None` on failure.
async fn fetch_user_table(
    shared: &Arc<Shared>,
    logins: Vec<TokenHash>,
    is_linearizable: bool,
) -> Option<()> {
    let lookup = shared.access.guard().users.as_ref()?.replica().lookup(logins);
    let found = match local_store(shared, is_linearizable).await {
        Some(store) => store.look_up(&lookup),
        None => look_up_over_http(shared, &lookup, "", is_linearizable).await?,
    };
    let LookupContent::Users(fetched) = found.content else { return None };
    shared.access.update_user_table(&fetched, is_linearizable);
    Some(())
}

/// Returns a copy of the store of the learner in this process, if that learner can serve it.
pub(super) async fn local_store(shared: &Arc<Shared>, is_linearizable: bool) -> Option<Store> {
    let (_, handle) = shared.neighbours.learner().filter(|(_, learner)| learner.has_caught_up())?;
    let learner = LocalLearner::new(shared.clone(), handle.clone());
    learner.store(is_linearizable, LOOKUP_TIMEOUT).await.ok()
}

/// Asks the learners over HTTP. `options` is appended to the query.
pub(super) async fn look_up_over_http(
    shared: &Shared,
    lookup: &Lookup,
    options: &str,
    is_linearizable: bool,
) -> Option<LookupResult> {
    let read = Read::new(&[Route::Http], is_linearizable, LOOKUP_TIMEOUT);
    let path = &(path_with_read_options("/keys", read) + options);
    let body = &lookup.to_bytes();
    let ask =
        |attempt| async move { Ok((post_to_learner(shared, attempt, path, body).await?, None)) };
    LookupResult::decode(search_learners(shared, read, ask).await.ok()?).ok()
}
