//! `GET /requests/{id}`: what became of a write. The gateway answers from memory or asks a learner.
//! If nobody retries the write any more, it is cancelled, so that its outcome is final.

use std::time::Duration;

use hyper::{Response, StatusCode};

use super::http::RETRY;
use super::reads::Unanswered;
use crate::http::body::json as json_answer;
use crate::http::{Body, Problem};
use crate::node::gateway::{Call, NeverSent};
use crate::node::serve::common::parse_request_id;
use crate::node::serve::outcome::{Described, describe};
use crate::node::serve::{Answer, App, stopping};
use crate::paxos::gateway::WriteResult;
use crate::paxos::state_machine::Outcome;
use crate::types::{Ballot, CommandId, Slot};

impl App {
    /// What became of a request: from memory if this gateway sent it, otherwise from a learner.
    pub(in crate::node) async fn request(&self, id: &str) -> Answer {
        let id = parse_request_id(id)?;
        let gateway = self.gateway()?;
        let known = gateway.ask(|reply| Call::Request(id, reply)).await.ok_or_else(stopping)?;
        match known {
            Err(NeverSent) => Err(Problem::not_found(&format!("request {id}"))
                .detail("this gateway never gave this id to a request")),
            Ok(Some(WriteResult { outcome, chosen, .. })) => Ok(answer(id, outcome, chosen)),
            Ok(None) => self.foreign_request(id).await,
        }
    }

    async fn foreign_request(&self, id: CommandId) -> Answer {
        let path = format!("/requests/{id}");
        let asked = self.ask_learners(
            None,
            |http, _, address| {
                let path = path.clone();
                async move { http.get(&address, &path, RETRY * 5).await }
            },
            |reply| reply.status == StatusCode::OK,
        );
        match asked.await {
            Ok(reply) => match serde_json::from_slice::<Described>(&reply.body) {
                Ok(known) => match known.cancel.as_deref().map(str::parse) {
                    Some(Ok(target)) => self.cancel(id, target).await,
                    Some(Err(_)) => Ok(answer(id, Outcome::Unknown, None)),
                    None => Ok(answer(id, known.outcome(), known.chosen())),
                },
                Err(_) => Ok(answer(id, Outcome::Unknown, None)),
            },
            Err(Unanswered { last: Some(refused), .. })
                if refused.status == StatusCode::NOT_FOUND =>
            {
                Err(Problem::not_found(&format!("request {id}")).detail(
                    "no learner remembers this request: it never existed, or it is too old",
                ))
            }
            Err(_) => Ok(answer(id, Outcome::Unknown, None)),
        }
    }

    /// Cancels the command `target`, which nobody retries any more because its gateway has
    /// restarted. Afterwards its outcome is final. Its caller knows it as `id`.
    async fn cancel(&self, id: CommandId, target: CommandId) -> Answer {
        let timeout = Duration::from_millis(self.shared.config().client.timeout_ms);
        let asked = self.gateway()?.ask(|done| Call::Cancel { target, timeout, done }).await;
        let settled = Some(asked.ok_or_else(stopping)?.outcome).filter(|it| it.is_of_target());
        Ok(answer(id, settled.unwrap_or(Outcome::Unknown), None))
    }
}

fn answer(id: CommandId, outcome: Outcome, chosen: Option<(Slot, Ballot)>) -> Response<Body> {
    let fields = describe(outcome, chosen).with("request_id", &id.to_string());
    json_answer(StatusCode::OK, &fields)
}
