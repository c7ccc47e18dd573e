//! Checks a caller's permissions during one request.
//!
//! The node checks against its copy of the user table, which may be stale. So after a refusal, it
//! refreshes the copy with a linearizable lookup, and decides again (ADR 0052).

use paxosd_core::kv::users::{Attempts, Setback};
use paxosd_core::kv::{Extras, OutOfScope, Refusal, Scope};
use paxosd_core::types::Pass;
use paxosd_http::access::{Admission, Denial, out_of_scope};

use super::{CallError, confirm_users_patiently};
use crate::Shared;
use crate::audit::Origin;

/// A caller's permissions during one API call.
///
/// Call [`check`](Self::check) before each attempt, and send the proof of that check,
/// [`pass`](Self::pass), with the attempt. Then give the attempt's error to
/// [`retries`](Self::retries), which says whether to try again.
#[derive(Debug)]
pub struct Permissions<'a> {
    /// The state that all tasks of this node share.
    shared: &'a Shared,
    /// The result of the access check when the call arrived.
    original_admission: &'a Admission,
    /// The result of repeating the access check, after the user table was last refreshed for this
    /// call.
    refreshed_admission: Option<Box<Admission>>,
    /// Counts the refusals of this call, to limit how often it refreshes the permissions and
    /// retries.
    attempts: Attempts,
    /// Whether the call waits for a leader, instead of failing, if this node was cut off from the
    /// leader only recently.
    pub(super) waits_for_leader: bool,
}

impl<'a> Permissions<'a> {
    pub(crate) fn of(shared: &'a Shared, admission: &'a Admission) -> Self {
        Self {
            shared,
            original_admission: admission,
            refreshed_admission: None,
            attempts: Attempts::default(),
            waits_for_leader: false,
        }
    }

    /// Returns the keys that the caller may currently use.
    pub(super) fn scope(&self) -> &Scope {
        &self.admission().scope
    }

    /// Returns the pass that a request must carry: the proof that this node has checked the
    /// caller's permissions. Learners use it to verify that those permissions have not been revoked
    /// since.
    #[must_use]
    pub fn pass(&self) -> Option<Pass> {
        self.shared.access.pass_of(self.admission())
    }

    /// Checks that the caller may use the keys of a request. Repeat this before each attempt. On a
    /// refusal, `object` names the refused keys for the audit log.
    ///
    /// # Errors
    /// When the caller may not use a key, or its permissions cannot be confirmed.
    pub async fn check(
        &mut self,
        check: impl Fn(&Scope) -> Result<(), OutOfScope>,
        object: impl FnOnce(&Scope) -> Option<String>,
    ) -> Result<(), CallError> {
        while let Err(why) = check(self.scope()) {
            if !self.should_refresh_after(Setback::Denied) {
                Origin::name_object(object(self.scope()));
                return Err(self.denied_error(out_of_scope(self.scope(), why).into()));
            }
            self.refresh().await?;
        }
        Ok(())
    }

    /// Like [`check`](Self::check), but checks that the caller may make the transaction's appends
    /// to the list of values.
    pub(super) async fn check_list_appends(&mut self, extras: &Extras) -> Result<(), CallError> {
        while let Err(problem) = self.admission().check_list(extras) {
            if !self.should_refresh_after(Setback::Denied) {
                Origin::name_object(Some("the list".to_owned()));
                return Err(self.denied_error(problem.into()));
            }
            self.refresh().await?;
        }
        Ok(())
    }

    /// Returns whether to make another attempt after one has ended with `error`, which is `None` on
    /// success. Refreshes the permissions before it returns `true`.
    ///
    /// # Errors
    /// When the caller's permissions have been revoked, or cannot be confirmed.
    pub async fn retries(&mut self, error: Option<&CallError>) -> Result<bool, CallError> {
        let retries = match error {
            Some(CallError::Refused(Refusal::NotAdmitted)) => {
                self.should_refresh_after(Setback::NotAdmitted)
            }
            // The learners refused the use of a lease. They judged by the caller's permitted key
            // ranges, which this node sent with the request. Those ranges may be stale, so a
            // refresh can help.
            Some(CallError::Refused(Refusal::SharedLease)) => {
                self.should_refresh_after(Setback::Denied)
            }
            Some(_) | None => false,
        };
        if retries {
            self.refresh().await?;
        }
        Ok(retries)
    }

    /// Confirms the permissions with a linearizable lookup of the user table. Call this before a
    /// read whose permissions the learner does not verify, or a write that would not be retried.
    ///
    /// # Errors
    /// When the permissions have been revoked, or cannot be confirmed.
    pub async fn confirm(&mut self) -> Result<(), CallError> {
        if self.depends_on_users() && self.refreshed_admission.is_none() {
            self.refresh().await
        } else {
            Ok(())
        }
    }

    /// Returns whether the permissions were refreshed during this call. If so, reads must be
    /// linearizable, because a lagging learner may not know the new permissions yet and would
    /// refuse the read.
    pub(super) const fn is_refreshed(&self) -> bool {
        self.refreshed_admission.is_some()
    }

    /// Returns the latest result of the access check.
    fn admission(&self) -> &Admission {
        self.refreshed_admission.as_deref().unwrap_or(self.original_admission)
    }

    /// Returns whether a change of the user table can change this caller's permissions.
    const fn depends_on_users(&self) -> bool {
        self.shared.access.depends_on_users(self.original_admission)
    }

    /// Records a failed attempt, and returns whether to refresh the permissions and try again.
    fn should_refresh_after(&mut self, setback: Setback) -> bool {
        // A caller from the token file does not depend on the user table, but a refresh can still
        // help it. Once authentication is enabled, learners refuse requests without a `Pass`, the
        // proof that permissions were checked. This node can attach one only after it has fetched a
        // user table that has been changed at least once.
        let lacks_pass = self.shared.access.obeys_users && setback == Setback::NotAdmitted;
        (lacks_pass || self.depends_on_users()) && self.attempts.confirms_after(setback)
    }

    /// Refreshes the node's copy of the user table, and repeats the caller's access check.
    async fn refresh(&mut self) -> Result<(), CallError> {
        let options = (self.original_admission.unknown_login(), self.shared.client_timeout());
        Box::pin(confirm_users_patiently(self.shared, options, self.waits_for_leader)).await?;
        if self.depends_on_users() {
            let refreshed = self.shared.access.guard().readmit(self.original_admission);
            self.refreshed_admission =
                Some(Box::new(refreshed.map_err(|denial| self.denied_error(denial))?));
        }
        Ok(())
    }

    fn denied_error(&self, denial: Denial) -> CallError {
        CallError::Denied { denial, has_token: self.original_admission.has_token() }
    }
}
