//! Serves etcd's watch call: many watches on one stream. It translates the caller's requests for a
//! [`WatchStream`], and its notices for the caller.
//!
//! One task does both. So it takes no requests while the caller does not read.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use paxosd_core::kv::{Scope, Watch};
use paxosd_core::types::Revision;
use paxosd_core::watch::client::{Notice, Reason};
use paxosd_core::watch::{Piece, WatchId};
use paxosd_etcd::Error;
use paxosd_etcd::events::WatchWriter;
use paxosd_etcd::messages::{WatchCreateRequest, WatchRequest, WatchResponse};
use paxosd_http::PollOnWake;
use paxosd_http::budget::hold;
use paxosd_node::client::{Batch, WatchStream};
use tokio::time::{Instant, sleep_until};

use super::Etcd;
use super::admin::NO_LEADER;
use super::chunks::Chunks;
use super::error::repeatable;
use super::format::{Answers, Format, Requests};
use super::lease::stopped;

/// After so long without an event, a watch that wants to know says how far it is.
const PROGRESS: Duration = Duration::from_secs(5);

/// The watch id for all watches of the stream, and for one that could not begin.
const NO_WATCH: i64 = -1;

/// With so many unanswered requests for watches, the stream takes no more.
const UNANSWERED_MAX: usize = 1024;

/// What etcd says about a watch of keys that the caller may not read.
const DENIED: &str = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";

/// A watch, as its caller knows it.
#[derive(Clone, Copy)]
struct Open {
    id: i64,
    may_split: bool,
}

/// A request for a watch that has no answer yet. Callers tell the answers apart by their order.
enum Unanswered {
    Creating,
    Refused(WatchResponse),
}

struct Stream {
    etcd: Etcd,
    watches: WatchStream,
    writer: WatchWriter,
    /// Present if the caller sees where chunks end.
    chunks: Option<Chunks>,
    /// The watches by their numbers, until their last answer is written.
    open: BTreeMap<u64, Open>,
    /// The number of each of them by its id. Absent once the caller has canceled it.
    numbers: BTreeMap<i64, Option<u64>>,
    next_id: i64,
    unanswered: VecDeque<Unanswered>,
    /// When to check why a watch is still not created.
    overdue_at: Instant,
    /// A request that must wait for an earlier answer.
    held: Option<WatchRequest>,
}

impl Etcd {
    /// Carries out what the caller asks for, until it goes or the node stops.
    pub(super) async fn watch(
        self,
        requests: Requests<WatchRequest>,
        mut answers: Answers,
        chunks: Option<Chunks>,
        needs_leader: bool,
    ) {
        let closing = self.service.shared.closing.clone();
        let served = async {
            let stream = Stream {
                watches: self.service.kv.open_watches(needs_leader)?,
                etcd: self,
                writer: WatchWriter::new(answers.format() == Format::Json),
                chunks,
                open: BTreeMap::new(),
                numbers: BTreeMap::new(),
                next_id: 0,
                unanswered: VecDeque::new(),
                overdue_at: Instant::now(),
                held: None,
            };
            stream.run(requests, &mut answers).await
        };
        let ended = tokio::select! {
            biased;
            () = PollOnWake::new(closing.cancelled()) => Err(stopped()),
            ended = served => ended,
        };
        answers.end(ended.map_err(repeatable)).await;
    }
}

