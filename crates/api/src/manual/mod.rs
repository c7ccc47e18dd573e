//! Lets a person send Paxos messages by hand, to study the protocol on a development cluster.

mod ballots;
mod learn;

use paxosd_config::Config;
use paxosd_http::Problem;

pub(super) use self::ballots::BallotService;
pub(super) use self::learn::learn;

/// Rejects the call unless `api.protocol_calls` is set. Hand-written messages depose the leader.
fn check_protocol_calls_enabled(config: &Config) -> Result<(), Problem> {
    if config.api.protocol_calls {
        return Ok(());
    }
    Err(Problem::forbidden("Protocol calls are switched off")
        .hint("set api.protocol_calls: true in the configuration, or use `paxosd dev`"))
}
