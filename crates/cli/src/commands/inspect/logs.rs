//! `paxosd logs`: prints the newest events of the nodes, and with `--follow` new ones too.

use std::time::Duration;

use http_body_util::{BodyExt, Full};
use hyper::{Request, StatusCode};
use paxosd_client::internal::Problem;
use paxosd_config::Env;
use paxosd_core::types::Role;
use paxosd_http::{Body, ClientError, HttpClient, sse};
use serde::Deserialize;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::args::LogsArgs;
use crate::connect::client::{EVENT_STREAM_IDLE_TIMEOUT, describe_transport_error};
use crate::connect::nodes::reports::auth_failure;
use crate::connect::nodes::{Node, Nodes};
use crate::endpoint::Endpoint;
use crate::output;
use crate::output::exit::{Exit, Failure, IS_CLUSTER_RUNNING_HINT};

/// How long a node may take to begin its response.
const RESPONSE_START_TIMEOUT: Duration = Duration::from_secs(2);

/// How long to wait before reconnecting to a node that does not respond.
const RECONNECT_DELAY: Duration = Duration::from_millis(500);

/// The maximum lifetime of one stream. After it, a new stream continues from the last event.
const STREAM_LIFETIME_MAX: Duration = Duration::from_hours(24);

/// How many events may wait to be printed.
const UNPRINTED_UPDATES_MAX: usize = 256;

/// How many events are requested from each node without `--limit`.
const DEFAULT_EVENTS_PER_NODE: u32 = 10;

/// The rows of the screen that are reserved for the heading and for the shell's next prompt.
const HEADING_AND_PROMPT_ROWS: usize = 2;

/// A terminal with this many columns is wide enough for the date and the kind of an event.
const WIDE_TERMINAL_COLUMNS_MIN: usize = 120;

/// The heading of the first column.
const NODE_COLUMN_HEADING: &str = "NODE";

/// The widths that determine how an event is formatted as a line.
#[derive(Debug, Clone, Copy)]
struct Layout {
    /// The width of the column with the node names.
    name_width: usize,
    /// The columns of the terminal; `None` for a file or a pipe.
    terminal_columns: Option<usize>,
}

/// An event as `/view-logs` shows it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
struct Event {
    /// The event's sequence number on its node. A restarted node counts from 1 again.
    seq: u64,
    /// The time of the event.
    at: String,
    kind: String,
    /// The ballot that the event concerns, if any.
    ballot: Option<u64>,
    text: String,
}

/// One page of `/view-logs`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct LogsPage {
    events: Vec<Event>,
}

/// The events of one node, or the reason why it did not send them.
type PageResult = Result<Vec<Event>, Failure>;

/// A node whose events are shown.
#[derive(Clone)]
struct EventSource {
    http: HttpClient,
    /// The name of the node.
    name: String,
    /// The node's monitor port, which serves `/view-logs`.
    monitor: Endpoint,
    /// The API port of a learner that has its own ports. It is tried first, because the events at
    /// the monitor port name no keys.
    learner_api: Option<Endpoint>,
}

/// The position of the last event printed for a node, from which a new stream continues.
#[derive(Debug, Clone, PartialEq, Eq)]
struct EventCursor {
    /// The sequence number of the event on its node.
    seq: u64,
    /// The time of the event, which reveals a restart of the node. `None` if the position comes
    /// from `--since`.
    event_time: Option<String>,
}

/// A message from the task that follows one node to the task that prints.
enum StreamUpdate {
    Event(Event),
    /// The stream has failed, for this reason.
    Disconnected(String),
    /// The stream is open again after a failure.
    Reconnected,
}

