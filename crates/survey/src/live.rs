//! Shares one survey per second, and one stream of events, among all callers of `/cluster`.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use hyper::{Response, StatusCode};
use parking_lot::Mutex;
use paxosd_http::body::{BodySender, json_bytes, with_ok};
use paxosd_http::{Body, HttpClient, sse};
use tokio::sync::{OnceCell, watch};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::cluster::Value;
use super::events::EventCollector;
use super::feed::EventFeed;
use super::{Cluster, Plan, Surveyor, Target, fetch_newest_values};

/// The shortest time between two surveys, each of which queries all nodes for their status.
const SURVEY_INTERVAL: Duration = Duration::from_secs(1);

/// How long events are still collected after the last reader has left, in case the reader is just
/// reloading the page.
const COLLECT_AFTER_LAST_READER_FOR: Duration = Duration::from_secs(5);

/// How many chunks of the stream may be queued for one reader.
const QUEUED_CHUNKS_PER_READER_MAX: usize = 4;

/// Supplies the list of nodes to query, each time that the cluster's status is collected.
pub trait Source: Send + Sync + 'static {
    /// Returns the nodes to query next, and the facts that they do not report themselves.
    fn plan(&self) -> impl Future<Output = Plan> + Send;
}

/// The kind of port at which a caller asks for the status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServingPort {
    /// A port that shows stored values.
    Api {
        /// The URL path at which the port accepts new list values, if it does.
        send: Option<&'static str>,
    },
    /// A monitor port, which shows neither stored values nor the names of keys and events. It may
    /// be open to callers that must not reach the API.
    Monitor,
}

/// One report on the cluster's status, with its JSON already serialized.
#[derive(Debug)]
pub(super) struct SurveySnapshot {
    /// The report on the cluster's status.
    pub(super) cluster: Cluster,
    /// The nodes that were queried for this report.
    pub(super) targets: Vec<Target>,
    /// The report's JSON, up to but excluding the value of its last field, `send`. That value is
    /// the URL path at which callers can append values. It depends on the port that serves the
    /// report, so each response adds it.
    json_without_send_field: String,
    /// The report's complete JSON for monitor ports. It is built on first use.
    json_without_values: OnceLock<String>,
    /// The same report with the texts of its values, once a caller at an API port has asked for it.
    /// `None` if no texts were missing, or if they could not be fetched.
    completed: OnceCell<Option<Arc<Self>>>,
}

/// The end of the report's JSON if its last field, `send`, is null. That is the case on a port at
/// which callers cannot append list values.
const NULL_SEND_SUFFIX: &str = "null}";

impl SurveySnapshot {
    fn new(cluster: Cluster, targets: Vec<Target>) -> Self {
        let json = with_ok(true, &cluster);
        let json = String::from_utf8(json).unwrap_or_default();
        let json = json.strip_suffix(NULL_SEND_SUFFIX).unwrap_or(&json).to_owned();
        Self {
            cluster,
            targets,
            json_without_send_field: json,
            json_without_values: OnceLock::new(),
            completed: OnceCell::new(),
        }
    }

    /// Returns the report's complete JSON, as `port` shows it.
    fn json_for(&self, port: ServingPort) -> String {
        let start = &self.json_without_send_field;
        let without_values = || {
            let values = self.cluster.values.iter().map(Value::without_text).collect();
            let json = with_ok(true, &Cluster { values, ..self.cluster.clone() });
            String::from_utf8(json).unwrap_or_default()
        };
        match port {
            ServingPort::Api { send: Some(path) } => format!("{start}\"{path}\"}}"),
            ServingPort::Api { send: None } => format!("{start}{NULL_SEND_SUFFIX}"),
            ServingPort::Monitor => self.json_without_values.get_or_init(without_values).clone(),
        }
    }
}

/// The last report on the cluster's status, and when its queries began.
type LastSurvey = Option<(Instant, Arc<SurveySnapshot>)>;

/// Serves `GET /cluster` and `GET /cluster/events`. All callers share at most one survey per
/// second, so the load on the nodes does not grow with the number of callers. Without callers, it
/// runs no surveys.
#[derive(Debug)]
pub struct Live<S> {
    /// Supplies the list of nodes to query.
    source: S,
    client: HttpClient,
    /// Queries the nodes, and caches the last report. The lock allows only one round of queries at
    /// a time.
    surveyor_and_last_survey: Arc<tokio::sync::Mutex<(Surveyor, LastSurvey)>>,
    /// The newest values that were fetched from the API port of a learner.
    fetched_values: Mutex<Vec<Value>>,
    /// The event stream that all readers at API ports share, if it is running.
    api_stream: Mutex<Weak<SharedEventStream>>,
    /// The same for the readers at monitor ports.
    monitor_stream: Mutex<Weak<SharedEventStream>>,
    /// Cancelled when the node stops accepting requests.
    closing: CancellationToken,
    /// Tracks the background tasks that this service spawns.
    tracker: TaskTracker,
}

