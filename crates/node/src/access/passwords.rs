//! Hashes and checks passwords, one at a time, so that logins never take more than one core.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use bcrypt::{HashParts, Version};
use bytes::Bytes;
use paxosd_core::kv::users::TokenHash;
use paxosd_http::access::hash;
use tokio::sync::{Mutex, Semaphore};
use tokio::task::spawn_blocking;
use uuid::Uuid;

/// The maximum length of a password. bcrypt ignores any further bytes.
pub const PASSWORD_BYTES_MAX: usize = 72;

/// The bcrypt cost of new hashes. etcd uses the same default.
const BCRYPT_COST: u32 = 10;

/// The highest bcrypt cost that is accepted in a stored hash. A hash with a higher cost matches no
/// password, because checking it would delay all other logins for too long.
const BCRYPT_COST_MAX: u32 = 15;

/// The number of login queues. A login waits in the queue that its user name hashes to, and the
/// queues take turns. So a flood of logins under one name hardly delays other users.
const LOGIN_QUEUE_COUNT: usize = 16;

/// The maximum number of logins in one queue.
const LOGINS_PER_QUEUE_MAX: usize = 256;

/// The maximum number of correct logins that a queue caches. A full cache is cleared.
const CACHED_CORRECT_LOGINS_MAX: usize = 1024;

/// The maximum number of refused logins that the node caches. A full cache is cleared. Filling the
/// cache takes about an hour of bcrypt checks.
const CACHED_REFUSED_LOGINS_MAX: usize = 16_384;

/// After a wrong password, the next check is delayed by this multiple of the time that the check
/// took, but at most by [`WRONG_PASSWORD_PAUSE_MAX`]. This slows down guessing.
const WRONG_PASSWORD_PAUSE_FACTOR: u32 = 4;
const WRONG_PASSWORD_PAUSE_MAX: Duration = Duration::from_millis(300);

/// The error when too many logins are waiting, or the node is stopping.
#[derive(Debug, PartialEq, Eq)]
pub struct Busy;

/// Hashes and checks passwords, one at a time.
#[derive(Debug, Default)]
pub struct Passwords {
    /// Held while bcrypt runs. After a wrong password, the value is the time at which the next
    /// check may begin.
    bcrypt_lock: Arc<Mutex<Option<Instant>>>,
    /// The queues in which logins wait for a password check. The hash of the user name selects the
    /// queue.
    queues: [LoginQueue; LOGIN_QUEUE_COUNT],
    /// The digests of the logins that bcrypt has refused. A repeat of such a login is refused at
    /// once, while a new guess always waits in its queue.
    ///
    /// The user name is part of the digest. Otherwise all unknown users would share one digest, and
    /// a quick refusal would reveal that a name does not exist.
    refused_login_digests: Arc<parking_lot::Mutex<BTreeSet<TokenHash>>>,
}

/// One of several queues in which logins wait for their password check.
#[derive(Debug)]
struct LoginQueue {
    /// One permit for each login that may wait in this queue.
    permits: Semaphore,
    /// A cache of the digests of logins whose password was correct. A login must wait its turn in
    /// the queue before it may consult the cache, so the cache does not make guessing faster.
    correct_login_digests: Arc<Mutex<BTreeSet<TokenHash>>>,
}

impl Default for LoginQueue {
    fn default() -> Self {
        Self {
            permits: Semaphore::new(LOGINS_PER_QUEUE_MAX),
            correct_login_digests: Arc::default(),
        }
    }
}

impl Passwords {
    /// Returns the bcrypt hash of a new password.
    ///
    /// # Errors
    /// When the node stops.
    pub async fn hash(&self, password: String) -> Result<Bytes, Busy> {
        let bcrypt_lock = self.bcrypt_lock.clone().lock_owned().await;
        let hashed = spawn_blocking(move || {
            let _bcrypt_lock = bcrypt_lock;
            bcrypt_of(password.as_bytes())
        });
        hashed.await.map_err(|_| Busy)
    }

