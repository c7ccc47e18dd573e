//! The parts that gRPC adds to HTTP/2: a status in headers or trailers, a timeout header, and
//! length-prefixed messages.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt as _;
use hyper::body::Body as HttpBody;
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use hyper::{Response, StatusCode};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use serde::Deserialize;
use tokio::time::timeout;

use super::body::{self, Body, BodyLimit, DISCARD_BYTES_MAX, discard, incomplete};
use super::problem::Problem;
use crate::budget::hold;

/// The media type of gRPC requests and responses.
pub const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");

/// The header in which a caller sends its timeout.
pub const TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

const STATUS_HEADER: HeaderName = HeaderName::from_static("grpc-status");
const MESSAGE_HEADER: HeaderName = HeaderName::from_static("grpc-message");

/// The characters that are percent-encoded in `grpc-message`.
const CHARS_ESCAPED_IN_MESSAGE: &AsciiSet = &CONTROLS.add(b'%');

/// The length of the prefix of a message: one byte of flags, and the message's length in four
/// bytes.
const MESSAGE_PREFIX_BYTES: usize = 5;

/// How long a message may wait for the memory budget. The timeout is long because clients start
/// thousands of calls at once, and expect them to queue. A client that cannot wait that long sets
/// its own timeout.
const MEMORY_WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns whether the `Content-Type` in `headers` is gRPC.
#[must_use]
pub fn is_declared(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
}

/// Returns the trailers of a call that succeeded.
#[must_use]
pub fn success() -> HeaderMap {
    let mut trailers = HeaderMap::new();
    trailers.insert(STATUS_HEADER, const { HeaderValue::from_static("0") });
    trailers
}

/// Returns the trailers of a call that failed with this gRPC status code and message.
#[must_use]
pub fn failure(code: u16, text: &str) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    trailers.insert(STATUS_HEADER, code.into());
    if let Ok(text) =
        HeaderValue::try_from(utf8_percent_encode(text, CHARS_ESCAPED_IN_MESSAGE).to_string())
    {
        trailers.insert(MESSAGE_HEADER, text);
    }
    trailers
}

/// Returns an error response without a body, which has the gRPC status in its headers.
#[must_use]
pub fn refusal(code: u16, text: &str) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.headers_mut() = failure(code, text);
    response.headers_mut().insert(CONTENT_TYPE, GRPC);
    response
}

/// Converts an HTTP error response into a gRPC status with the same explanation, and leaves a
/// successful response unchanged. For a plain HTTP error, gRPC clients would show only the status
/// code, or an error about the media type.
pub(super) fn convert_http_error(mut response: Response<Body>) -> Response<Body> {
    #[derive(Deserialize)]
    struct ProblemExplanation {
        detail: String,
        hint: Option<String>,
    }

    let status = response.status();
    if status.is_success() {
        return response;
    }
    let problem = body::take_complete_bytes(response.body_mut());
    let text = match problem.and_then(|json| serde_json::from_slice(&json).ok()) {
        Some(ProblemExplanation { detail, hint: Some(hint) }) => format!("{detail}; {hint}"),
        Some(ProblemExplanation { detail, hint: None }) => detail,
        None => status.to_string(),
    };
    refusal(grpc_code_for(status), &text)
}

/// Maps an HTTP error status to a gRPC status code.
fn grpc_code_for(status: StatusCode) -> u16 {
    match status.as_u16() {
        404 | 405 | 415 | 426 | 501 => 12, // unimplemented
        401 => 16,                         // unauthenticated
        403 => 7,                          // permission denied
        413 | 429 => 8,                    // resource exhausted
        408 | 421 | 500.. => 14,           // unavailable: clients try another node
        _ => 3,                            // invalid argument
    }
}

/// Parses the value of the [`TIMEOUT`] header: up to eight digits and a unit. Returns `None` if the
/// value is malformed.
#[must_use]
pub fn parse_timeout(value: &HeaderValue) -> Option<Duration> {
    let (unit, digits) = value.as_bytes().split_last()?;
    if !(1..=8).contains(&digits.len()) || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let count = digits.iter().fold(0, |count, digit| count * 10 + u64::from(digit - b'0'));
    Some(match unit {
        b'H' => Duration::from_secs(count * 3600),
        b'M' => Duration::from_secs(count * 60),
        b'S' => Duration::from_secs(count),
        b'm' => Duration::from_millis(count),
        b'u' => Duration::from_micros(count),
        b'n' => Duration::from_nanos(count),
        _ => return None,
    })
}

