//! Writes logins into the replicated log, and extends the lifetime of logins that are in use.

use std::time::Duration;

use futures_util::future::join_all;
use paxosd_core::kv::Request as Change;
use paxosd_core::kv::users::{Edit, Lifetime, Login, TokenHash};
use tokio::time::sleep;

use super::{CallError, KvClient};

impl KvClient {
    /// Writes a new login with `token` into the replicated log. `generation` identifies the user
    /// together with its current password.
    ///
    /// # Errors
    /// When the write fails, or the user has changed.
    pub async fn add_login(&self, token: TokenHash, generation: u64) -> Result<Login, CallError> {
        let now_ms = self.shared.clock.unix_ms();
        let login = Login::new(token, generation, self.login_lifetime().end_after(now_ms));
        self.edit_logins(Edit::LogIn { login, now_ms }).await?;
        Ok(login)
    }

    /// Starts the task that extends the lifetime of logins that are in use. It runs until the node
    /// stops.
    pub fn start_prolonging(self) {
        let shared = self.shared.clone();
        shared.tracker.spawn(shared.stop.clone().run_until_cancelled_owned(async move {
            let _guard = self.shared.failed.on_panic("task that prolongs logins");
            Box::pin(self.prolong_used_logins()).await
        }));
    }

    /// Writes recent uses of logins into the log in batches, which extends their lifetimes.
    async fn prolong_used_logins(&self) -> Option<()> {
        let mut changes = self.shared.config_changes();
        loop {
            let users = self.shared.access.guard().users.clone()?;
            let lifetime = self.login_lifetime();
            users.logins().lifetime = lifetime;
            let now_ms = self.shared.clock.unix_ms();
            let edits: Vec<_> = std::iter::from_fn(|| users.logins().take_uses(now_ms)).collect();
            if edits.is_empty() {
                tokio::select! {
                    () = users.used.notified() => {}
                    open = changes.changed() => open.ok()?,
                }
                continue;
            }
            for (edit, tokens) in edits {
                match self.edit_logins(edit).await {
                    Ok(()) => {
                        // Fetch the new expiry times into this node's copy of the user table.
                        let user_table_lookups = &self.shared.access.user_table_lookups;
                        join_all(
                            tokens
                                .into_iter()
                                .map(|token| user_table_lookups.wait_for_next_lookup(Some(token))),
                        )
                        .await;
                    }
                    // Extending a login needs format version 9, which the cluster does not use yet.
                    Err(CallError::Refused(_)) => {}
                    Err(_) => {
                        // Mark the logins as used again, so that the next iteration retries the
                        // write.
                        for token in &tokens {
                            users.use_login(token);
                        }
                    }
                }
            }
            sleep(Duration::from_millis(lifetime.pause_ms())).await;
        }
    }

    async fn edit_logins(&self, edit: Edit) -> Result<(), CallError> {
        self.change(Change::Users(Box::new(edit)), self.shared.client_timeout()).await.map(drop)
    }

    /// Returns how long a login lasts, and whether using it extends that time.
    fn login_lifetime(&self) -> Lifetime {
        let etcd = &self.shared.config().etcd;
        Lifetime { lasts_ms: etcd.login_s * 1000, is_prolonged: etcd.prolong_logins }
    }
}
