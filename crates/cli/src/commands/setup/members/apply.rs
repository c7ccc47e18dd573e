//! `paxosd members apply`: checks the pending edit of the leader's configuration file, and confirms
//! it.

use std::time::Duration;

use paxosd_client::internal::RawResponse;
use paxosd_config::Config;
use paxosd_survey::MembersResponse;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{
    get_members, get_members_from_leader_if_needed, parse_members_response, send_to_leader,
};
use crate::connect::nodes::Nodes;
use crate::endpoint::Endpoint;
use crate::output::exit::{Exit, Failure};

/// How long the next leader may take to be elected after a handover.
const HANDOVER_WAIT_MAX: Duration = Duration::from_secs(3);

/// The pause between two attempts to find that leader.
const HANDOVER_RETRY_PAUSE: Duration = Duration::from_millis(100);

/// One run of `members apply`.
pub(super) struct Application<'a> {
    pub(super) nodes: &'a Nodes,
    pub(super) proposers: &'a [Endpoint],
    /// The user's own file, which the user expects to take effect.
    pub(super) own_file: Option<&'a Config>,
    pub(super) timeout: Duration,
}

impl Application<'_> {
    /// Applies the edit, and returns the leader's response. `current` is from any proposer.
    ///
    /// A leader hands over before it applies an edit of the table of machines that removes it, or
    /// that only other machines have. The next leader has its own file, so that is checked again.
    pub(super) async fn run(&self, current: MembersResponse) -> Result<RawResponse, Failure> {
        let first = self.at_leader(current).await?;
        let failure = match self.check_and_apply(&first).await {
            Err(failure) if failure.exit == Exit::Unavailable && first.machines.is_some() => {
                failure
            }
            result => return result,
        };
        let Some(next) = self.wait_for_leader().await? else { return Err(failure) };
        if first.file.is_some() && next.file.is_none() && next.epoch == first.epoch {
            let message = "the leader has changed, and the file of the new leader lacks the edit";
            return Err(Failure::new(Exit::Refused, message)
                .hint("give most machines the edited file, and run this command again"));
        }
        self.check_and_apply(&next).await
    }

    async fn check_and_apply(&self, at_leader: &MembersResponse) -> Result<RawResponse, Failure> {
        check_removals_are_wanted(at_leader, self.own_file)?;
        send_to_leader(self.nodes, self.proposers, "/members/apply", &json!({}), self.timeout).await
    }

    /// Returns the members as the leader knows them, or `current` if the leader does not respond.
    async fn at_leader(&self, current: MembersResponse) -> Result<MembersResponse, Failure> {
        let response = get_members_from_leader_if_needed(self.nodes, &current).await?;
        response.map_or(Ok(current), |response| parse_members_response(&response))
    }

    /// Waits a moment for a leader, and returns the members as that leader knows them.
    async fn wait_for_leader(&self) -> Result<Option<MembersResponse>, Failure> {
        let deadline = Instant::now() + HANDOVER_WAIT_MAX;
        while Instant::now() < deadline {
            let current = parse_members_response(&get_members(self.nodes, self.proposers).await?)?;
            let members = self.at_leader(current).await?;
            if members.is_leader {
                return Ok(Some(members));
            }
            sleep(HANDOVER_RETRY_PAUSE).await;
        }
        Ok(None)
    }
}

/// Fails if the pending edit removes a node, unless the user's own file lacks that node too. The
/// command applies the file of a machine, which may be an old one.
fn check_removals_are_wanted(
    current: &MembersResponse,
    own_file: Option<&Config>,
) -> Result<(), Failure> {
    let is_listed = |name: &String| own_file.is_none_or(|file| file.named(name).is_some());
    let Some(edit) = current.file.as_ref().filter(|edit| edit.removes.iter().any(is_listed)) else {
        return Ok(());
    };
    if own_file.is_none() {
        return Err(Failure::new(Exit::Refused, format!("the pending edit {}", edit.described()))
            .hint("name the right file with --config, or use `paxosd members remove NAME`"));
    }
    let (owner, hint) = if edit.is_of_others {
        ("most machines", "give them your file; if theirs is right, name that with --config")
    } else {
        ("the leader", "give the leader your file; if its own is right, name that with --config")
    };
    let message = format!("the file of {owner} {}, but yours does not", edit.described());
    Err(Failure::new(Exit::Refused, message).hint(hint))
}
