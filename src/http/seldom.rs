//! Saves work on each request: polls a timer or a stop signal only when it has news.
//!
//! `select!` polls all its futures whenever one of them wakes the task. A look at a timer or at a
//! shutdown signal takes a lock, and a connection would pay for several with each request.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

/// A future that is polled only after it has asked for it.
#[derive(Debug)]
pub struct Seldom<F> {
    future: Pin<Box<F>>,
    bell: Option<Arc<Bell>>,
}

#[derive(Debug)]
struct Bell {
    has_rung: AtomicBool,
    task: Waker,
}

impl<F: Future> Seldom<F> {
    /// Waits for `future`.
    pub fn new(future: F) -> Self {
        Self { future: Box::pin(future), bell: None }
    }
}

impl<F: Future> Future for Seldom<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let is_quiet = |bell: &Arc<Bell>| {
            !bell.has_rung.load(Ordering::Acquire) && bell.task.will_wake(cx.waker())
        };
        if self.bell.as_ref().is_some_and(is_quiet) {
            return Poll::Pending;
        }
        let this = self.get_mut();
        let bell = Arc::new(Bell { has_rung: AtomicBool::new(false), task: cx.waker().clone() });
        this.bell = Some(bell.clone());
        this.future.as_mut().poll(&mut Context::from_waker(&bell.into()))
    }
}

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        self.has_rung.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::sync::oneshot;
    use tokio::task::yield_now;

    use super::*;

    #[tokio::test]
    async fn it_is_polled_once_to_begin_and_once_when_it_is_woken() {
        let (ring, mut heard) = oneshot::channel();
        let task = tokio::spawn(async move {
            let mut polls = 0;
            let mut seldom = Seldom::new(poll_fn(move |cx| {
                polls += 1;
                Pin::new(&mut heard).poll(cx).map(|_| polls)
            }));
            for _ in 0..10 {
                tokio::select! {
                    biased;
                    _ = &mut seldom => panic!("nobody has rung"),
                    () = yield_now() => {}
                }
            }
            tokio::spawn(async { ring.send(()) });
            seldom.await
        });
        assert_eq!(task.await.unwrap(), 2);
    }
}
