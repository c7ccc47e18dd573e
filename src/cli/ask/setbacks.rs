//! Collects what the nodes said that did not do what was asked, and makes one error out of it.

use hyper::StatusCode;
use serde::Deserialize;

use super::{Effect, hints};
use crate::cli::endpoint::Endpoint;
use crate::cli::exit::{Exit, Failure, IS_IT_RUNNING, WRONG_CERTIFICATE};
use crate::http::{Address, ClientError, Reply};

/// The longest path that a request can have, in bytes, give or take its host.
const PATH_BYTES_MAX: usize = 65_000;

/// What went wrong when no node did what was asked.
#[derive(Debug)]
pub(in crate::cli) struct Setbacks {
    effect: Effect,
    /// Whether a node may have written without telling us.
    in_doubt: bool,
    /// The answer of a node that says the most.
    refusal: Option<Failure>,
    /// The positions of the nodes that answered.
    answered: Vec<usize>,
    /// The nodes that gave no answer, by name if they have one, and why.
    silence: Vec<(Option<String>, ClientError)>,
}

impl Setbacks {
    pub(super) const fn new(effect: Effect) -> Self {
        Self { effect, in_doubt: false, refusal: None, answered: Vec::new(), silence: Vec::new() }
    }

    /// Notes an unsuccessful answer. Returns whether another node may be asked.
    pub(super) fn on_reply(&mut self, position: usize, endpoint: &Endpoint, reply: &Reply) -> bool {
        let refusal = refusal(self.effect, endpoint, reply);
        let may_go_on = refusal.exit == Exit::Unavailable
            || refusal.exit == Exit::Unknown && self.effect == Effect::Idempotent;
        self.answered.push(position);
        // What a later node says does not tell what an earlier one did, or why the leader refused.
        let weight = |it: &Failure| {
            (it.exit == Exit::Unknown, it.exit != Exit::Unavailable, !is_from_follower(it))
        };
        if self.refusal.as_ref().is_none_or(|earlier| weight(earlier) <= weight(&refusal)) {
            self.refusal = Some(refusal);
        }
        may_go_on
    }

    /// Notes that a node gave no answer. Returns whether another node may be asked.
    pub(super) fn on_error(&mut self, endpoint: &Endpoint, error: ClientError) -> bool {
        self.in_doubt |= self.effect != Effect::None && !error.is_certainly_not_sent();
        self.silence.push((endpoint.name.clone(), error));
        let may_be_applied_twice = self.in_doubt && self.effect == Effect::Write;
        // The other nodes would send an answer of the same size.
        !may_be_applied_twice && !self.is_too_large() && !self.is_path_too_long()
    }

    /// Adds why no further node got the write: their `probes` failed.
    pub(super) fn add_probes(&mut self, probes: Self) {
        self.silence.extend(probes.silence);
        self.refusal = self.refusal.take().or(probes.refusal);
    }

    /// The position of the first node that answered.
    pub(super) fn first_answered(&self) -> Option<usize> {
        self.answered.first().copied()
    }

    /// Whether an answer was too large.
    pub(in crate::cli) fn is_too_large(&self) -> bool {
        self.has(|error| matches!(error, ClientError::TooLarge { .. }))
    }

    /// The error for the user.
    pub(in crate::cli) fn sum_up(self) -> Failure {
        if self.is_path_too_long() {
            return Failure::new(Exit::Refused, "the key is too long for a URL")
                .hint("use a shorter key");
        }
        let (is_too_large, only_strangers) = (self.is_too_large(), self.only_strangers());
        let has_reached = self.has(|error| !error.is_certainly_not_sent());
        let told = |(name, error): &(Option<String>, ClientError)| why(name.as_deref(), error);
        let silence = self.silence.iter().map(told).collect::<Vec<_>>().join("\n  ");
        match self.refusal {
            Some(mut refusal) if is_from_follower(&refusal) && !self.in_doubt => {
                if !silence.is_empty() {
                    refusal.message = format!("{}\n  {silence}", refusal.message);
                }
                refusal.about("no leader has answered").hint("`paxosd why` says what to do")
            }
            Some(mut refusal) => {
                if self.in_doubt {
                    refusal.exit = Exit::Unknown;
                    refusal.message = format!("{silence}\n  {}", refusal.message);
                }
                refusal
            }
            None if self.in_doubt => Failure::new(Exit::Unknown, silence),
            None if only_strangers => Failure::new(Exit::Refused, silence)
                .hint("correct the addresses in the configuration, or name another file"),
            None if is_too_large => {
                Failure::new(Exit::Unavailable, silence).hint("ask for less at once")
            }
            None if silence.contains("certificate") => {
                Failure::new(Exit::Unavailable, silence).hint(WRONG_CERTIFICATE)
            }
            None => Failure::new(Exit::Unavailable, silence).hint(if has_reached {
                "`paxosd status` shows which nodes are down"
            } else {
                IS_IT_RUNNING
            }),
        }
    }

