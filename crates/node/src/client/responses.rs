//! Restores a gateway's list of recently written values from the learners, after its node has
//! restarted.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::StatusCode;
use paxosd_core::kv::{Named, Sender};
use paxosd_core::types::{Index, LearnerId, NodeId};
use paxosd_http::{Address, ClientError};
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::time::sleep;
use tracing::debug;

use super::list::LOG_SEARCH_TIMEOUT;
use super::search::learners_with_addresses;
use crate::Shared;
use crate::gateway::{self, Call, GatewayHandle};

/// The JSON body of a learner's response to `GET /deliveries/{gateway}`.
#[derive(Deserialize)]
struct DeliveriesBody<'a> {
    learner_id: u64,
    #[serde(borrow)]
    deliveries: Vec<DeliveryBody<'a>>,
}

/// One delivered value in a learner's response to `GET /deliveries/{gateway}`.
#[derive(Deserialize)]
struct DeliveryBody<'a> {
    index: u64,
    key: Option<String>,
    key_base64: Option<String>,
    /// Whether an event comes from a caller that is limited to prefixes, if that is known.
    limited: Option<bool>,
    #[serde(borrow)]
    value: &'a RawValue,
    /// The ballot at which the value was chosen, as a proposal number.
    proposal_number: u64,
    request_id: String,
    /// When the leader proposed the value, in milliseconds since 1970. Before format version 10,
    /// this is when the learner delivered it.
    learned_at_ms: u64,
}

/// Fetches from the learners the values that were written through this gateway before it started,
/// so that `/get-responses` still returns them after a restart.
pub(super) async fn restore_responses(shared: Arc<Shared>, gateway: GatewayHandle) {
    for attempt in 0..60_u32 {
        // Query all learners and keep the most advanced result. Some may lag, but at least one has
        // delivered every acknowledged value.
        let mut furthest: Option<Vec<gateway::Response>> = None;
        for (_, address) in learners_with_addresses(&shared) {
            let Some(older) = fetch_deliveries(&shared, &address).await else { continue };
            let newest = |responses: &Vec<gateway::Response>| {
                responses.last().map(|response| response.index)
            };
            if furthest.as_ref().is_none_or(|known| newest(&older) > newest(known)) {
                furthest = Some(older);
            }
        }
        if let Some(older) = furthest {
            if !gateway.tell(Call::Restore(older)).await {
                debug!("the gateway has stopped");
            }
            return;
        }
        let pause = Duration::from_millis(200 * u64::from(attempt.min(10) + 1));
        if shared.stop.run_until_cancelled(sleep(pause)).await.is_none() {
            return;
        }
    }
}

/// Fetches the newest values that were written through this gateway from the learner at `address`.
async fn fetch_deliveries(shared: &Shared, address: &Address) -> Option<Vec<gateway::Response>> {
    let mut limit = shared.config().client.responses_kept;
    loop {
        let path = format!("/deliveries/{}?limit={limit}", shared.me.id);
        match shared.http.get(address, &path, LOG_SEARCH_TIMEOUT).await {
            Ok(reply) if reply.status == StatusCode::OK => {
                return parse_deliveries(&reply.body, shared.clock.unix_ms());
            }
            // An older learner returns all requested values, however large the response becomes.
            // Retry with a lower limit.
            Err(ClientError::TooLarge { .. }) if limit > 1 => limit /= 4,
            Ok(_) | Err(_) => return None,
        }
        limit = limit.max(1);
    }
}

fn parse_deliveries(body: &[u8], now_ms: u64) -> Option<Vec<gateway::Response>> {
    let body: DeliveriesBody<'_> = serde_json::from_slice(body).ok()?;
    let learner = LearnerId(NodeId::new(body.learner_id).ok()?);
    body.deliveries
        .iter()
        .map(|delivery| {
            let json = delivery.value.get().as_bytes();
            let decoded = || STANDARD.decode(delivery.key_base64.as_ref()?).ok();
            let name = delivery.key.clone().map(String::into_bytes).or_else(decoded);
            let named = name.and_then(|name| Named::join(&name, json));
            let sender = match delivery.limited {
                Some(true) => Sender::Limited,
                Some(false) => Sender::Unlimited,
                None => Sender::Unknown,
            };
            let named = named.map(|stored| Named::sent_by(&stored, sender));
            Some(gateway::Response {
                learner,
                proposal_number: delivery.proposal_number,
                value: named.unwrap_or_else(|| Bytes::copy_from_slice(json)),
                learned_at_ms: delivery.learned_at_ms,
                received_at_ms: now_ms,
                index: Index::new(delivery.index),
                request: delivery.request_id.parse().ok()?,
            })
        })
        .collect()
}
