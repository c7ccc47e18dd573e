//! `paxosd members`: shows which acceptors vote, and replaces, adds or removes some.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::CONTENT_TYPE;
use hyper::{Method, Request};
use serde::Deserialize;
use serde_json::json;

use super::args::{Format, MembersArgs, MembersOrder};
use super::ask::{Effect, ask};
use super::endpoint::{Endpoint, Nodes};
use super::exit::{Exit, Failure};
use super::output;
use crate::config::Env;
use crate::http::Reply;
use crate::http::body::JSON;
use crate::types::Role;

const PATH: &str = "/members";

/// How long the proposers may take to say who votes.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// The fields of an answer that are used.
#[derive(Debug, Deserialize)]
struct Seen {
    epoch: u64,
    acceptors: Vec<String>,
    learners: Vec<String>,
    /// Only the leader knows it. Earlier versions do not.
    #[serde(default)]
    unused_acceptors: Option<Vec<String>>,
    #[serde(default)]
    leader: Option<String>,
    #[serde(default)]
    file: Option<Edit>,
}

/// What the configuration file asks for, and the cluster does not have yet.
#[derive(Debug, Deserialize)]
struct Edit {
    adds: Vec<String>,
    removes: Vec<String>,
    waits_for: Vec<String>,
}

/// Prints who votes. If there is an order, carries it out first.
pub(super) async fn members(args: MembersArgs, env: &Env) -> Result<(), Failure> {
    let nodes = Nodes::find(&args.at.urls, args.config.as_deref(), env).await?;
    let proposers: Vec<Endpoint> =
        nodes.with_role(Role::Proposer).map(|it| it.api.clone()).collect();
    let client = &nodes.client;
    let get = |_| (PATH.to_owned(), Request::new(Full::default()));
    let mut reply = ask(client, &proposers, ANSWER_MAX, Effect::None, get).await?;
    let seen = read(&reply)?;
    let mut leader =
        nodes.with_role(Role::Proposer).filter(|it| Some(&it.name) == seen.leader.as_ref());
    if args.order.is_none()
        && seen.unused_acceptors.is_none()
        && let Some(leader) = leader.next()
        && let Ok(better) =
            ask(client, std::slice::from_ref(&leader.api), ANSWER_MAX, Effect::None, get).await
    {
        reply = better;
    }
    if let Some(order) = &args.order {
        let Seen { epoch, acceptors, .. } = read(&reply)?;
        let acceptors = order.applied_to(&acceptors)?;
        let renewed = match order {
            MembersOrder::Replace { old, new: None } => vec![old],
            MembersOrder::Replace { .. }
            | MembersOrder::Add { .. }
            | MembersOrder::Remove { .. } => Vec::new(),
        };
        let body =
            json!({ "acceptors": acceptors, "renewed": renewed, "epoch": epoch }).to_string();
        let post = |left: Duration| {
            let mut request = Request::new(Full::new(Bytes::from(body.clone())));
            *request.method_mut() = Method::POST;
            request.headers_mut().insert(CONTENT_TYPE, JSON);
            (format!("{PATH}?timeout_ms={}", left.as_millis().max(1)), request)
        };
        let patience = Duration::from_millis(args.timeout_ms);
        reply = ask(client, &proposers, patience, Effect::Write, post).await?;
    }
    match args.output {
        Format::Json => output::raw(Ok(reply)),
        Format::Text => output::line(&read(&reply)?.text()),
    }
}

fn read(reply: &Reply) -> Result<Seen, Failure> {
    serde_json::from_slice(&reply.body).map_err(|error| {
        Failure::new(Exit::Error, format!("the answer is not understood: {error}"))
    })
}

