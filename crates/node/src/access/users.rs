//! Keeps a node's copy of the users, and the calls that wait until it is confirmed.

use std::sync::Arc;

use paxosd_core::kv::users::{Fetched, TokenHash};
use paxosd_core::types::Pass;
use paxosd_core::types::locks::Mutex;
use paxosd_http::access::Admission;
use tokio::sync::{Notify, oneshot};

use super::Access;

/// The most calls that wait for one lookup.
const WAITING_MAX: usize = 16_384;

/// A call that waits, perhaps with a login to look up. Its reply is dropped if the lookup fails.
type Waiting = (Option<TokenHash>, oneshot::Sender<()>);

/// The calls that share the next linearizable lookup of the users.
#[derive(Debug, Default)]
pub(crate) struct Confirmations {
    waiting: Mutex<Vec<Waiting>>,
    pub(crate) wanted: Notify,
}

impl Confirmations {
    /// Waits for a lookup that has not begun yet. Returns whether it has succeeded.
    pub(crate) async fn next(&self, login: Option<TokenHash>) -> bool {
        let (reply, confirmed) = oneshot::channel();
        {
            let mut waiting = self.waiting.lock();
            if waiting.len() == WAITING_MAX {
                return false;
            }
            waiting.push((login, reply));
        }
        self.wanted.notify_one();
        confirmed.await.is_ok()
    }

    /// Lets the next lookup fetch `login` too, unless many calls wait.
    fn look_up_later(&self, login: TokenHash) {
        let mut waiting = self.waiting.lock();
        if waiting.len() < WAITING_MAX / 16 {
            waiting.push((Some(login), oneshot::channel().0));
        }
    }

    pub(crate) fn take(&self) -> Vec<Waiting> {
        std::mem::take(&mut self.waiting.lock())
    }
}

impl Access {
    /// Whether a change of the users can change what this call may do.
    #[doc(hidden)]
    pub const fn depends_on_users(&self, admission: &Admission) -> bool {
        self.obeys_users && !admission.is_of_files && !admission.is_lasting()
    }

    /// The pass that the requests of this call carry.
    pub(crate) fn pass_of(&self, admission: &Admission) -> Option<Pass> {
        if self.obeys_users && admission.is_of_files {
            return self.guard.borrow().users.as_ref()?.replica().file_pass();
        }
        admission.user_pass
    }

    /// A further request on a stream counts as a use of its login.
    #[doc(hidden)]
    pub fn use_login_of(&self, admission: &Admission) {
        if let Some(token) = admission.login()
            && let Some(users) = &self.guard.borrow().users
            && users.use_login(&token).is_none()
        {
            // Another node may have prolonged it.
            self.confirmations.look_up_later(token);
        }
    }

    /// Uses a learner's answer from now on.
    pub(crate) fn take_users(&self, fetched: &Fetched, is_linearizable: bool) {
        let next = self.guard().users.as_ref().and_then(|it| it.take(fetched, is_linearizable));
        if next.is_some() {
            self.guard.send_modify(|guard| Arc::make_mut(guard).users = next);
        }
    }
}