/// Prints the newest events, and with `--follow` also new ones.
pub(crate) async fn logs(args: LogsArgs, env: &Env) -> Result<(), Failure> {
    let nodes = Nodes::find(&args.at.urls, args.config.as_deref(), env).await?;
    let source = |node: &Node| EventSource {
        http: nodes.client.clone(),
        name: node.name.clone(),
        monitor: node.monitor.clone(),
        learner_api: (node.role == Role::Learner && node.api.address != node.monitor.address)
            .then(|| node.api.clone()),
    };
    let sources: Vec<EventSource> =
        selected_nodes(&nodes, &args.names)?.into_iter().map(source).collect();
    let columns = output::terminal_width();
    let narrowest = if columns.is_some() { NODE_COLUMN_HEADING.len() } else { 0 };
    let names = sources.iter().map(|source| source.name.len()).fold(narrowest, usize::max);
    let layout = Layout { name_width: names, terminal_columns: columns };

    let pages = fetch_event_pages(&sources, &args).await;
    let is_refused =
        |page: &PageResult| page.as_ref().is_err_and(|failure| failure.exit == Exit::Refused);
    // `--follow` waits for nodes that are down, but not if a node has refused the credentials:
    // waiting would not help.
    if pages.iter().all(Result::is_err) && (!args.follow || pages.iter().any(is_refused)) {
        return Err(no_response_error(pages));
    }
    let mut events: Vec<(&EventSource, &Event)> = Vec::new();
    for (source, page) in sources.iter().zip(&pages) {
        match page {
            Ok(page) if args.limit != Some(0) => {
                events.extend(page.iter().map(|event| (source, event)));
            }
            Ok(_) => {}
            Err(failure) => output::print_to_stderr(&failure.message),
        }
    }
    // Merge by time. The clocks of the nodes may differ, so the order is only approximate.
    events.sort_by(|(_, one), (_, other)| one.at.cmp(&other.at));
    let mut lines: Vec<String> = events
        .into_iter()
        .map(|(source, event)| format_event_line(&source.name, layout, event))
        .collect();
    if args.limit.is_none() && args.since.is_none() {
        keep_newest_lines_that_fit(&mut lines, output::terminal_height());
    }
    let heading = heading(layout).filter(|_| args.follow || !lines.is_empty());
    for line in heading.into_iter().chain(lines) {
        if !output::print_bytes_unless_pipe_closed(line.as_bytes())? {
            return Ok(());
        }
    }
    if args.follow {
        return print_new_events(sources, &pages, args.since, layout).await;
    }
    Ok(())
}

/// Returns the error for the case that no node sent events. If a node has refused the credentials,
/// returns that refusal. Otherwise the error gives the reason why the first node failed.
fn no_response_error(pages: Vec<PageResult>) -> Failure {
    let count = pages.len();
    let failures = pages.into_iter().filter_map(Result::err);
    let why = match failures.min_by_key(|failure| failure.exit != Exit::Refused) {
        Some(refusal) if refusal.exit == Exit::Refused => return refusal,
        other => other.map_or_default(|failure| failure.message),
    };
    let message = match count {
        1 => why,
        count => format!("none of the {count} nodes answers\n  {why}"),
    };
    Failure::new(Exit::Unavailable, message).hint(IS_CLUSTER_RUNNING_HINT)
}

/// Keeps only the newest `lines`, as many as fit on a screen with this `height`.
fn keep_newest_lines_that_fit(lines: &mut Vec<String>, height: Option<usize>) {
    let Some(mut rows_left) =
        height.map(|height| height.saturating_sub(HEADING_AND_PROMPT_ROWS).max(1))
    else {
        return;
    };
    let fits = |line: &&String| {
        let rows = line.lines().count();
        let fits = rows <= rows_left;
        rows_left = rows_left.saturating_sub(rows);
        fits
    };
    let kept = lines.iter().rev().take_while(fits).count();
    lines.drain(..lines.len() - kept);
}