    /// Returns whether `password` matches the hash that is `stored` for the user `name`.
    ///
    /// If `stored` is not a valid hash, as for an unknown user, the check takes as long as for a
    /// wrong password, so its duration does not reveal which users exist.
    ///
    /// # Errors
    /// When too many logins wait, or the node stops.
    pub async fn is_correct(
        &self,
        name: &str,
        password: &str,
        stored: Bytes,
    ) -> Result<bool, Busy> {
        let name @ [number, ..] = hash(name.as_bytes());
        let password: Vec<u8> = password.bytes().take(PASSWORD_BYTES_MAX).collect();
        let digest = hash(&[&name, &hash(&stored), &*password].concat());
        let refused = self.refused_login_digests.clone();
        if refused.lock().contains(&digest) {
            return Ok(false);
        }
        let queue = self.queues.get(usize::from(number) % LOGIN_QUEUE_COUNT).ok_or(Busy)?;
        let _permit = queue.permits.try_acquire().map_err(|_| Busy)?;
        let mut correct = queue.correct_login_digests.clone().lock_owned().await;
        let bcrypt_lock = self.bcrypt_lock.clone();
        if correct.contains(&digest) || refused.lock().contains(&digest) {
            return Ok(correct.contains(&digest));
        }
        // The closure owns the lock of the login queue. So the next login must wait for this check
        // even if this caller disconnects.
        let checked = spawn_blocking(move || {
            let mut paused_until = bcrypt_lock.blocking_lock();
            if let Some(end) = *paused_until {
                thread::sleep(end.saturating_duration_since(Instant::now()));
            }
            let begun = Instant::now();
            let is_correct = matches_bcrypt_hash(&password, &stored).unwrap_or_else(|| {
                std::hint::black_box(bcrypt_of(&password));
                false
            });
            let pause =
                (begun.elapsed() * WRONG_PASSWORD_PAUSE_FACTOR).min(WRONG_PASSWORD_PAUSE_MAX);
            *paused_until = (!is_correct).then(|| Instant::now() + pause);
            if is_correct {
                cache_digest(&mut correct, digest, CACHED_CORRECT_LOGINS_MAX);
            } else {
                cache_digest(&mut refused.lock(), digest, CACHED_REFUSED_LOGINS_MAX);
            }
            is_correct
        });
        checked.await.map_err(|_| Busy)
    }
}

/// Returns whether `password` matches `stored`, or `None` if `stored` is no bcrypt hash or its cost
/// is too high.
fn matches_bcrypt_hash(password: &[u8], stored: &[u8]) -> Option<bool> {
    let stored = str::from_utf8(stored).ok()?;
    stored.parse::<HashParts>().ok().filter(|parts| parts.get_cost() <= BCRYPT_COST_MAX)?;
    bcrypt::verify(password, stored).ok()
}

fn cache_digest(digests: &mut BTreeSet<TokenHash>, digest: TokenHash, capacity: usize) {
    if digests.len() == capacity {
        digests.clear();
    }
    digests.insert(digest);
}

fn bcrypt_of(password: &[u8]) -> Bytes {
    let parts = bcrypt::hash_with_salt(password, BCRYPT_COST, Uuid::new_v4().into_bytes());
    parts.expect("the cost is valid").format_for_version(Version::TwoA).into()
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_remembered_password_counts_only_for_its_own_hash() {
        let passwords = Passwords::default();
        let old = passwords.hash("old".to_owned()).await.unwrap();
        let new = passwords.hash("new".to_owned()).await.unwrap();
        for (stored, is_correct) in
            [(&old, true), (&old, true), (&new, false), (&Bytes::new(), false)]
        {
            assert_eq!(passwords.is_correct("ann", "old", stored.clone()).await, Ok(is_correct));
        }
    }

    #[tokio::test]
    async fn only_a_wrong_password_delays_the_next_check() {
        let passwords = Passwords::default();
        let stored = bcrypt_of(b"right");
        assert_eq!(passwords.is_correct("ann", "wrong", stored.clone()).await, Ok(false));
        let end = passwords.bcrypt_lock.lock().await.unwrap();
        assert_eq!(passwords.is_correct("ann", "right", stored).await, Ok(true));
        assert!(Instant::now() >= end && passwords.bcrypt_lock.lock().await.is_none());
    }

    #[test]
    fn a_hash_that_takes_too_long_is_not_checked() {
        let costly = String::from_utf8_lossy(&bcrypt_of(b"a")).replace("$10$", "$16$");
        assert_eq!(matches_bcrypt_hash(b"a", costly.as_bytes()), None);
    }

    #[tokio::test]
    async fn a_flood_under_one_name_fills_only_its_own_queue() {
        let passwords = Passwords::default();
        let _bcrypt_lock = passwords.bcrypt_lock.lock().await;
        let login = |name| Box::pin(passwords.is_correct(name, "", Bytes::new()));
        let mut flood: Vec<_> = (0..LOGINS_PER_QUEUE_MAX).map(|_| login("ann")).collect();
        assert!(flood.iter_mut().all(|attempt| attempt.now_or_never().is_none()));
        assert_eq!(["ann", "bob"].map(|name| login(name).now_or_never()), [Some(Err(Busy)), None]);
    }

    #[tokio::test]
    async fn only_the_same_refused_login_skips_the_queue() {
        let passwords = Passwords::default();
        assert_eq!(passwords.is_correct("ann", "old", Bytes::new()).await, Ok(false));
        let _bcrypt_lock = passwords.bcrypt_lock.lock().await;
        let at_once = |name, password, stored| {
            passwords.is_correct(name, password, Bytes::from_static(stored)).now_or_never()
        };
        assert_eq!(at_once("ann", "guess", b""), None);
        assert_eq!(at_once("ann", "old", b"another hash"), None);
        assert_eq!(at_once("bob", "old", b""), None);
        assert_eq!(at_once("ann", "old", b""), Some(Ok(false)));
    }
}
