//! Saves work on each request: polls a timer or a stop signal only after it has woken the task.
//!
//! `select!` polls all its futures whenever one of them wakes the task. Polling a timer or a
//! shutdown signal takes a lock, and a connection would pay for several with each request.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

/// Wraps a future so that it is polled once at the start, and afterwards only when that future
/// itself has woken the task.
///
/// Each time that something else wakes the task, the wrapper saves 160 instructions for one signal,
/// 350 for the signals of an HTTP/1.1 connection, and 800 to 950 for those of an inbound link or an
/// HTTP/2 connection (counted with callgrind). At two wake-ups for each request, that is 0.07 to
/// 0.2 of the roughly 25 microseconds of CPU time that a request takes. The wrapper allocates twice
/// at the start, so use it only in tasks that wake up many times.
#[derive(Debug)]
pub struct PollOnWake<F> {
    future: Pin<Box<F>>,
    /// The waker that the last poll gave to `future`. `None` before the first poll.
    flag: Option<Arc<WakeFlag>>,
}

/// The waker of the inner future. It records the wake-up and forwards it to the task.
#[derive(Debug)]
struct WakeFlag {
    /// Whether the inner future has woken the task since that future was last polled.
    is_woken: AtomicBool,
    /// The waker of the enclosing task, to which each wake-up is forwarded.
    task: Waker,
}

impl<F: Future> PollOnWake<F> {
    /// Wraps `future`.
    pub fn new(future: F) -> Self {
        Self { future: Box::pin(future), flag: None }
    }
}

impl<F: Future> Future for PollOnWake<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let can_skip_poll = |flag: &Arc<WakeFlag>| {
            !flag.is_woken.load(Ordering::Acquire) && flag.task.will_wake(cx.waker())
        };
        if self.flag.as_ref().is_some_and(can_skip_poll) {
            return Poll::Pending;
        }
        let this = self.get_mut();
        let flag =
            Arc::new(WakeFlag { is_woken: AtomicBool::new(false), task: cx.waker().clone() });
        this.flag = Some(flag.clone());
        this.future.as_mut().poll(&mut Context::from_waker(&flag.into()))
    }
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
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
    async fn the_future_is_polled_only_at_the_start_and_when_woken() {
        let (sender, mut receiver) = oneshot::channel();
        let task = tokio::spawn(async move {
            let mut polls = 0;
            let mut wrapped = PollOnWake::new(poll_fn(move |cx| {
                polls += 1;
                Pin::new(&mut receiver).poll(cx).map(|_| polls)
            }));
            for _ in 0..10 {
                tokio::select! {
                    biased;
                    _ = &mut wrapped => panic!("nothing was sent"),
                    () = yield_now() => {}
                }
            }
            tokio::spawn(async { sender.send(()) });
            wrapped.await
        });
        assert_eq!(task.await.unwrap(), 2);
    }
}
