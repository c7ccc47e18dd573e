//! The rights of a caller during one request. After a refusal, the node confirms its copy of the
//! users, and decides again.

use paxosd_core::kv::users::{Attempts, Setback};
use paxosd_core::kv::{Extras, OutOfScope, Refusal, Scope};
use paxosd_core::types::Pass;
use paxosd_http::access::{Admission, Denial, out_of_scope};

use super::{CallError, confirm_users_patiently};
use crate::Shared;
use crate::audit::Origin;

/// A caller's permissions during one call.
#[derive(Debug)]
pub struct Rights<'a> {
    shared: &'a Shared,
    first: &'a Admission,
    /// What the guard has decided since.
    renewed: Option<Box<Admission>>,
    attempts: Attempts,
    /// Whether the call waits out a short break.
    pub(super) is_patient: bool,
}

impl<'a> Rights<'a> {
    pub(crate) fn of(shared: &'a Shared, admission: &'a Admission) -> Self {
        Self {
            shared,
            first: admission,
            renewed: None,
            attempts: Attempts::default(),
            is_patient: false,
        }
    }

    pub(super) fn scope(&self) -> &Scope {
        &self.admission().scope
    }

    /// The pass that belongs to the scope which was checked last.
    #[must_use]
    pub fn pass(&self) -> Option<Pass> {
        self.shared.access.pass_of(self.admission())
    }

    /// Checks the keys of a request. Repeat this before each attempt. `object` names the refused
    /// ones for the audit trail.
    ///
    /// # Errors
    /// When the caller may not use a key, or its permissions cannot be confirmed.
    pub async fn check(
        &mut self,
        check: impl Fn(&Scope) -> Result<(), OutOfScope>,
        object: impl FnOnce(&Scope) -> Option<String>,
    ) -> Result<(), CallError> {
        while let Err(why) = check(self.scope()) {
            if !self.confirms_after(Setback::Denied) {
                Origin::name_object(object(self.scope()));
                return Err(self.denied(out_of_scope(self.scope(), why).into()));
            }
            self.renew().await?;
        }
        Ok(())
    }

    /// The same for what a transaction does with the list.
    pub(super) async fn check_list(&mut self, extras: &Extras) -> Result<(), CallError> {
        while let Err(problem) = self.admission().check_list(extras) {
            if !self.confirms_after(Setback::Denied) {
                Origin::name_object(Some("the list".to_owned()));
                return Err(self.denied(problem.into()));
            }
            self.renew().await?;
        }
        Ok(())
    }

    /// Whether to make another attempt, after one has ended with `error` or without.
    ///
    /// # Errors
    /// When the caller's permissions have ended, or cannot be confirmed.
    pub async fn retries(&mut self, error: Option<&CallError>) -> Result<bool, CallError> {
        let retries = match error {
            Some(CallError::Refused(Refusal::NotAdmitted)) => {
                self.confirms_after(Setback::NotAdmitted)
            }
            // The learners have checked the lease against the scope that this node has named.
            Some(CallError::Refused(Refusal::SharedLease)) => self.confirms_after(Setback::Denied),
            Some(_) | None => false,
        };
        if retries {
            self.renew().await?;
        }
        Ok(retries)
    }

    /// Makes sure of the rights, for a read without a pass, or a write that nobody sends again.
    ///
    /// # Errors
    /// When they have ended, or cannot be confirmed.
    pub async fn confirm(&mut self) -> Result<(), CallError> {
        if self.depends_on_users() && self.renewed.is_none() { self.renew().await } else { Ok(()) }
    }

    /// Whether the pass is so new that a learner which lags would refuse it.
    pub(super) const fn is_renewed(&self) -> bool {
        self.renewed.is_some()
    }

    fn admission(&self) -> &Admission {
        self.renewed.as_deref().unwrap_or(self.first)
    }

    const fn depends_on_users(&self) -> bool {
        self.shared.access.depends_on_users(self.first)
    }

    fn confirms_after(&mut self, setback: Setback) -> bool {
        // A caller of the file lacks its pass until the node has heard of the first user.
        let lacks_pass = self.shared.access.obeys_users && setback == Setback::NotAdmitted;
        (lacks_pass || self.depends_on_users()) && self.attempts.confirms_after(setback)
    }

    async fn renew(&mut self) -> Result<(), CallError> {
        let asked = (self.first.unknown_login(), self.shared.client_timeout());
        Box::pin(confirm_users_patiently(self.shared, asked, self.is_patient)).await?;
        if self.depends_on_users() {
            let renewed = self.shared.access.guard().readmit(self.first);
            self.renewed = Some(Box::new(renewed.map_err(|denial| self.denied(denial))?));
        }
        Ok(())
    }

    fn denied(&self, denial: Denial) -> CallError {
        CallError::Denied { denial, has_token: self.first.has_token() }
    }
}