/// Returns the nodes that `names` select, or all nodes if `names` is empty.
fn selected_nodes<'n>(nodes: &'n Nodes, names: &[String]) -> Result<Vec<&'n Node>, Failure> {
    if names.is_empty() {
        return Ok(nodes.all.iter().collect());
    }
    Ok(names
        .iter()
        .map(|name| nodes.by_node_or_machine_name(name))
        .collect::<Result<Vec<_>, _>>()?
        .concat())
}

impl Layout {
    /// Whether the terminal is too narrow for the date and the kind of an event.
    fn is_narrow(self) -> bool {
        self.terminal_columns.is_some_and(|columns| columns < WIDE_TERMINAL_COLUMNS_MIN)
    }
}

/// Returns the row with the column names, or `None` if the output is not a terminal.
fn heading(layout: Layout) -> Option<String> {
    layout.terminal_columns?;
    let names = layout.name_width;
    let head = format!("{NODE_COLUMN_HEADING:names$}  EVENT  ");
    Some(if layout.is_narrow() {
        format!("{head}TIME (UTC)    WHAT HAPPENED\n")
    } else {
        format!("{head}{:24}  {:8}  WHAT HAPPENED\n", "TIME (UTC)", "KIND")
    })
}

/// Formats `event` as a line. A narrow terminal gets no date and no kind. If the line would wrap,
/// the 15-digit ballot is dropped from the text.
fn format_event_line(name: &str, layout: Layout, event: &Event) -> String {
    let Layout { name_width: names, terminal_columns: columns } = layout;
    let [at, kind, text] =
        [&event.at, &event.kind, &event.text].map(|field| output::printable(field));
    let mut head = format!("{name:names$}  {:>5}  ", event.seq);
    if layout.is_narrow() {
        let time = at.split_once('T').map_or(&*at, |(_, time)| time.trim_end_matches('Z'));
        head = format!("{head}{time}  ");
    } else {
        head = format!("{head}{at}  {kind:8}  ");
    }
    let Some(columns) = columns else { return format!("{head}{text}\n") };
    let indent = head.chars().count();
    let mut text = text.into_owned();
    if let Some(ballot) = event.ballot.filter(|_| indent + text.chars().count() > columns) {
        for words in [", with ballot", " with ballot", " at ballot"] {
            text = text.replace(&format!("{words} {ballot}"), "");
        }
    }
    format!("{}\n", output::wrap_with_hanging_indent(&format!("{head}{text}"), indent, columns))
}

/// Requests a page of events from all `sources` concurrently. The results have the order of
/// `sources`.
async fn fetch_event_pages(sources: &[EventSource], args: &LogsArgs) -> Vec<PageResult> {
    let limit = match (args.limit, args.since) {
        // Even `--limit 0` needs one event, as the position from which `--follow` continues.
        (Some(limit), _) => limit.max(1),
        (None, None) => DEFAULT_EVENTS_PER_NODE,
        (None, Some(_)) => u32::MAX,
    };
    let since = args.since.map_or_default(|since| format!("&since={since}"));
    let query = format!("limit={limit}{since}");
    let mut requests = JoinSet::new();
    for (position, source) in sources.iter().cloned().enumerate() {
        let query = query.clone();
        requests.spawn(async move { (position, source.fetch_event_page(&query).await) });
    }
    let mut pages = requests.join_all().await;
    pages.sort_by_key(|(position, _)| *position);
    pages.into_iter().map(|(_, page)| page).collect()
}