impl Stream {
    /// Returns only with the reason why the stream cannot go on. Its watches continue when the
    /// caller sends no more requests.
    async fn run(
        mut self,
        requests: Requests<WatchRequest>,
        answers: &mut Answers,
    ) -> Result<(), Error> {
        // Requests are rare, and each look at them locks the connection.
        let next_of = |mut requests: Requests<_>| {
            PollOnWake::new(async move { (requests.next().await, requests) })
        };
        let (mut next, mut may_ask) = (next_of(requests), true);
        loop {
            let is_free = self.held.is_none() && self.unanswered.len() < UNANSWERED_MAX;
            let mut receipt = None;
            tokio::select! {
                Batch { notices, receipt: read } = self.watches.next() => {
                    self.writer.reserve(read.bytes());
                    receipt = Some(read);
                    self.on_notices(notices)?;
                }
                (request, requests) = &mut next, if may_ask && is_free => {
                    next = next_of(requests);
                    match request? {
                        Some(request) => self.on_request(request).await?,
                        None => may_ask = false,
                    }
                }
                () = sleep_until(self.overdue_at), if !self.unanswered.is_empty() => {
                    // Its caller can try another node.
                    if self.etcd.service.shared.is_cut_off() {
                        return Err(Error::timed_out());
                    }
                    self.overdue_at = Instant::now() + self.etcd.timeout();
                }
            }
            if let Some(held) = self.held.take() {
                self.on_request(held).await?;
            }
            self.write_refusals();
            let bytes = self.writer.take();
            match &mut self.chunks {
                _ if bytes.is_empty() => {}
                Some(chunks) => chunks.send(hold(bytes, receipt), answers).await,
                None => answers.send_encoded(hold(bytes, receipt)).await,
            }
        }
    }

    async fn on_request(&mut self, request: WatchRequest) -> Result<(), Error> {
        if self.must_wait(&request) {
            self.held = Some(request);
            return Ok(());
        }
        if let Some(create) = request.create_request {
            return self.create(&create).await;
        }
        if let Some(cancel) = request.cancel_request
            && let Some(number) = self.numbers.get_mut(&cancel.watch_id).and_then(Option::take)
        {
            self.watches.cancel(number);
        }
        if request.progress_request.is_some() {
            self.watches.ask_progress();
        }
        Ok(())
    }

    /// Answers come in the order of the requests, and an id is free only after its last answer.
    fn must_wait(&self, request: &WatchRequest) -> bool {
        match &request.create_request {
            Some(create) => {
                create.watch_id != 0 && self.numbers.get(&create.watch_id) == Some(&None)
            }
            None => request.cancel_request.is_some() && !self.unanswered.is_empty(),
        }
    }

    async fn create(&mut self, request: &WatchCreateRequest) -> Result<(), Error> {
        if self.unanswered.is_empty() {
            self.overdue_at = Instant::now() + self.etcd.timeout();
        }
        self.etcd.service.shared.access.use_login_of(&self.etcd.caller);
        let allowed = match paxosd_etcd::watch(request) {
            Ok(watch) => match self.etcd.check_scope(&watch.keys, Scope::check_read).await {
                Err(error) if error.code != paxosd_etcd::Code::PermissionDenied => {
                    return Err(error);
                }
                checked => {
                    self.etcd.audited(checked).map(|()| watch).map_err(|_| DENIED.to_owned())
                }
            },
            Err(why) => Err(why.to_owned()),
        };
        let unanswered = match allowed.and_then(|watch| self.begin(&watch, request)) {
            Ok(()) => Unanswered::Creating,
            Err(cancel_reason) => {
                let (created, canceled) = (true, true);
                let now = self.etcd.revision().await?;
                let head = self.head(NO_WATCH, now);
                Unanswered::Refused(WatchResponse { created, canceled, cancel_reason, ..head })
            }
        };
        self.unanswered.push_back(unanswered);
        Ok(())
    }

    /// Asks for a watch, or returns why it is refused.
    fn begin(&mut self, watch: &Watch, request: &WatchCreateRequest) -> Result<(), String> {
        if request.watch_id != 0 && self.numbers.contains_key(&request.watch_id) {
            return Err("mvcc: duplicate watch ID provided on the WatchStream".to_owned());
        }
        let from = u64::try_from(request.start_revision).ok().filter(|from| *from > 0);
        let quiet = request.progress_notify.then_some(PROGRESS);
        let number = self.watches.create(watch, from.map(Revision::new), quiet);
        let number = number.map_err(|error| error.to_string())?;
        let id = if request.watch_id == 0 { self.free_id() } else { request.watch_id };
        self.numbers.insert(id, Some(number));
        self.open.insert(number, Open { id, may_split: request.fragment });
        Ok(())
    }

