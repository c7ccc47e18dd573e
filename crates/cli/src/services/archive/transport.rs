//! Sends the HTTP requests of the S3 library, and adds what that library lacks: a timeout for a
//! silent server, warnings about retries, and validation of listings.

use std::error::Error;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures_util::TryStreamExt as _;
use futures_util::future::BoxFuture;
use hyper::{Method, StatusCode};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};
use object_store::path::Path;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::output::print_to_stderr;

/// How long the server may be silent.
const SERVER_IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// If the server has never responded, retries stop after this time, because its address is probably
/// wrong.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);

/// The timeout of an upload grows by one second for this many bytes.
const SLOWEST_UPLOAD_BYTES_PER_SECOND: usize = 100_000;

/// The minimum time between two warnings about retried requests.
const RETRY_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The error for a response with the status 501.
pub(super) const NOT_IMPLEMENTED: &str = "the store does not implement this call";

/// Creates the `Transport` for the S3 library.
#[derive(Debug)]
pub(super) struct Connector;

/// The HTTP client that the S3 library uses. It adds timeouts, warnings and checks of responses.
#[derive(Debug)]
struct Transport {
    client: HttpClient,
    /// The time from which `FIRST_RESPONSE_TIMEOUT` counts.
    created_at: Instant,
    /// Whether the server has ever responded to a request.
    has_server_responded: AtomicBool,
    last_retry_warning_at: Mutex<Option<Instant>>,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Transport {
            client: ReqwestConnector::default().connect(options)?,
            created_at: Instant::now(),
            has_server_responded: AtomicBool::new(false),
            last_retry_warning_at: Mutex::default(),
        }))
    }
}

impl HttpService for Transport {
    fn call<'own, 'call>(
        &'own self,
        request: HttpRequest,
    ) -> BoxFuture<'call, Result<HttpResponse, HttpError>>
    where
        'own: 'call,
        Self: 'call,
    {
        Box::pin(async move {
            let is_listing = request.uri().query().is_some_and(|it| it.contains("list-type="));
            let is_get = request.method() == Method::GET;
            let response = self
                .send_and_read_response(request)
                .await
                .map_err(|error| self.classify_error(&error))?;
            let status = response.status();
            let (head, body) = response.into_parts();
            if status == StatusCode::NOT_IMPLEMENTED {
                return Err(permanent_error(NOT_IMPLEMENTED));
            } else if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
                self.warn_of_retry(&format!("it answers {status}"));
            }
            let has = |text| String::from_utf8_lossy(&body).contains(text);
            // Detect an error page that a proxy has sent with a success status. Such a page is XML
            // or HTML, whereas no object of an archive begins with `<`.
            let is_wrong = if is_listing {
                !has("</ListBucketResult>")
            } else {
                is_get && body.starts_with(b"<")
            };
            if status.is_success() && is_wrong {
                return Err(
                    self.retryable_error("it answers with something else than was asked for")
                );
            }
            if status == StatusCode::BAD_REQUEST && has("<Code>RequestTimeout<") {
                return Err(self.retryable_error("the request has timed out"));
            }
            let body = if is_listing && status.is_success() {
                sanitize_listing(&String::from_utf8_lossy(&body))?.into()
            } else {
                body
            };
            Ok(HttpResponse::from_parts(head, body.into()))
        })
    }
}

impl Transport {
    /// Sends `request` and reads the whole response. Fails if the server is silent for too long.
    async fn send_and_read_response(
        &self,
        request: HttpRequest,
    ) -> Result<hyper::Response<Vec<u8>>, HttpError> {
        let silent = |_| {
            HttpError::new(HttpErrorKind::Timeout, io::Error::other("the store does not answer"))
        };
        let upload_s = request.body().content_length() / SLOWEST_UPLOAD_BYTES_PER_SECOND;
        let limit = SERVER_IDLE_TIMEOUT + Duration::from_secs(upload_s.try_into().unwrap_or(0));
        let response = timeout(limit, self.client.execute(request)).await.map_err(silent)??;
        self.has_server_responded.store(true, Ordering::Relaxed);
        let (head, body) = response.into_parts();
        let mut pieces = body.bytes_stream();
        let mut bytes = Vec::new();
        while let Some(piece) =
            timeout(SERVER_IDLE_TIMEOUT, pieces.try_next()).await.map_err(silent)??
        {
            bytes.extend_from_slice(&piece);
        }
        Ok(hyper::Response::from_parts(head, bytes))
    }

    /// Classifies `error` as retryable or permanent for the library. All requests of an archive are
    /// safe to retry, so only a certificate error or a server that has never responded is
    /// permanent.
    fn classify_error(&self, error: &HttpError) -> HttpError {
        let first: &(dyn Error + 'static) = error;
        let cause = std::iter::successors(Some(first), |&it| it.source())
            .last()
            .unwrap_or(first)
            .to_string();
        let has_never_responded = !self.has_server_responded.load(Ordering::Relaxed)
            && self.created_at.elapsed() > FIRST_RESPONSE_TIMEOUT;
        if has_never_responded || cause.contains("certificate") {
            return permanent_error(&cause);
        }
        self.retryable_error(&cause)
    }

    /// Logs a warning, and returns an error that the library retries.
    fn retryable_error(&self, why: &str) -> HttpError {
        self.warn_of_retry(why);
        HttpError::new(HttpErrorKind::Request, io::Error::other(why))
    }

    /// Warns that a request is retried, at most once in each `RETRY_WARNING_INTERVAL`.
    fn warn_of_retry(&self, why: &str) {
        let mut warned_at = self.last_retry_warning_at.lock();
        if warned_at.is_none_or(|at| at.elapsed() >= RETRY_WARNING_INTERVAL) {
            *warned_at = Some(Instant::now());
            print_to_stderr(&format!(
                "warning: a request to S3 has failed, and is repeated: {why}"
            ));
        }
    }
}

/// Returns an error that the library does not retry.
fn permanent_error(why: &str) -> HttpError {
    HttpError::new(HttpErrorKind::Unknown, io::Error::other(why))
}

/// Returns the XML `listing` without the names that the library cannot parse. No archiver writes
/// such names.
fn sanitize_listing(listing: &str) -> Result<String, HttpError> {
    // The library would mistake a truncated page without a continuation token for the last page.
    if xml_element_text(listing, "IsTruncated") == Some("true")
        && xml_element_text(listing, "NextContinuationToken").is_none_or(str::is_empty)
    {
        return Err(permanent_error(
            "the store cuts its listings off; use one that has ListObjectsV2",
        ));
    }
    let without = |text: &str, element, field| -> String {
        let open = format!("<{element}>");
        let close = format!("</{element}>");
        let is_foreign = |name: &str| Path::parse(name).is_err() || name.contains("&#x");
        let kept = text.split_inclusive(&close).map(|part| match part.split_once(&open) {
            Some((before, inside)) if xml_element_text(inside, field).is_some_and(is_foreign) => {
                before
            }
            Some(_) | None => part,
        });
        kept.collect()
    };
    Ok(without(&without(listing, "Contents", "Key"), "CommonPrefixes", "Prefix"))
}

/// Returns the text of the first XML element with this `name`.
pub(super) fn xml_element_text<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0)
}