/// Prints new events of `sources` until standard output is closed.
async fn print_new_events(
    sources: Vec<EventSource>,
    pages: &[PageResult],
    since: Option<u64>,
    layout: Layout,
) -> Result<(), Failure> {
    let (updates, mut receiver) = mpsc::channel(UNPRINTED_UPDATES_MAX);
    let mut following = JoinSet::new();
    for (source, page) in sources.into_iter().zip(pages) {
        let newest = page.as_ref().ok().and_then(|page| page.last()).map(EventCursor::of);
        let named = since.map(|seq| EventCursor { seq, event_time: None });
        // Continue after the node's newest event. If the node did not respond, start at `--since`,
        // or else at its first event.
        let cursor = newest.or(named);
        let is_disconnected = page.is_err();
        let updates = updates.clone();
        following.spawn(async move {
            source.stream_events_with_reconnect(cursor, is_disconnected, &updates).await;
        });
    }
    drop(updates);
    while let Some((name, update)) = receiver.recv().await {
        match update {
            StreamUpdate::Event(event) => {
                if !output::print_bytes_unless_pipe_closed(
                    format_event_line(&name, layout, &event).as_bytes(),
                )? {
                    break;
                }
            }
            StreamUpdate::Disconnected(why) => {
                output::print_to_stderr(&format!("{why}; waiting for {name}"));
            }
            StreamUpdate::Reconnected => output::print_to_stderr(&format!("{name} is back")),
        }
    }
    following.shutdown().await;
    Ok(())
}

impl EventCursor {
    /// Returns the cursor from which a stream continues after `event`.
    fn of(event: &Event) -> Self {
        Self { seq: event.seq, event_time: Some(event.at.clone()) }
    }
}

impl EventSource {
    /// Runs `call` with the API port of a learner. Runs it with the monitor port if the node has
    /// another role, or if its API port cannot be reached.
    async fn call_best_port<'s, T: Send, F: Future<Output = Result<T, ClientError>> + Send>(
        &'s self,
        call: impl Fn(&'s Endpoint) -> F + Send,
    ) -> Result<T, ClientError> {
        if let Some(api) = &self.learner_api {
            match call(api).await {
                Err(error) if error.is_certainly_not_sent() => {}
                result => return result,
            }
        }
        call(&self.monitor).await
    }

    /// Requests one page of `/view-logs` with the parameters `query`.
    async fn fetch_event_page(&self, query: &str) -> PageResult {
        let failed = |why: String| Failure::new(Exit::Unavailable, why);
        let reply = self
            .call_best_port(|port| async move {
                let path = port.prefixed_path(&format!("/view-logs?{query}"));
                self.http.get(&port.address, &path, RESPONSE_START_TIMEOUT).await
            })
            .await;
        let reply =
            reply.map_err(|error| failed(describe_transport_error(Some(&self.name), &error)))?;
        if !reply.status.is_success() {
            let other = || failed(format!("{} answers {}", self.name, reply.status.as_u16()));
            let problem = Problem::read(reply.status, reply.body.clone());
            return Err(auth_failure(&self.name, &problem).unwrap_or_else(other));
        }
        let page: LogsPage = serde_json::from_slice(&reply.body)
            .map_err(|error| failed(format!("{} sent an invalid response: {error}", self.name)))?;
        Ok(page.events)
    }

    /// Sends the events after `cursor` to `updates`, and reconnects whenever the stream fails.
    /// Returns when the receiver is dropped.
    async fn stream_events_with_reconnect(
        &self,
        mut cursor: Option<EventCursor>,
        mut is_disconnected: bool,
        updates: &mpsc::Sender<(String, StreamUpdate)>,
    ) {
        loop {
            let why = match self.open_stream_checking_restart(&mut cursor).await {
                Ok(stream) => {
                    if is_disconnected
                        && !self.send_update(updates, StreamUpdate::Reconnected).await
                    {
                        return;
                    }
                    is_disconnected = false;
                    match self.forward_events(stream, &mut cursor, updates).await {
                        Some(why) => why,
                        None => return,
                    }
                }
                Err(why) => why,
            };
            if !is_disconnected && !self.send_update(updates, StreamUpdate::Disconnected(why)).await
            {
                return;
            }
            is_disconnected = true;
            sleep(RECONNECT_DELAY).await;
        }
    }

    /// Sends `update` to the printing task. Returns `false` if that task has stopped.
    async fn send_update(
        &self,
        updates: &mpsc::Sender<(String, StreamUpdate)>,
        update: StreamUpdate,
    ) -> bool {
        updates.send((self.name.clone(), update)).await.is_ok()
    }