    /// The next id that the caller does not use.
    fn free_id(&mut self) -> i64 {
        while self.numbers.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    fn on_notices(&mut self, notices: Vec<Notice>) -> Result<(), Error> {
        let mut notices = notices.into_iter().peekable();
        while let Some(mut notice) = notices.next() {
            // Revisions of one watch that follow each other share a message.
            if let Notice::Events(id, events) = &mut notice {
                let follows = |next: &Notice| matches!(next, Notice::Events(its, _) if its == id);
                while let Some(Notice::Events(_, more)) = notices.next_if(follows) {
                    events.extend(more);
                }
            }
            self.on_notice(notice)?;
            self.write_refusals();
        }
        Ok(())
    }

    fn on_notice(&mut self, notice: Notice) -> Result<(), Error> {
        let answer = match notice {
            Notice::Created(id, now) => {
                self.unanswered.pop_front();
                WatchResponse { created: true, ..self.head(self.open(id).id, now) }
            }
            Notice::Events(id, events) => {
                let Open { id, may_split } = self.open(id);
                // Clients continue after this revision, so it must not be ahead of the events.
                let through = events.last().map(|it| it.entry.modified()).unwrap_or_default();
                self.writer.events(self.head(id, through), &events, may_split);
                return Ok(());
            }
            Notice::Piece(id, Piece::Begin { revision, encoded_len }) => {
                let Open { id, may_split } = self.open(id);
                if let Some(chunks) = &mut self.chunks {
                    chunks.expect(encoded_len);
                }
                return self.writer.begin(self.head(id, revision), encoded_len, may_split);
            }
            Notice::Piece(_, piece) => {
                self.writer.piece(piece);
                return Ok(());
            }
            Notice::Quiet(id, through) => self.head(self.open(id).id, through),
            Notice::Progress(through) => self.head(NO_WATCH, through),
            Notice::Canceled(id, now) => self.close(id, now),
            Notice::Compacted { id, revision, oldest } => {
                let compact_revision = i64::try_from(oldest.get()).unwrap_or(i64::MAX);
                WatchResponse { compact_revision, ..self.close(id, revision) }
            }
            Notice::Ended(reason) => return Err(error_of(reason)),
        };
        self.writer.message(&answer);
        Ok(())
    }

    /// Writes the refusals whose turn it is.
    fn write_refusals(&mut self) {
        while !self.writer.is_inside_revision()
            && let Some(Unanswered::Refused(answer)) = self.unanswered.front()
        {
            self.writer.message(answer);
            self.unanswered.pop_front();
        }
    }

    fn open(&self, watch: WatchId) -> Open {
        *self.open.get(&watch.number).expect("no notice comes after the last one of a watch")
    }

    /// Forgets a watch, and returns its last answer.
    fn close(&mut self, watch: WatchId, now: Revision) -> WatchResponse {
        let id = self.open(watch).id;
        self.open.remove(&watch.number);
        self.numbers.remove(&id);
        WatchResponse { canceled: true, ..self.head(id, now) }
    }

    fn head(&self, watch_id: i64, revision: Revision) -> WatchResponse {
        WatchResponse { header: self.etcd.header(revision), watch_id, ..WatchResponse::default() }
    }
}

/// Clients open a new stream after each of these, but Go's closes its watches without a leader.
fn error_of(reason: Reason) -> Error {
    Error::unavailable(match reason {
        Reason::NoLeader => NO_LEADER,
        Reason::Interrupted => "a learner failed in the middle of a revision; watch again",
        Reason::Stalled => "the stream was not read in the middle of a revision; watch again",
    })
}
