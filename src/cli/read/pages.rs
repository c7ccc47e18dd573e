//! `paxosd read --all` and `--follow`: reads page after page, even if a node goes away meanwhile.
//!
//! The order of delivered values never changes. So each page can come from any node, and the next
//! one begins where it ended: no value is printed twice, and none is missing.

use std::time::Duration;

use http_body_util::Full;
use hyper::Request;
use serde::Deserialize;
use tokio::time::{Instant, sleep};

use super::{OPTIONS, Printer, VALUES_DEFAULT, ValuesPage, older_left_out};
use crate::cli::args::{Format, ReadArgs};
use crate::cli::ask::{ANSWER_BYTES_MAX, Effect, Setbacks, ask_with};
use crate::cli::endpoint::Endpoint;
use crate::cli::exit::{Exit, Failure};
use crate::cli::output;
use crate::http::{HttpClient, Reply};

/// The wanted size of a page in bytes. The number of values to ask for follows from it.
const PAGE_BYTES: u64 = 1 << 20;

/// The most bytes of a page with several values. If it is longer, fewer values are asked for.
const PAGE_BYTES_MAX: usize = 16 << 20;

/// How many values the first page has. If it is too long, it is asked for again with fewer.
const FIRST_PAGE: u64 = 128;

/// By which factor the number of values may change from page to page.
const STEP: u64 = 8;

/// How long `--all` waits when no node answers any more.
const AWAY_MAX: Duration = Duration::from_secs(30);

/// How long to wait before the nodes are asked again for a page that they did not give.
const PAUSE: Duration = Duration::from_millis(200);

/// How long to wait for a new value before asking again, whatever the timeout is. Shorter times
/// would load the nodes, and longer ones would wait for a node that has vanished.
const POLL_MIN: Duration = Duration::from_secs(1);
const POLL_MAX: Duration = Duration::from_secs(10);

/// Reads pages and prints them.
pub(super) struct Pages<'a> {
    endpoints: Vec<Endpoint>,
    call: &'static str,
    args: &'a ReadArgs,
    printer: Printer,
    /// For pages of several values.
    many: HttpClient,
    /// For pages with one value, which may have any length.
    one: HttpClient,
    /// How many values to ask for next.
    count: u64,
    /// The nodes accept no larger number.
    count_max: u64,
    /// The next index to print.
    next: u64,
    /// The highest index known to be delivered.
    newest: Option<u64>,
    /// When the nodes stopped answering.
    away: Option<Instant>,
}

impl<'a> Pages<'a> {
    pub(super) fn new(
        client: &HttpClient,
        endpoints: Vec<Endpoint>,
        call: &'static str,
        args: &'a ReadArgs,
        printer: Printer,
    ) -> Self {
        Self {
            endpoints,
            call,
            args,
            printer,
            many: client.reading(PAGE_BYTES_MAX),
            one: client.reading(ANSWER_BYTES_MAX),
            count: FIRST_PAGE,
            count_max: VALUES_DEFAULT,
            next: 1,
            newest: None,
            away: None,
        }
    }

    /// Prints what the command line asks for.
    pub(super) async fn print_wanted(mut self) -> Result<(), Failure> {
        let limit = self.args.limit;
        let from = self.args.from.or(self.args.all.then_some(1));
        let end = if let Some(from) = from {
            self.next = from;
            limit.map(|limit| from.saturating_add(limit))
        } else {
            let newest = self.first_newest().await?;
            self.newest = Some(newest);
            let older = newest.saturating_sub(limit.unwrap_or(VALUES_DEFAULT));
            self.next = older + 1;
            if let (None, Some(left_out)) = (limit, older_left_out(older)) {
                output::complain(&left_out);
            }
            None
        };
        self.print_until(end).await
    }

    /// Prints values from the next index on. It ends before `end`; without it, at the newest value,
    /// or with `--follow` never.
    async fn print_until(&mut self, mut end: Option<u64>) -> Result<(), Failure> {
        loop {
            // Values that are written while we read are not waited for: on a busy cluster this
            // would never end.
            let last = self.newest.filter(|_| !self.args.follow).map(|newest| newest + 1);
            let until = end.into_iter().chain(last).min();
            if until.is_some_and(|until| self.next >= until) {
                return Ok(());
            }
            let next = self.next;
            let Some(body) = self.page(until).await? else {
                // With `--all --limit`, the first values are wanted that there are.
                if self.newest.is_none() {
                    end = end.map(|end| end + self.next - next);
                }
                continue;
            };
            let page = ValuesPage::parse(&body)?;
            let Some(next) = page.next_index().filter(|_| page.first_index == Some(self.next))
            else {
                let message = format!("the answer does not begin at index {}", self.next);
                return Err(Failure::new(Exit::Error, message));
            };
            let known = page.delivered_index.unwrap_or(next.saturating_sub(1));
            self.newest.get_or_insert(known);
            let goes_on = match self.printer.format {
                Format::Text => {
                    output::bytes_if_read(page.lines(self.printer.numbered)?.as_bytes())?
                }
                Format::Json => output::data_if_read(&[body.trim_ascii_end(), b"\n"].concat())?,
            };
            if !goes_on || (next == self.next && !self.args.follow) {
                return Ok(());
            }
            self.adapt(next - self.next, body.len());
            self.next = next;
        }
    }