    /// Opens a stream of the events after `cursor`. A restarted node numbers its events from 1
    /// again, so in that case `cursor` is cleared and all events are streamed.
    async fn open_stream_checking_restart(
        &self,
        cursor: &mut Option<EventCursor>,
    ) -> Result<Body, String> {
        let stream = self.request_event_stream(cursor.as_ref()).await?;
        // Check for a restart only after opening the stream. In the reverse order, a restart
        // between the two requests would go unnoticed.
        if let Some(EventCursor { seq, event_time: Some(at) }) = cursor {
            let page =
                self.fetch_event_page(&format!("since={}&limit=1", seq.saturating_sub(1))).await;
            let page = page.map_err(|failure| failure.message)?;
            if has_restarted(*seq, at, page.first()) {
                *cursor = None;
                return self.request_event_stream(None).await;
            }
        }
        Ok(stream)
    }

    async fn request_event_stream(&self, cursor: Option<&EventCursor>) -> Result<Body, String> {
        let since = cursor.map_or(0, |cursor| cursor.seq);
        let response = self.call_best_port(|port| async move {
            let path = port.prefixed_path(&format!("/view-logs?follow=true&since={since}"));
            let request = Request::new(Full::default());
            self.http.proxy(&port.address, &path, request, STREAM_LIFETIME_MAX).await
        });
        let response = timeout(RESPONSE_START_TIMEOUT, response).await;
        let response = response.map_err(|_| format!("{} does not answer", self.name))?;
        let response =
            response.map_err(|error| describe_transport_error(Some(&self.name), &error))?;
        if response.status() != StatusCode::OK {
            return Err(format!("{} answers {}", self.name, response.status().as_u16()));
        }
        Ok(response.into_body())
    }

    /// Sends the events of `stream` to `updates`. Returns why the stream ended, or `None` if the
    /// receiver was dropped.
    async fn forward_events(
        &self,
        mut stream: Body,
        cursor: &mut Option<EventCursor>,
        updates: &mpsc::Sender<(String, StreamUpdate)>,
    ) -> Option<String> {
        let name = &self.name;
        let mut reader = sse::Reader::default();
        loop {
            let bytes = match timeout(EVENT_STREAM_IDLE_TIMEOUT, stream.frame()).await {
                Ok(Some(Ok(frame))) => frame.into_data().unwrap_or_default(),
                Ok(Some(Err(error))) => return Some(format!("{name} broke off: {error}")),
                Ok(None) => return Some(format!("{name} stopped")),
                Err(_) => return Some(format!("{name} does not answer any more")),
            };
            let payloads = match reader.read(&bytes) {
                Ok(payloads) => payloads,
                Err(error) => return Some(format!("{name}: {error}")),
            };
            for data in payloads {
                let event: Event = match serde_json::from_str(&data) {
                    Ok(event) => event,
                    Err(error) => {
                        return Some(format!(
                            "{name} sent an event that is not understood: {error}"
                        ));
                    }
                };
                *cursor = Some(EventCursor::of(&event));
                if !self.send_update(updates, StreamUpdate::Event(event)).await {
                    return None;
                }
            }
        }
    }
}

