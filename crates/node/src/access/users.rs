//! Holds a node's copy of the user table, and the API calls that wait until that copy is known to
//! be up to date.
//!
//! The copy may be stale. A call that needs current permissions waits for a linearizable lookup
//! that begins after the call has arrived. All waiting calls share that lookup.

use std::sync::Arc;

use parking_lot::Mutex;
use paxosd_core::kv::users::{Fetched, TokenHash};
use paxosd_core::types::Pass;
use paxosd_http::access::Admission;
use tokio::sync::{Notify, oneshot};

use super::Access;

/// The maximum number of API calls that may wait for one lookup of the user table.
const WAITING_CALLS_MAX: usize = 16_384;

/// An API call that waits for a lookup of the user table. The first field is the hash of a login
/// token that the lookup must also fetch, if any. The second receives the reply, and is dropped if
/// the lookup fails.
type WaitingCall = (Option<TokenHash>, oneshot::Sender<()>);

/// The API calls that wait for the next linearizable lookup of the user table, which they share.
#[derive(Debug, Default)]
pub(crate) struct UserTableLookups {
    /// The calls that wait for the next lookup of the user table to begin and finish.
    waiting: Mutex<Vec<WaitingCall>>,
    /// Wakes the task that performs the lookups.
    pub(crate) lookup_requested: Notify,
}

impl UserTableLookups {
    /// Waits for a lookup of the user table that begins after this call. The lookup also fetches
    /// `login`. Returns `false` if the lookup fails, or too many calls are waiting.
    pub(crate) async fn wait_for_next_lookup(&self, login: Option<TokenHash>) -> bool {
        let (reply, confirmed) = oneshot::channel();
        {
            let mut waiting = self.waiting.lock();
            if waiting.len() == WAITING_CALLS_MAX {
                return false;
            }
            waiting.push((login, reply));
        }
        self.lookup_requested.notify_one();
        confirmed.await.is_ok()
    }

    /// Makes the next lookup of the user table also fetch `login`, without waiting for that lookup.
    /// Does nothing if many calls are already waiting.
    fn add_to_next_lookup(&self, login: TokenHash) {
        let mut waiting = self.waiting.lock();
        if waiting.len() < WAITING_CALLS_MAX / 16 {
            waiting.push((Some(login), oneshot::channel().0));
        }
    }

    pub(crate) fn take_waiting_calls(&self) -> Vec<WaitingCall> {
        std::mem::take(&mut self.waiting.lock())
    }
}

impl Access {
    /// Returns whether a change of the user table can change the permissions of this caller.
    pub const fn depends_on_users(&self, admission: &Admission) -> bool {
        self.obeys_users && !admission.is_node_or_file_caller && !admission.is_lasting()
    }

    /// Returns the *pass* that this caller's requests must carry: the number by which learners
    /// verify that the caller's permissions have not been revoked (ADR 0052).
    pub(crate) fn pass_of(&self, admission: &Admission) -> Option<Pass> {
        if self.obeys_users && admission.is_node_or_file_caller {
            return self.guard.borrow().users.as_ref()?.replica().file_pass();
        }
        admission.user_pass
    }

    /// Records a use of the caller's login, so that the login is prolonged. Call this for each
    /// further request on a stream.
    pub fn use_login_of(&self, admission: &Admission) {
        if let Some(token) = admission.login()
            && let Some(users) = &self.guard.borrow().users
            && users.use_login(&token).is_none()
        {
            // The login has expired in this node's cache of logins, but another node may have
            // extended it. So fetch the login again with the next lookup.
            self.user_table_lookups.add_to_next_lookup(token);
        }
    }

    /// Updates this node's copy of the user table with the result of a lookup.
    pub(crate) fn update_user_table(&self, fetched: &Fetched, is_linearizable: bool) {
        let next =
            self.guard().users.as_ref().and_then(|users| users.take(fetched, is_linearizable));
        if next.is_some() {
            self.guard.send_modify(|guard| Arc::make_mut(guard).users = next);
        }
    }
}
