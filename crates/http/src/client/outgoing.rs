//! The body of a request that the client sends, with support for `Expect: 100-continue`.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use hyper::header::{EXPECT, HeaderValue};
use hyper::{Request, StatusCode};
use tokio_util::sync::CancellationToken;

/// The value of `Expect` with which the client holds back a request's body until the server agrees
/// to read it.
pub const CONTINUE: HeaderValue = HeaderValue::from_static("100-continue");

/// How long a body waits for `100 Continue`. Afterwards it is sent anyway, because some proxies
/// never send that status.
const CONTINUE_TIMEOUT: Duration = Duration::from_secs(2);

/// The body of a request.
pub(super) struct OutgoingBody {
    bytes: Full<Bytes>,
    /// Completes when the body may be sent. `None` if the body need not wait.
    wait_for_continue: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl OutgoingBody {
    /// Wraps the body of `request`, and holds it back if the request has `Expect: 100-continue`.
    pub(super) fn wrap(mut request: Request<Full<Bytes>>) -> Request<Self> {
        if request.headers().get(EXPECT) != Some(&CONTINUE) {
            return request.map(|bytes| Self { bytes, wait_for_continue: None });
        }
        let agreed = CancellationToken::new();
        let waiting = agreed.clone().cancelled_owned();
        hyper::ext::on_informational(&mut request, move |response| {
            if response.status() == StatusCode::CONTINUE {
                agreed.cancel();
            }
        });
        let gate =
            Box::pin(async { tokio::time::timeout(CONTINUE_TIMEOUT, waiting).await.unwrap_or(()) });
        request.map(|bytes| Self { bytes, wait_for_continue: Some(gate) })
    }
}

impl HttpBody for OutgoingBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if let Some(gate) = &mut self.wait_for_continue {
            ready!(gate.as_mut().poll(cx));
            self.wait_for_continue = None;
        }
        Pin::new(&mut self.bytes).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.bytes.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.bytes.size_hint()
    }
}
