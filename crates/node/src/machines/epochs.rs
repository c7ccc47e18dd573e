//! Compares epochs with the machines to which there is no link.
//!
//! A removed machine gets no link, so it learns of its removal from the response. A machine that
//! has begun a second cluster gives none, so it learns of the first from the request.

use futures_util::future::join_all;
use paxosd_core::types::machines::Machine;
use paxosd_storage::roster::TableEpoch;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{TIMEOUT, dialled, keyless_client};
use crate::Shared;
use crate::clock::next_second;

/// Where a proposer takes and gives a [`KnownEpoch`].
pub const PATH: &str = "/members/epoch";

#[derive(Debug, Serialize, Deserialize)]
pub struct KnownEpoch {
    /// Absent while the machine knows no table.
    pub epoch: Option<TableEpoch>,
}

impl KnownEpoch {
    fn of(shared: &Shared) -> Self {
        Self { epoch: shared.roster.borrow().as_ref().map(TableEpoch::of) }
    }
}

/// Answers a machine. `proven` is its epoch, if it has proved to be a node.
pub fn answer(shared: &Shared, proven: Option<&TableEpoch>) -> KnownEpoch {
    if let Some(theirs) = proven {
        shared.change_life(|life, own| life.on_proven_peer(own, theirs.epoch()));
    }
    KnownEpoch::of(shared)
}

/// Ends at once unless the nodes share the ports of a machine.
pub(super) async fn compare(shared: &Shared) -> Option<()> {
    let own = shared.config().sharing_machine(&shared.me.name)?.number();
    loop {
        next_second().await;
        let mut others = shared.config().lines().unwrap_or_default();
        others.retain(|it| it.number != own);
        let lacks_link = |it: &Machine| !shared.peers.is_up(it.proposer().node());
        if !shared.is_cut_off() && !others.iter().all(lacks_link) {
            let has_table = shared.roster.borrow().is_some();
            others.retain(|it| has_table && lacks_link(it));
        }
        join_all(others.iter().map(|it| ask(shared, it))).await;
    }
}

async fn ask(shared: &Shared, machine: &Machine) -> Option<()> {
    // The call names no node and no cluster, because that machine would refuse both.
    let client = keyless_client(shared).showing(shared.access.bearer());
    let (path, body) = (format!("/proposer{PATH}"), json!(KnownEpoch::of(shared)).to_string());
    let reply =
        client.post_json(&dialled(&machine.address), &path, body.into(), TIMEOUT).await.ok()?;
    let told = serde_json::from_slice::<KnownEpoch>(&reply.body).ok()?.epoch?;
    let is_news = shared.life.get().is_news(told.epoch());
    is_news.then(|| shared.take_table(told.epoch()))
}
