//! Ballots by hand, for a person who learns the protocol at a development cluster.

mod ballots;
mod learn;

pub(super) use self::ballots::BallotService;
pub(super) use self::learn::learn;
use crate::config::Config;
use crate::http::Problem;

/// These calls can break agreement, so the configuration must allow them.
fn check_protocol_calls(config: &Config) -> Result<(), Problem> {
    if config.api.protocol_calls {
        return Ok(());
    }
    Err(Problem::forbidden("Protocol calls are switched off").hint(
        "set api.protocol_calls: true in the configuration, or use `paxosd dev`; a caller who \
             skips the value rule can break agreement",
    ))
}
