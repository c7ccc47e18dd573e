//! Enables authentication at the start of a member that was given a password for the user `root`.
//!
//! Authentication is a part of the replicated state, so it can be enabled only when the cluster has
//! a quorum. From that moment, the cluster could also serve callers. So the ports for callers hold
//! all calls until this member has seen that authentication is enabled. The peer port is not
//! affected, because the cluster needs that port to form.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use paxosd_core::kv::Refusal;
use paxosd_core::kv::users::{Credential, Edit, ROOT};
use paxosd_etcd::Rpc;
use paxosd_http::Problem;
use paxosd_http::access::{Admission, SeparatePort};
use paxosd_node::Shared;
use paxosd_node::access::Passwords;
use paxosd_node::client::CallError;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{Instrument as _, warn};

use super::routes::{Endpoint, RouteTarget};
use super::users::{UsersError, UsersService};

/// The pause between two attempts to enable authentication.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// How often the log reports that the attempts fail.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// The reason that callers and health checks get until authentication is enabled.
const PENDING_REASON: &str = "\
    ETCD_ROOT_PASSWORD is set, and this member has not yet seen that authentication is enabled";

/// The requirement of this process. It is not a setting, because the configuration is written to a
/// file, and is shown to operators.
static REQUIREMENT: OnceLock<Requirement> = OnceLock::new();

/// The requirement that authentication is enabled before any caller is served.
struct Requirement {
    /// The password of the user `root`, if that user has to be created.
    password: String,
    /// Cancelled when this member has seen that authentication is enabled.
    fulfilled: CancellationToken,
}

/// Makes the machine of this process enable authentication before it serves callers. If the user
/// `root` does not exist, it is created with `password`. Call this once, before the nodes start.
pub fn require(password: String) {
    REQUIREMENT.get_or_init(|| Requirement { password, fulfilled: CancellationToken::new() });
}

/// Returns why this member does not serve callers yet, or `None` if it has no such reason.
pub(super) fn pending_reason() -> Option<&'static str> {
    REQUIREMENT.get().filter(|it| !it.fulfilled.is_cancelled()).map(|_| PENDING_REASON)
}

/// Waits until a call that has arrived at `port` may be authorized. Fails if authentication is
/// still not enabled after the timeout of a call.
pub(super) async fn hold_call(
    shared: &Shared,
    RouteTarget { needs, endpoint }: RouteTarget,
    port: Option<SeparatePort>,
) -> Result<(), Problem> {
    // A login needs no permission, but it must wait too. Otherwise the client would be told that
    // authentication is not enabled, and would continue without a token.
    let is_public = needs.is_open() && endpoint != Endpoint::Etcd(Rpc::Authenticate);
    let is_held = !is_public && port != Some(SeparatePort::Peers);
    let Some(requirement) = REQUIREMENT.get().filter(|_| is_held) else { return Ok(()) };
    timeout(shared.client_timeout(), requirement.fulfilled.cancelled()).await.map_err(|_| {
        Problem::unavailable("This member is starting", Duration::from_secs(1))
            .detail(PENDING_REASON)
            .hint("the cluster needs a quorum for that; start the other members")
    })
}

/// Starts the task that enables authentication, if this process requires it.
pub(super) fn start(shared: &Arc<Shared>, users: UsersService) {
    let Some(requirement) = REQUIREMENT.get() else { return };
    let enable = async move {
        let mut reported_at = Instant::now();
        loop {
            match enable_authentication(&users, &requirement.password).await {
                Ok(true) => return requirement.fulfilled.cancel(),
                Err(error) if reported_at.elapsed() > REPORT_INTERVAL => {
                    warn!(%error, "cannot enable authentication, so no caller is served");
                    reported_at = Instant::now();
                }
                Ok(false) | Err(_) => {}
            }
            sleep(RETRY_INTERVAL).await;
        }
    };
    shared
        .tracker
        .spawn(shared.closing.clone().run_until_cancelled_owned(enable).in_current_span());
}

/// Enables authentication unless it is enabled. Returns whether this node now enforces it.
///
/// All members may do this at the same time, because no step undoes the work of another member. In
/// particular, an existing user `root` keeps its password.
async fn enable_authentication(users: &UsersService, password: &str) -> Result<bool, UsersError> {
    let guard = users.guard_with_fresh_users().await?;
    if guard.are_users_enabled() {
        return Ok(true);
    }
    let node = Admission::of_node();
    let has_root = guard.table().is_some_and(|table| table.users.contains_key(ROOT));
    if !has_root {
        let hash = Passwords::default().hash(password.to_owned()).await;
        let hash = hash.map_err(|_| CallError::Stopping)?;
        match users.edit(&node, Edit::AddUser(ROOT.to_owned(), Credential::Password(hash))).await {
            Ok(_) | Err(UsersError::Call(CallError::Refused(Refusal::UserExists))) => {}
            Err(error) => return Err(error),
        }
    }
    users.edit(&node, Edit::GrantRole(ROOT.to_owned(), ROOT.to_owned())).await?;
    users.edit(&node, Edit::Enable(true)).await?;
    warn!(
        "enabled authentication, because ETCD_ROOT_PASSWORD is set; if the user root existed \
         before, it has kept its password"
    );
    Ok(users.guard_with_fresh_users().await?.are_users_enabled())
}