/// A stream of events that all readers share.
#[derive(Debug)]
struct SharedEventStream {
    /// Whether the stream is for API ports, and so shows values and the names of changed keys.
    shows_values: bool,
    /// The newest protocol events, already formatted for the readers.
    feed: EventFeed,
    /// The newest report on the cluster's status, for the readers of the stream.
    newest_survey: watch::Sender<Option<Arc<SurveySnapshot>>>,
}

impl<S: Source> Live<S> {
    /// Creates a service that surveys the nodes of `source`. Its tasks are spawned on `tracker`,
    /// and stop when `closing` is cancelled.
    pub fn new(
        source: S,
        client: HttpClient,
        closing: CancellationToken,
        tracker: TaskTracker,
    ) -> Arc<Self> {
        let surveyor_and_last_survey =
            Arc::new(tokio::sync::Mutex::new((Surveyor::new(client.clone()), None)));
        Arc::new(Self {
            source,
            client,
            surveyor_and_last_survey,
            fetched_values: Mutex::default(),
            api_stream: Mutex::default(),
            monitor_stream: Mutex::default(),
            closing,
            tracker,
        })
    }

    /// Returns the response to `GET /cluster`. With `fresh`, the nodes are queried after this call
    /// began, so no older cached report is used.
    pub async fn cluster(self: &Arc<Self>, fresh: bool, port: ServingPort) -> Response<Body> {
        let Some(mut survey) = self.cached_or_new_survey(fresh.then(Instant::now)).await else {
            return shutting_down_response();
        };
        if port != ServingPort::Monitor {
            survey = self.with_texts(survey).await;
        }
        json_bytes(StatusCode::OK, survey.json_for(port).into())
    }

    /// Returns the streaming response to `GET /cluster/events`. The stream continues after the
    /// event with the id `last`.
    pub fn events(self: &Arc<Self>, last: Option<u64>, port: ServingPort) -> Response<Body> {
        let (to, gone, body) = Body::channel(QUEUED_CHUNKS_PER_READER_MAX);
        let stream = self.get_or_start_stream(port != ServingPort::Monitor);
        let closing = self.closing.clone();
        self.tracker.spawn(async move {
            let reading = stream.serve(to, last.unwrap_or(0), port);
            closing.run_until_cancelled(gone.run_until_cancelled(reading)).await;
        });
        sse::stream(body)
    }

    /// Returns the cached status report if it is less than a second old, or else queries the nodes
    /// again. If `since` is given, a report that began earlier is not accepted, and this waits
    /// until the next report is due. Returns `None` during shutdown.
    async fn cached_or_new_survey(
        self: &Arc<Self>,
        since: Option<Instant>,
    ) -> Option<Arc<SurveySnapshot>> {
        let mut surveys = loop {
            let surveys = Arc::clone(&self.surveyor_and_last_survey).lock_owned().await;
            let Some((begun, survey)) = &surveys.1 else { break surveys };
            let next = *begun + SURVEY_INTERVAL;
            if next <= Instant::now() {
                break surveys;
            }
            if since.is_none_or(|since| *begun >= since) {
                return Some(Arc::clone(survey));
            }
            drop(surveys);
            sleep_until(next).await;
        };
        let live = Arc::clone(self);
        // Query the nodes in a separate task. Otherwise a caller that disconnects would cancel the
        // queries for all other callers.
        let survey = self.tracker.spawn(async move {
            let begun = Instant::now();
            let plan = live.source.plan().await;
            let (surveyor, last) = &mut *surveys;
            let cluster = surveyor.look(&plan).await;
            let survey = Arc::new(SurveySnapshot::new(cluster, plan.nodes));
            *last = Some((begun, Arc::clone(&survey)));
            survey
        });
        self.closing.run_until_cancelled(survey).await?.ok()
    }