    fn is_path_too_long(&self) -> bool {
        self.has(|it| matches!(it, ClientError::NoUri { path, .. } if path.len() > PATH_BYTES_MAX))
    }

    /// Whether all nodes that were asked belong to other clusters.
    fn only_strangers(&self) -> bool {
        let is_stranger = |(_, error): &(_, _)| matches!(error, ClientError::OtherCluster { .. });
        !self.silence.is_empty() && self.silence.iter().all(is_stranger)
    }

    fn has(&self, is_wanted: impl Fn(&ClientError) -> bool) -> bool {
        self.silence.iter().any(|(_, error)| is_wanted(error))
    }
}

/// Why the node called `name` gave no answer.
pub(in crate::cli) fn why(name: Option<&str>, error: &ClientError) -> String {
    let who = |to: &Address| match name {
        Some(name) => format!("{name} ({to})"),
        None => to.to_string(),
    };
    // The causes are joined by colons; the last one is what went wrong.
    let reason = |cause: &str| {
        let last = cause.rsplit(": ").next().unwrap_or(cause);
        let mut reason = last.split(" (os error").next().unwrap_or(last).to_owned();
        if let Some(first) = reason.get_mut(..1) {
            first.make_ascii_lowercase();
        }
        reason
    };
    match error {
        ClientError::NotSent { to, cause } => {
            format!("cannot reach {}: {}", who(to), reason(cause))
        }
        ClientError::Broken { to, cause } => {
            format!("{} did not answer: {}", who(to), reason(cause))
        }
        ClientError::Timeout { to, after } => {
            format!("{} did not answer within {} ms", who(to), after.as_millis())
        }
        ClientError::TooLarge { to, bytes_max } => {
            format!("the answer of {} is larger than {bytes_max} bytes", who(to))
        }
        ClientError::OtherCluster { to, other, .. } => format!("{} {other}", who(to)),
        ClientError::NoUri { .. } => error.to_string(),
    }
}

/// The fields of a problem document that are shown.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Problem {
    detail: Option<String>,
    error: Option<String>,
    hint: Option<String>,
    outcome: Option<String>,
    quorum: Quorum,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Quorum {
    missing: Vec<String>,
}

/// The failure that an unsuccessful `reply` means for a request with this `effect`.
fn refusal(effect: Effect, endpoint: &Endpoint, reply: &Reply) -> Failure {
    // A proxy may send a page that is no problem document; then only the status is known.
    let problem: Problem = serde_json::from_slice(&reply.body).unwrap_or_default();
    let what = problem.detail.or(problem.error);
    let what = what.as_deref().or(reply.status.canonical_reason()).unwrap_or("no reason given");
    let who = endpoint.name.clone().unwrap_or_else(|| endpoint.to_string());
    let missing = match &problem.quorum.missing[..] {
        [] => String::new(),
        names => format!("; missing: {}", names.join(", ")),
    };
    let message = format!("{what}{missing} ({} from {who})", reply.status.as_u16());
    let exit = exit_of(effect, reply.status, problem.outcome.as_deref());
    let hint = problem.hint.and_then(|hint| hints::for_any_command(&hint, endpoint));
    Failure { exit, message, hint, body: Some(reply.body.clone()) }
}

