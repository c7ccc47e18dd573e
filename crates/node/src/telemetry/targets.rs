//! Keeps the released names of the log's targets.
//!
//! A line's target is the path of its module, such as `paxosd_node::gossip`. Users know it as
//! `paxosd::node::gossip`, in `RUST_LOG` and in a log in JSON.

use std::fmt;

use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

/// Repeats the `directives` of a filter with the names of the crates.
pub(super) fn with_crates(directives: &str) -> String {
    format!("{directives},{}", directives.replace("paxosd::", "paxosd_"))
}

/// A format for JSON, with the released names.
pub(super) struct ReleasedTargets<F>(pub(super) F);

impl<S, N, F> FormatEvent<S, N> for ReleasedTargets<F>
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
        // The target follows the fields. Inside of them, these quotes would be escaped.
        writer.write_str(&line.replacen(r#"},"target":"paxosd_"#, r#"},"target":"paxosd::"#, 1))
    }
}