/// Returns whether a node has restarted since it reported event number `seq` with the time `at`.
/// `found` is the node's first event whose number is now `seq` or higher.
fn has_restarted(seq: u64, at: &str, found: Option<&Event>) -> bool {
    match found {
        // A node discards only its oldest events, so only a restart can remove `seq` and all later
        // ones.
        None => true,
        // An event with the same number but another time proves a restart. If event `seq` has been
        // discarded, a restart does not matter: continuing after `seq` yields all remaining events
        // anyway.
        Some(event) => event.seq == seq && event.at != at,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(seq: u64, at: &str) -> Event {
        let (kind, text) = ("chosen".to_owned(), "slot 7".to_owned());
        Event { seq, at: at.to_owned(), kind, ballot: None, text }
    }

    #[test]
    fn a_line_holds_the_node_the_number_the_time_the_kind_and_the_text() {
        let mut event = event(41, "2026-01-02T03:04:05.678Z");
        let in_columns = |columns, event: &Event| {
            format_event_line("client1", Layout { name_width: 9, terminal_columns: columns }, event)
        };
        let shown = |event: &Event| in_columns(None, event);
        assert_eq!(shown(&event), "client1       41  2026-01-02T03:04:05.678Z  chosen    slot 7\n");
        assert_eq!(in_columns(Some(120), &event), shown(&event));
        assert_eq!(in_columns(Some(80), &event), "client1       41  03:04:05.678  slot 7\n");
        assert_eq!(
            in_columns(Some(37), &event),
            "client1       41  03:04:05.678  slot\n                                7\n"
        );
        event.text = "\u{1b}[2J\nforged line".to_owned();
        assert!(shown(&event).ends_with("  \\u001b[2J\\u000aforged line\n"), "{}", shown(&event));
    }

    #[test]
    fn a_ballot_makes_no_line_of_80_columns_wrap() {
        let layout = |columns| Layout { name_width: 9, terminal_columns: columns };
        let mut event = event(100, "2026-01-02T03:04:05.678Z");
        event.ballot = Some(179_761_189_154_901);
        for (text, shown) in [
            (
                "accepts slot 7 at ballot 179761189154901",
                "accepts slot 7 at ballot 179761189154901",
            ),
            (
                "proposes 139 bytes in slot 7 at ballot 179761189154901",
                "proposes 139 bytes in slot 7",
            ),
            (
                "follows the leader proposer1 with ballot 179761189154901",
                "follows the leader proposer1",
            ),
            (
                "is the leader now, with ballot 179761189154901 from slot 7",
                "is the leader now from slot 7",
            ),
        ] {
            text.clone_into(&mut event.text);
            let head = "client1      100  03:04:05.678  ";
            assert_eq!(
                format_event_line("client1", layout(Some(80)), &event),
                format!("{head}{shown}\n")
            );
            assert!(format_event_line("client1", layout(None), &event).contains(text));
        }
    }

    #[test]
    fn a_heading_stands_above_its_columns_and_only_on_a_terminal() {
        for columns in [80, 120] {
            let layout = Layout { name_width: 9, terminal_columns: Some(columns) };
            let heading = heading(layout).unwrap();
            let line = format_event_line("client1", layout, &event(41, "2026-01-02T03:04:05.678Z"));
            assert_eq!(heading.find("WHAT"), line.find("slot 7"), "{heading}{line}");
            assert!(heading.starts_with("NODE       EVENT  TIME (UTC)"), "{heading}");
        }
        assert_eq!(heading(Layout { name_width: 9, terminal_columns: None }), None);
    }

    #[test]
    fn a_screen_gets_the_newest_events_that_fit_below_the_heading() {
        let kept = |height| {
            let mut lines = ["1\n", "2\n", "3\n3\n", "4\n"].map(str::to_owned).to_vec();
            keep_newest_lines_that_fit(&mut lines, height);
            lines.concat()
        };
        assert_eq!(kept(None), "1\n2\n3\n3\n4\n");
        assert_eq!(kept(Some(6)), "2\n3\n3\n4\n");
        assert_eq!(kept(Some(4)), "4\n");
        assert_eq!(kept(Some(1)), "4\n");
    }

    #[test]
    fn a_restart_is_detected_by_the_event_at_the_cursor() {
        let found = event(41, "noon");
        assert!(!has_restarted(41, "noon", Some(&found)));
        assert!(has_restarted(41, "morning", Some(&found)));
        assert!(has_restarted(41, "noon", None));
        assert!(!has_restarted(40, "noon", Some(&found)), "the ring went on beyond the mark");
    }
}