    /// Chooses the next number of values so that a page has about [`PAGE_BYTES`]. The last page had
    /// `count` values and `bytes` bytes.
    fn adapt(&mut self, count: u64, bytes: usize) {
        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX).max(1);
        let fitting = PAGE_BYTES.saturating_mul(count.max(1)) / bytes;
        self.count = fitting.min(self.count * STEP).clamp(1, self.count_max);
    }

    /// The body of the next page. Waits while no node answers, and with `--follow` until there is a
    /// new value. Returns `None` if the next values are deleted: it goes on after them.
    async fn page(&mut self, end: Option<u64>) -> Result<Option<bytes::Bytes>, Failure> {
        loop {
            let begun = Instant::now();
            let count = end.map_or(self.count, |end| self.count.min(end - self.next));
            let setbacks = match self.ask(count, &self.page_query()).await {
                Ok(reply) => {
                    self.is_back();
                    return Ok(Some(reply.body));
                }
                Err(setbacks) => setbacks,
            };
            let is_too_large = setbacks.is_too_large();
            let failure = setbacks.sum_up().offering(OPTIONS);
            if let Some(oldest) = oldest_index(&failure) {
                if self.args.from == Some(self.next) {
                    return Err(failure);
                }
                output::complain(&format!(
                    "there are no values from {} to {}",
                    self.next,
                    oldest - 1
                ));
                self.next = oldest;
                return Ok(None);
            }
            if count > 1 && (is_too_large || failure.exit == Exit::Refused) {
                self.count = (count / STEP).max(1);
                if !is_too_large {
                    // The cluster may be configured to return fewer values at once.
                    self.count_max = self.count;
                }
                continue;
            }
            self.wait_for_nodes(failure).await?;
            if begun.elapsed() < PAUSE {
                sleep(PAUSE).await;
            }
        }
    }

    fn page_query(&self) -> String {
        let next = self.next;
        if self.args.follow || self.newest.is_some() {
            // The value is delivered, or will be, so any learner may return it as soon as it has
            // it.
            return format!("from={next}&after={next}&consistency=stale&");
        }
        format!("from={next}&{}", self.consistency())
    }

    fn consistency(&self) -> &'static str {
        if self.args.stale { "consistency=stale&" } else { "" }
    }

    /// Returns when the page that failed with `failure` can be asked for again.
    async fn wait_for_nodes(&mut self, failure: Failure) -> Result<(), Failure> {
        if failure.exit != Exit::Unavailable {
            return Err(failure);
        }
        if !self.args.follow {
            // Nothing was printed yet, so the command can fail at once.
            if self.newest.is_none() {
                return Err(failure);
            }
            self.is_away(&failure);
            if self.away.is_some_and(|since| since.elapsed() > AWAY_MAX) {
                let hint = format!("go on with --from {}", self.next);
                return Err(failure.also_hint(&hint));
            }
            return Ok(());
        }
        // Usually there is just no new value.
        match self.newest_now().await {
            Ok(newest) if newest + 1 < self.next && !self.args.stale => {
                let message = format!(
                    "the newest value has index {newest}, but index {} was printed already",
                    self.next - 1
                );
                Err(Failure::new(Exit::Error, message)
                    .hint("was the data of the cluster deleted, or is this another cluster?"))
            }
            Ok(_) => {
                self.is_back();
                Ok(())
            }
            Err(failure) if failure.exit == Exit::Unavailable => {
                self.is_away(&failure);
                Ok(())
            }
            Err(failure) => Err(failure),
        }
    }

    /// Tells the user once that no node answers.
    fn is_away(&mut self, failure: &Failure) {
        if self.away.is_none() {
            self.away = Some(Instant::now());
            output::complain(&format!("{}\n  waiting for a node that answers", failure.message));
        }
    }

    fn is_back(&mut self) {
        if self.away.take().is_some() {
            output::complain("a node answers again");
        }
    }

    /// The newest index. With `--follow`, waits until a node answers.
    async fn first_newest(&mut self) -> Result<u64, Failure> {
        loop {
            match self.newest_now().await {
                Err(failure) if self.args.follow && failure.exit == Exit::Unavailable => {
                    self.is_away(&failure);
                    sleep(PAUSE).await;
                }
                newest => {
                    self.is_back();
                    return newest;
                }
            }
        }
    }

    async fn newest_now(&mut self) -> Result<u64, Failure> {
        let reply = self.ask(1, self.consistency()).await;
        let reply = reply.map_err(|setbacks| setbacks.sum_up().offering(OPTIONS))?;
        let page = ValuesPage::parse(&reply.body)?;
        let newest = page.delivered_index;
        newest.ok_or_else(|| Failure::new(Exit::Error, "the answer does not name the newest index"))
    }

    /// Asks the nodes in turn for `count` values. The one that answered last comes first.
    async fn ask(&mut self, count: u64, query: &str) -> Result<Reply, Setbacks> {
        let timeout = Duration::from_millis(self.args.gateways.timeout_ms);
        let timeout = if self.args.follow { timeout.clamp(POLL_MIN, POLL_MAX) } else { timeout };
        let client = if count == 1 { &self.one } else { &self.many };
        let request = |left: Duration| {
            let timeout_ms = left.as_millis().max(1);
            let path = format!("{}?{query}limit={count}&timeout_ms={timeout_ms}", self.call);
            (path, Request::new(Full::default()))
        };
        let asked = ask_with(client, &self.endpoints, timeout, Effect::None, request);
        let (position, reply) = asked.await?;
        self.endpoints.rotate_left(position);
        Ok(reply)
    }
}

/// The next index that is not deleted, if the answer was that the wanted one is.
fn oldest_index(failure: &Failure) -> Option<u64> {
    #[derive(Deserialize)]
    struct Gone {
        oldest_index: u64,
    }
    let gone: Gone = serde_json::from_slice(failure.body.as_ref()?).ok()?;
    Some(gone.oldest_index)
}