impl Seen {
    fn text(&self) -> String {
        let Self { epoch, acceptors, learners, unused_acceptors, leader: _, file } = self;
        let unused = unused_acceptors.as_ref().filter(|it| !it.is_empty());
        let unused = unused.map_or_else(String::new, |unused| {
            format!("\nacceptors that do not vote, and that you can delete: {}", unused.join(", "))
        });
        let edit = file.as_ref().map_or_else(String::new, Edit::text);
        format!(
            "acceptors that vote: {}\nlearners that count: {}{unused}{edit}\nepoch {epoch}",
            acceptors.join(", "),
            learners.join(", ")
        )
    }
}

impl Edit {
    fn text(&self) -> String {
        let part = |title: &str, names: &[String]| match names {
            [] => String::new(),
            names => format!("\n{title}: {}", names.join(", ")),
        };
        part("added in the configuration, not yet members", &self.adds)
            + &part("removed in the configuration, still members", &self.removes)
            + &part("the change waits for", &self.waits_for)
    }
}

impl MembersOrder {
    /// The acceptors that vote afterwards, if `present` vote now.
    fn applied_to(&self, present: &[String]) -> Result<Vec<String>, Failure> {
        // A node that no file lists is shown as `acceptor 11`, and can be called 11.
        let is = |given: &str, shown: &str| {
            shown.strip_suffix(given).is_some_and(|rest| rest.is_empty() || rest.ends_with(' '))
        };
        let among = |names: &[String], shown: &str| names.iter().any(|given| is(given, shown));
        let must_vote = |name: &String| {
            if present.iter().any(|shown| is(name, shown)) {
                return Ok(());
            }
            let message = format!("{name} does not vote; those that do are {}", present.join(", "));
            Err(Failure::new(Exit::Usage, message))
        };
        let mut next = present.to_vec();
        match self {
            Self::Replace { old, new } => {
                must_vote(old)?;
                if let Some(new) = new {
                    next.retain(|it| !is(old, it) && !is(new, it));
                    next.push(new.clone());
                }
            }
            Self::Add { names } => {
                next.retain(|it| !among(names, it));
                next.extend(names.iter().cloned());
            }
            Self::Remove { names } => {
                names.iter().try_for_each(must_vote)?;
                next.retain(|it| !among(names, it));
            }
        }
        Ok(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(list: &[&str]) -> Vec<String> {
        list.iter().map(|&name| name.to_owned()).collect()
    }

    fn applied(order: &MembersOrder) -> Result<Vec<String>, String> {
        order.applied_to(&names(&["a1", "a2", "a3"])).map_err(|failure| failure.message)
    }

    #[test]
    fn an_order_names_the_next_acceptors() {
        let replace = |old: &str, new: Option<&str>| {
            applied(&MembersOrder::Replace { old: old.to_owned(), new: new.map(str::to_owned) })
        };
        assert_eq!(replace("a1", Some("a4")), Ok(names(&["a2", "a3", "a4"])));
        // The same acceptor with a new directory.
        assert_eq!(replace("a1", None), Ok(names(&["a1", "a2", "a3"])));
        let wrong = "a9 does not vote; those that do are a1, a2, a3";
        assert_eq!(replace("a9", None).unwrap_err(), wrong);
        let joined = names(&["a1", "acceptor 11"]);
        let order = MembersOrder::Remove { names: names(&["11"]) };
        assert_eq!(order.applied_to(&joined).map_err(|it| it.message), Ok(names(&["a1"])));
        let order = MembersOrder::Remove { names: names(&["1"]) };
        assert!(order.applied_to(&joined).is_err(), "it is not the end of another id");
        let add = MembersOrder::Add { names: names(&["a4", "a5"]) };
        assert_eq!(applied(&add), Ok(names(&["a1", "a2", "a3", "a4", "a5"])));
        let remove = |list: &[&str]| applied(&MembersOrder::Remove { names: names(list) });
        assert_eq!(remove(&["a1", "a3"]), Ok(names(&["a2"])));
        assert_eq!(remove(&["a1", "a9"]).unwrap_err(), wrong);
    }
}