/// Whether a proposer has refused only because it does not lead.
fn is_from_follower(failure: &Failure) -> bool {
    let problem = failure.body.as_ref().and_then(|it| serde_json::from_slice::<Problem>(it).ok());
    problem.is_some_and(|it| it.error.as_deref() == Some("This proposer does not lead"))
}

fn exit_of(effect: Effect, status: StatusCode, outcome: Option<&str>) -> Exit {
    let unknown = match effect {
        Effect::None => Exit::Unavailable,
        Effect::Idempotent | Effect::Write => Exit::Unknown,
    };
    match (outcome, status) {
        (Some("unknown"), _) => unknown,
        (_, StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS) => Exit::Unavailable,
        (Some("not_applied"), status) if status.is_server_error() => Exit::Unavailable,
        (_, status) if status.is_client_error() => Exit::Refused,
        // After a 502 of a proxy, as after a 504, nobody knows what happened behind it.
        (_, status) if status.is_server_error() => unknown,
        _ => Exit::Error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_and_an_outcome_give_the_exit_code() {
        for (effect, status, outcome, exit) in [
            (Effect::Write, 400, None, Exit::Refused),
            (Effect::Write, 422, None, Exit::Refused),
            (Effect::Write, 429, Some("not_applied"), Exit::Unavailable),
            (Effect::Write, 503, Some("not_applied"), Exit::Unavailable),
            (Effect::Write, 503, None, Exit::Unavailable),
            (Effect::Write, 503, Some("unknown"), Exit::Unknown),
            (Effect::Write, 504, Some("unknown"), Exit::Unknown),
            (Effect::Write, 502, None, Exit::Unknown),
            (Effect::None, 504, Some("unknown"), Exit::Unavailable),
            (Effect::None, 404, None, Exit::Refused),
            (Effect::None, 302, None, Exit::Error),
        ] {
            let status = StatusCode::from_u16(status).unwrap();
            assert_eq!(exit_of(effect, status, outcome), exit, "{effect:?} {status} {outcome:?}");
        }
    }

    #[test]
    fn the_reason_of_the_leader_counts_wherever_it_is_asked() {
        let follower = r#"{"error":"This proposer does not lead","hint":"ask proposer1"}"#;
        let leader = r#"{"error":"The members have not changed"}"#;
        let said = |bodies: &[&'static str]| {
            let mut setbacks = Setbacks::new(Effect::Write);
            for body in bodies {
                let (status, headers) = (StatusCode::SERVICE_UNAVAILABLE, hyper::HeaderMap::new());
                let reply = Reply { status, headers, body: (*body).into() };
                setbacks.on_reply(0, &"a:1".parse().unwrap(), &reply);
            }
            setbacks.sum_up().to_string()
        };
        assert!(said(&[leader, follower]).starts_with("The members have not changed"));
        assert!(said(&[follower, leader]).starts_with("The members have not changed"));
        assert!(said(&[follower]).ends_with("hint: `paxosd why` says what to do"));
    }

    #[test]
    fn a_refused_certificate_does_not_look_like_a_stopped_cluster() {
        let cause = "its certificate is not from a CA that this node trusts (tls.ca_file)";
        let error = ClientError::NotSent { to: Address::new("a", 1), cause: cause.to_owned() };
        let mut setbacks = Setbacks::new(Effect::None);
        setbacks.on_error(&"a:1".parse().unwrap(), error);
        let Failure { message, hint, .. } = setbacks.sum_up();
        assert!(message.ends_with(cause), "{message}");
        assert_eq!(hint.as_deref(), Some(WRONG_CERTIFICATE));
    }

    #[test]
    fn a_node_without_an_answer_is_named_with_the_reason() {
        let to = Address::new("127.0.0.1", 6001);
        let cause = "client error (Connect): tcp connect error: Connection refused (os error 111)";
        let error = ClientError::NotSent { to, cause: cause.to_owned() };
        assert_eq!(why(None, &error), "cannot reach 127.0.0.1:6001: connection refused");
        let named = "cannot reach client1 (127.0.0.1:6001): connection refused";
        assert_eq!(why(Some("client1"), &error), named);
    }
}