    /// Returns `survey` with the texts of the newest values. It has only their sizes if its
    /// learners were queried at their monitor ports. The texts are left out if the learner's API
    /// port does not respond.
    async fn with_texts(&self, survey: Arc<SurveySnapshot>) -> Arc<SurveySnapshot> {
        let fetch = async || {
            let values = self.values_with_texts(&survey).await?;
            let cluster = Cluster { values, ..survey.cluster.clone() };
            Some(Arc::new(SurveySnapshot::new(cluster, survey.targets.clone())))
        };
        let completed = survey.completed.get_or_init(fetch).await.clone();
        completed.unwrap_or(survey)
    }

    /// Fetches the values whose texts `survey` lacks, unless they are those of the last fetch.
    async fn values_with_texts(&self, survey: &SurveySnapshot) -> Option<Vec<Value>> {
        let learner = survey.cluster.learner_with_missing_texts()?;
        let known = self.fetched_values.lock().clone();
        if known.iter().map(Value::without_text).eq(survey.cluster.values.iter().cloned()) {
            return Some(known);
        }
        let target = survey.targets.iter().find(|target| target.id.get() == learner.id)?;
        let address = target.address_with_values();
        let values = fetch_newest_values(&self.client, &address, &target.prefix).await?;
        self.fetched_values.lock().clone_from(&values);
        Some(values)
    }

    const fn running_stream(&self, shows_values: bool) -> &Mutex<Weak<SharedEventStream>> {
        if shows_values { &self.api_stream } else { &self.monitor_stream }
    }

    /// Returns the running stream, or starts one.
    fn get_or_start_stream(self: &Arc<Self>, shows_values: bool) -> Arc<SharedEventStream> {
        let mut running = self.running_stream(shows_values).lock();
        if let Some(stream) = running.upgrade() {
            return stream;
        }
        let stream = Arc::new(SharedEventStream {
            shows_values,
            feed: EventFeed::new(),
            newest_survey: watch::Sender::new(None),
        });
        *running = Arc::downgrade(&stream);
        let live = Arc::clone(self);
        let task_stream = Arc::clone(&stream);
        self.tracker.spawn(async move {
            let collector = EventCollector::new(live.client.clone(), shows_values);
            tokio::select! {
                () = live.closing.cancelled() => {}
                () = live.publish_surveys_while_read(&task_stream) => {}
                () = collector.run(&task_stream.feed, task_stream.newest_survey.subscribe()) => {}
            }
        });
        stream
    }

    /// Publishes a new status report to `stream` every second. Returns when there has been no
    /// reader for `COLLECT_AFTER_LAST_READER_FOR`.
    async fn publish_surveys_while_read(self: &Arc<Self>, stream: &Arc<SharedEventStream>) {
        let mut last_read = Instant::now();
        loop {
            let begun = Instant::now();
            {
                // Hold the lock, so that no reader can join between the check and the shutdown.
                let mut running = self.running_stream(stream.shows_values).lock();
                // This task holds one reference to the stream, and each reader holds another. So a
                // count above 1 means that there are readers.
                if Arc::strong_count(stream) > 1 {
                    last_read = begun;
                } else if last_read.elapsed() >= COLLECT_AFTER_LAST_READER_FOR {
                    *running = Weak::new();
                    return;
                }
            }
            if last_read == begun {
                let Some(mut survey) = self.cached_or_new_survey(None).await else { return };
                if stream.shows_values {
                    survey = self.with_texts(survey).await;
                }
                stream.newest_survey.send_replace(Some(survey));
            }
            sleep_until(begun + SURVEY_INTERVAL).await;
        }
    }
}

impl SharedEventStream {
    /// Sends status reports and protocol events to one reader until its connection closes. `seen`
    /// is the id of the last event that the reader has. A slow reader misses events and reports.
    async fn serve(&self, mut to: BodySender, mut seen: u64, port: ServingPort) {
        let mut events = self.feed.subscribe();
        let mut surveys = self.newest_survey.subscribe();
        // Start by sending the status report and the events that already exist.
        events.mark_changed();
        surveys.mark_changed();
        loop {
            let pieces = tokio::select! {
                biased;
                Ok(()) = surveys.changed() => {
                    let survey = surveys.borrow_and_update().clone();
                    survey.map(|survey| survey_event(&survey, port)).into_iter().collect()
                }
                Ok(()) = events.changed() => {
                    let newest = *events.borrow_and_update();
                    let pieces = self.feed.events_after(seen);
                    seen = seen.max(newest);
                    pieces
                }
                else => return,
            };
            for piece in pieces {
                if to.send_data(piece).await.is_err() {
                    return;
                }
            }
        }
    }
}