/// Reads the single message of a unary request, and returns it with its prefix. Only as much memory
/// is reserved as the prefix announces. If the body ends early, the result is shorter than
/// announced.
///
/// # Errors
/// As [`body::read`].
pub async fn read<B>(body: &mut B, limit: &BodyLimit) -> Result<Bytes, Problem>
where
    B: HttpBody<Data = Bytes> + Unpin,
    B::Error: std::fmt::Display,
{
    let start = read_at_least(Bytes::new(), MESSAGE_PREFIX_BYTES, body, limit).await?;
    let Some(&[_, a, b, c, d]) = start.first_chunk() else { return Ok(start) };
    let announced = u32::from_be_bytes([a, b, c, d]);
    let length = usize::try_from(announced).unwrap_or(usize::MAX);
    let bytes_max = u64::try_from(limit.bytes_max).unwrap_or(u64::MAX);
    let problem = if length > limit.bytes_max {
        Problem::payload_too_large(limit.name, bytes_max, Some(announced.into()))
    } else if start.len() >= MESSAGE_PREFIX_BYTES + length {
        return Ok(start);
    } else {
        // The futures are boxed to keep this function's future small for short messages.
        match Box::pin(body::reserve_message(length, MEMORY_WAIT_TIMEOUT)).await {
            Ok(permit) => {
                let message =
                    read_at_least(start, MESSAGE_PREFIX_BYTES + length, body, limit).await?;
                return Ok(hold(message, permit));
            }
            Err(problem) => problem,
        }
    };
    // Read and discard the refused message. Otherwise the stream would be reset while the caller is
    // still sending, and `h2` counts such resets against the connection.
    if u64::from(announced) <= bytes_max.saturating_add(DISCARD_BYTES_MAX) {
        drop(Box::pin(timeout(limit.read_timeout, discard(body, announced.into()))).await);
    }
    Err(problem)
}

/// Appends data from `body` to `start` until there are at least `length` bytes, or the body ends.
/// If `start` is empty and the data arrives in one frame, it is not copied.
async fn read_at_least<B>(
    start: Bytes,
    length: usize,
    body: &mut B,
    limit: &BodyLimit,
) -> Result<Bytes, Problem>
where
    B: HttpBody<Data = Bytes> + Unpin,
    B::Error: std::fmt::Display,
{
    let read = async {
        let mut joined = BytesMut::new();
        if !start.is_empty() {
            joined.reserve(length);
            joined.extend_from_slice(&start);
        }
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| incomplete(&error))?;
            let Ok(data) = frame.into_data() else { continue };
            if joined.is_empty() && data.len() >= length {
                return Ok(data);
            }
            joined.extend_from_slice(&data);
            if joined.len() >= length {
                break;
            }
        }
        Ok(joined.freeze())
    };
    let read = timeout(limit.read_timeout, read).await;
    read.unwrap_or_else(|_| Err(Problem::request_timeout(limit.read_timeout)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: BodyLimit =
        BodyLimit { name: "limit", bytes_max: 7, read_timeout: Duration::from_secs(5) };

    #[test]
    fn a_timeout_has_up_to_eight_digits_and_a_unit() {
        let nanos = |text| parse_timeout(&HeaderValue::from_static(text)).map(|it| it.as_nanos());
        let read = ["0n", "7n", "7u", "7m", "7S", "1M", "99999999H"].map(|it| nanos(it).unwrap());
        let second = 1_000_000_000;
        assert_eq!(
            read,
            [0, 7, 7000, 7_000_000, 7 * second, 60 * second, 359_999_996_400 * second]
        );
        for malformed in ["", "S", "5", "5s", "-5S", "+5S", "1.5S", "123456789n"] {
            assert_eq!(nanos(malformed), None, "{malformed}");
        }
    }

    #[tokio::test]
    async fn a_message_is_read_wherever_its_body_is_cut() {
        let message = b"\0\0\0\0\x07message";
        for size in 1..=message.len() {
            assert_eq!(read_in_parts(message, size).await.unwrap(), message[..], "{size}");
        }
        assert_eq!(read_in_parts(&message[..3], 1).await.unwrap(), message[..3]);
        assert_eq!(read_in_parts(&message[..9], 1).await.unwrap(), message[..9]);
    }

    #[tokio::test]
    async fn a_message_that_announces_too_much_is_refused() {
        for message in [&b"\0\0\0\0\x08messages"[..], b"\0\xff\xff\xff\xff"] {
            let refused = read_in_parts(message, 100).await.unwrap_err();
            assert_eq!(refused.status(), StatusCode::PAYLOAD_TOO_LARGE);
        }
    }

    #[test]
    fn a_problem_becomes_a_status_with_its_detail_and_hint() {
        let response =
            convert_http_error(Problem::not_found("/é").hint("ask client1").into_response());
        assert_eq!(response.status(), StatusCode::OK);
        assert!(is_declared(response.headers()) && response.body().is_end_stream());
        assert_eq!(response.headers()[STATUS_HEADER], "12");
        assert_eq!(response.headers()[MESSAGE_HEADER], "there is nothing at /%C3%A9; ask client1");
    }

    async fn read_in_parts(bytes: &'static [u8], size: usize) -> Result<Bytes, Problem> {
        let (mut sender, _gone, mut body) = Body::channel(bytes.len());
        for part in bytes.chunks(size) {
            sender.send_data(Bytes::from_static(part)).await.unwrap();
        }
        drop(sender);
        read(&mut body, &LIMIT).await
    }
}
