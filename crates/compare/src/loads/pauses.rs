//! Notices when the machine stands still, as a virtual one does while its host copies it, and
//! repeats the measurement.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Result, bail};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// This program gets its turn sooner whatever the load is. If it does not, then the machine did not
/// run, and nothing on it was measured.
pub(super) const STILL: Duration = Duration::from_millis(500);

/// How often the load looks whether it gets its turns.
const LOOK: Duration = Duration::from_millis(10);

/// How often one measurement is tried on a machine that stands still meanwhile.
const TRIES_MAX: u32 = 5;

/// What to say where it stands still too often.
pub(crate) const UNSOUND: &str = "the machine stands still too often to measure anything on it; \
                                  try again on one that others do not use, or later";

/// Repeats `measure` while it returns `None`, because the machine stood still. It gets the number
/// of the try.
pub(crate) async fn until_sound<T>(
    mut measure: impl AsyncFnMut(u32) -> Result<Option<T>>,
) -> Result<T> {
    for number in 1..=TRIES_MAX {
        if let Some(measured) = measure(number).await? {
            return Ok(measured);
        }
    }
    bail!(UNSOUND)
}

/// Notes the longest time by which a timer was late: so long this process did not run.
pub(crate) struct Pauses {
    timer: Rc<Timer>,
    /// Dropping it ends the task of the timer.
    _task: JoinSet<()>,
}

struct Timer {
    due: Cell<Instant>,
    longest: Cell<Duration>,
}

impl Pauses {
    /// Begins to watch. To be called within a [`tokio::task::LocalSet`].
    pub(crate) fn watch() -> Self {
        let timer = Rc::new(Timer { due: Cell::new(Instant::now()), longest: Cell::default() });
        let mut task = JoinSet::new();
        task.spawn_local(Rc::clone(&timer).run());
        Self { timer, _task: task }
    }

    /// The longest pause so far.
    pub(super) fn longest(&self) -> Duration {
        self.timer.longest()
    }

    /// Whether the machine has stood still.
    pub(crate) fn has_stood_still(&self) -> bool {
        self.longest() >= STILL
    }
}

impl Timer {
    async fn run(self: Rc<Self>) {
        loop {
            self.longest.set(self.longest());
            self.due.set(Instant::now() + LOOK);
            sleep_until(self.due.get()).await;
        }
    }

    /// Includes the delay that lasts now: after a pause, the load may end before this task runs.
    fn longest(&self) -> Duration {
        self.longest.get().max(self.due.get().elapsed())
    }
}

/// Checks that a load notices a `pause` that begins when its warm-up ends.
#[cfg(test)]
pub(super) async fn check_pause(
    pause: Duration,
    load: impl Future<Output = Result<super::driver::LoadResult>>,
) {
    let from = Instant::now() + super::driver::WARM_UP;
    let standing_still = async {
        sleep_until(from).await;
        std::thread::sleep(pause);
    };
    let both = async { tokio::join!(biased; standing_still, load).1.unwrap() };
    let result = tokio::task::LocalSet::new().run_until(both).await;
    assert!(result.stood_still + LOOK >= pause, "{:?}", result.stood_still);
    assert_eq!(result.seen.granted, 0);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_measurement_is_repeated_until_it_is_sound_but_not_for_ever() {
        let sound_at = |last| until_sound(async move |it| Ok((it >= last).then_some(it)));
        assert_eq!(sound_at(1).await.unwrap(), 1);
        assert_eq!(sound_at(TRIES_MAX).await.unwrap(), TRIES_MAX);
        assert_eq!(sound_at(TRIES_MAX + 1).await.unwrap_err().to_string(), UNSOUND);
    }
}
