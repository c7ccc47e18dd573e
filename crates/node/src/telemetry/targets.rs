//! Keeps the log targets under the names that earlier releases used.
//!
//! A log line's target is the path of its module, such as `paxosd_node::gossip`. Users know this
//! target as `paxosd::node::gossip`, both in `RUST_LOG` and in JSON logs.

use std::fmt;

use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

/// Returns the log filter `directives`, followed by a copy that uses the real crate names. Users
/// write targets such as `paxosd::node`, but the real target is `paxosd_node`.
pub(super) fn with_crate_name_targets(directives: &str) -> String {
    format!("{directives},{}", directives.replace("paxosd::", "paxosd_"))
}

/// Wraps a JSON log formatter, and rewrites each line's target to the name that users know, such as
/// `paxosd::node` for `paxosd_node`.
pub(super) struct LegacyTargetFormatter<F>(pub(super) F);

impl<S, N, F> FormatEvent<S, N> for LegacyTargetFormatter<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut line = String::new();
        self.0.format_event(context, Writer::new(&mut line), event)?;
        // In the JSON line, `target` comes right after the object with the fields. The pattern
        // cannot match inside a field's value, because its quotes would be escaped there.
        writer.write_str(&line.replacen(r#"},"target":"paxosd_"#, r#"},"target":"paxosd::"#, 1))
    }
}
