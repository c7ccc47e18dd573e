//! Rate-limits the audit lines about refused calls: logs the first few of each caller, and only
//! counts the rest.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use tracing::{field, info};

use super::{AUDIT_LOG_TARGET, Origin};

/// The length of the period over which refused calls are counted. A period begins with its first
/// refusal.
const COUNTING_PERIOD: Duration = Duration::from_secs(10);

/// How many refusals of one caller at one address are logged in a period.
const LOGGED_REFUSALS_PER_CALLER_MAX: u64 = 5;

/// The maximum number of callers that are counted separately in a period.
const COUNTED_CALLERS_MAX: usize = 50;

/// Counts the refused calls of the current period, to rate-limit their audit lines.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    /// When the current counting period began, or `None` if there was no refusal since the last
    /// one.
    period_started_at: Option<Instant>,
    /// The number of refusals for each caller name and address.
    counts: BTreeMap<(String, Option<IpAddr>), u64>,
    /// The refusals of all callers beyond the first [`COUNTED_CALLERS_MAX`].
    other_callers_count: u64,
}

impl Refusals {
    /// Counts a refusal. Returns whether it gets a line of its own.
    pub(crate) fn count_and_should_log(&mut self, origin: &Origin) -> bool {
        self.period_started_at.get_or_insert_with(Instant::now);
        let caller = (origin.caller_name().to_owned(), origin.address);
        if self.counts.len() >= COUNTED_CALLERS_MAX && !self.counts.contains_key(&caller) {
            self.other_callers_count += 1;
            return false;
        }
        let count = self.counts.entry(caller).or_default();
        *count += 1;
        *count <= LOGGED_REFUSALS_PER_CALLER_MAX
    }

    /// Returns whether the current counting period has lasted `COUNTING_PERIOD`.
    pub(crate) fn is_period_over(&self) -> bool {
        self.period_started_at.is_some_and(|since| since.elapsed() >= COUNTING_PERIOD)
    }

    /// Logs how many refusals were not logged individually, and ends the period.
    pub(crate) fn log_summary_and_reset(&mut self) {
        let Self { counts, other_callers_count, .. } = std::mem::take(self);
        let unlogged = counts
            .into_iter()
            .map(|(who, all)| (who, all.saturating_sub(LOGGED_REFUSALS_PER_CALLER_MAX)));
        let others = (("(others)".to_owned(), None), other_callers_count);
        for ((caller, address), more) in unlogged.chain([others]).filter(|(_, more)| *more > 0) {
            let address = address.map(field::display);
            let action = "call";
            info!(
                target: AUDIT_LOG_TARGET,
                caller, address, action, outcome = "refused", more, "audit"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use hyper::Method;
    use paxosd_http::Caller;

    use super::*;

    #[test]
    fn a_flood_from_many_addresses_takes_few_lines_and_little_memory() {
        let mut refusals = Refusals::default();
        let logged = (0..=255).cycle().take(10_000).filter(|host| {
            let caller = Caller::Anybody;
            let address = Some([127, 0, 0, *host].into());
            refusals.count_and_should_log(&Origin {
                is_unchecked_name: false,
                object: None,
                caller,
                address,
                method: Method::GET,
                route: "/",
            })
        });
        assert_eq!((logged.count(), refusals.counts.len()), (250, COUNTED_CALLERS_MAX));
        assert_eq!(refusals.counts.values().sum::<u64>() + refusals.other_callers_count, 10_000);
    }
}
