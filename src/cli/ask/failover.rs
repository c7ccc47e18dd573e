//! The nodes of a command that sends many requests. It stays with the node that answered last.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::{Method, Request};

use super::events::{Events, PROGRESS_MS};
use super::turns::hedged;
use super::{Effect, MARGIN, Received, Setbacks, ask_with, http_client, open, with_timeout};
use crate::cli::args::GatewayArgs;
use crate::cli::endpoint::{Call, Endpoint, Gateways, find_gateways};
use crate::cli::exit::{Exit, Failure};
use crate::config::Env;
use crate::http::{HttpClient, Reply};

/// The nodes to ask. The one that answered last comes first.
#[derive(Debug, Clone)]
pub(in crate::cli) struct Failover {
    client: HttpClient,
    /// At least one.
    endpoints: Vec<Endpoint>,
    /// How long to wait for an answer, at all nodes together.
    pub(in crate::cli) timeout: Duration,
}

impl Failover {
    /// The nodes that `args` or the environment name, and the path of their role in `calls`.
    pub(in crate::cli) async fn named(
        args: &GatewayArgs,
        calls: &[Call],
        env: &Env,
    ) -> Result<(Self, &'static str), Failure> {
        let Gateways { endpoints, path, config, .. } = find_gateways(args, calls, env).await?;
        let client = http_client(config.as_ref(), env)?;
        Ok((Self { client, endpoints, timeout: Duration::from_millis(args.timeout_ms) }, path))
    }

    /// Reads `path`.
    pub(in crate::cli) async fn get(&mut self, path: &str) -> Result<Reply, Failure> {
        self.call(Effect::None, Method::GET, path, Bytes::new()).await
    }

    /// Sends a request without headers.
    pub(in crate::cli) async fn call(
        &mut self,
        effect: Effect,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<Reply, Failure> {
        let mut request = Request::new(Full::new(body));
        *request.method_mut() = method;
        self.send(effect, path, &request).await
    }

    /// Sends `request` to `path`, as [`super::ask`] does. Adds `timeout_ms` to the path.
    pub(in crate::cli) async fn send(
        &mut self,
        effect: Effect,
        path: &str,
        request: &Request<Full<Bytes>>,
    ) -> Result<Reply, Failure> {
        let request = |left| (with_timeout(path, left), request.clone());
        let asked = ask_with(&self.client, &self.endpoints, self.timeout, effect, request);
        let (position, reply) = asked.await.map_err(Setbacks::sum_up)?;
        self.endpoints.rotate_left(position);
        Ok(reply)
    }

    /// Opens a stream of the changes of keys that `query` names.
    pub(in crate::cli) async fn watch(&mut self, query: &str) -> Result<Events, Failure> {
        let path = format!("/watch/keys?{query}&progress_ms={PROGRESS_MS}");
        let attempt = async |endpoint: &Endpoint, left| {
            let opened =
                open(&self.client, endpoint, &with_timeout(&path, left), left + MARGIN).await?;
            Ok(opened.map(|(is_frequent, answer)| (endpoint.clone(), is_frequent, answer)))
        };
        let turns: Vec<_> = self.endpoints.iter().enumerate().collect();
        let opened = hedged(&turns, self.timeout, Effect::None, attempt).await;
        let (position, (endpoint, is_frequent, answer)) = opened.map_err(Setbacks::sum_up)?;
        self.endpoints.rotate_left(position);
        match answer {
            Received::Events(body) => Ok(Events::new(body, is_frequent, &self.client, endpoint)),
            Received::Whole(_) => {
                Err(Failure::new(Exit::Error, "the answer is not a stream of events"))
            }
        }
    }

    /// From now on, asks the first node last.
    pub(in crate::cli) fn skip_first(&mut self) {
        self.endpoints.rotate_left(1);
    }
}