/// Formats a report on the cluster's status as a server-sent event.
fn survey_event(survey: &SurveySnapshot, port: ServingPort) -> Bytes {
    format!("event: cluster\ndata: {}\n\n", survey.json_for(port)).into()
}

fn shutting_down_response() -> Response<Body> {
    paxosd_http::Problem::unavailable("The node is stopping", SURVEY_INTERVAL).into_response()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use http_body_util::BodyExt;
    use hyper::Request;
    use hyper::body::Incoming;
    use paxosd_http::{Address, ServerLimits, Service, bind, serve};

    use super::*;
    use crate::fixture::{client, plan};

    const LIMITS: ServerLimits = ServerLimits {
        connections_max: 100,
        header_read_timeout: Duration::from_secs(10),
        stall_timeout: Duration::from_secs(10),
        drain_timeout: Duration::from_secs(1),
    };

    /// A mock node that has one event, and counts how often it is surveyed.
    #[derive(Default)]
    struct Node(AtomicU64);

    impl Service for Node {
        async fn call(self: Arc<Self>, request: Request<Incoming>) -> Response<Body> {
            let query = request.uri().query().unwrap_or_default();
            let json = if query.contains("brief=true") {
                self.0.fetch_add(1, Ordering::SeqCst);
                r#"{"checks":[],"metrics":"","voting":true,"durable_slot":7}"#
            } else if query.contains("since=") {
                r#"{"events":[]}"#
            } else {
                r#"{"events":[{"seq":1,"at":"2026-12-18T16:47:51.592Z","kind":"accept","ballot":501,
                    "slot":7,"peer":null,"text":""}]}"#
            };
            json_bytes(StatusCode::OK, json.into())
        }
    }

    /// A cluster of one acceptor.
    #[derive(Debug)]
    struct SingleAcceptor(Address);

    impl Source for SingleAcceptor {
        async fn plan(&self) -> Plan {
            let mut plan = plan();
            plan.nodes.retain(|target| target.name == "acceptor1");
            plan.nodes.iter_mut().for_each(|target| target.ask_at = self.0.clone());
            plan
        }
    }

    async fn start() -> (Arc<Node>, Arc<Live<SingleAcceptor>>, CancellationToken) {
        let listener = bind(&Address::new("127.0.0.1", 0)).await.unwrap();
        let address = Address::from(listener.local_addr().unwrap());
        let (node, closing, tracker) =
            (Arc::<Node>::default(), CancellationToken::new(), TaskTracker::new());
        let served = serve(listener, || LIMITS, node.clone(), closing.clone(), tracker.clone());
        tracker.spawn(served);
        let live = Live::new(SingleAcceptor(address), client(), closing.clone(), tracker);
        (node, live, closing)
    }

    /// Reads the stream until it has all of `parts`.
    async fn read_until(mut body: Body, parts: &[&str]) {
        let mut text = String::new();
        while !parts.iter().all(|part| text.contains(part)) {
            let frame = body.frame().await.unwrap().unwrap();
            text.push_str(&String::from_utf8_lossy(&frame.into_data().unwrap()));
        }
    }

    #[tokio::test]
    async fn many_callers_share_a_survey() {
        let (node, live, closing) = start().await;
        let begun = Instant::now();
        let calls = (0..50).map(|_| {
            let live = live.clone();
            tokio::spawn(async move { live.cluster(false, ServingPort::Monitor).await.status() })
        });
        for call in calls.collect::<Vec<_>>() {
            assert_eq!(call.await.unwrap(), StatusCode::OK);
        }
        let surveys = node.0.load(Ordering::SeqCst);
        assert!((1..=1 + begun.elapsed().as_secs()).contains(&surveys), "{surveys}");
        // A fresh request must run a new survey.
        live.cluster(true, ServingPort::Monitor).await;
        assert!(node.0.load(Ordering::SeqCst) > surveys);
        closing.cancel();
    }

    #[tokio::test]
    async fn a_reader_gets_the_state_and_the_events_though_another_one_is_slow() {
        let (_node, live, closing) = start().await;
        let slow = live.events(None, ServingPort::Api { send: None });
        for _ in 0..2 {
            let body = live.events(None, ServingPort::Api { send: Some("send") }).into_body();
            let event = r#"data: {"node":"acceptor1","node_id":4,"role":"acceptor","seq":1,"#;
            read_until(
                body,
                &["event: cluster\ndata: {\"ok\":true,", "\"send\":\"send\"}\n", event],
            )
            .await;
        }
        drop(slow);
        closing.cancel();
    }
}
