//! The Rust client of paxosd. It covers the replicated list of values and its events (values with a
//! name), and the key-value store with transactions, watches, leases and locks.
//!
//! ```no_run
//! # #[cfg(feature = "reqwest")]
//! # async fn example() -> paxosd_client::Result<()> {
//! let client = paxosd_client::Client::connect(["http://10.0.0.1:6001", "http://10.0.0.2:6001"])?;
//! let index = client.append("hello").await?.index;
//! client.put("color", "blue").if_absent().await?;
//! let color = client.get("color").await?;
//! # Ok(())
//! # }
//! ```
//!
//! All calls begin at [`Client`], and need a tokio runtime.
//!
//! # Retries
//!
//! If a node fails, the client retries the call on the next node, within the
//! [timeout](Client::with_timeout) of the call. These retries never apply a write twice. Appends,
//! puts, deletes and transactions carry an idempotency key, and other writes are only retried if
//! the first node certainly did not apply them.
//!
//! # Errors
//!
//! A failed call returns an [`Error`]. [`Error::kind`] says what went wrong, and
//! [`Error::is_temporary`] whether the call may work later. Before you repeat a write, check
//! [`Error::outcome`]: if it is [`Outcome::Unknown`], the write may have been applied, or may still
//! be applied later. Even then, you can safely repeat [`Client::append_once`] and
//! [`Client::txn_once`] with the same idempotency key.
//!
//! # Cancellation
//!
//! You can drop the future of any call. That does not withdraw a request that was already sent, so
//! treat the outcome of a dropped write as unknown. [`Watch::next`], [`Values::next_page`],
//! [`Events::next_page`] and [`Consumer::next`] are cancel-safe: they skip nothing if you drop
//! their futures, as `select!` does.

#![expect(clippy::missing_errors_doc, reason = "all calls fail alike, as `ErrorKind` describes")]

mod client;
mod clock;
#[cfg(feature = "reqwest")]
mod connect;
mod consumer;
mod error;
mod events;
mod failover;
mod keys;
mod lease;
mod list;
mod lock;
mod overview;
mod pages;
mod position;
#[cfg(test)]
mod tests;
pub mod transport;
mod txn;
mod values;
mod watch;
mod wire;

pub use self::client::{Client, Notice, Response};
#[cfg(feature = "reqwest")]
pub use self::connect::Builder;
pub use self::consumer::{Consumer, EventBatch};
pub use self::error::{Error, ErrorKind, Outcome, Result};
pub use self::events::Events;
pub use self::keys::{Delete, Put};
pub use self::lease::Lease;
pub use self::lock::{Lock, LockRequest};
pub use self::pages::Keys;
pub use self::txn::{Condition, Op, Txn};
pub use self::values::Values;
pub use self::watch::Watch;
pub use self::wire::events::{Event, EventsPage, ValueName};
pub use self::wire::keys::{Cause, Change, ChangeKind, Changes, Entry, History, KeysPage, Written};
pub use self::wire::leases::{Granted, LeaseStatus};
pub use self::wire::list::{Appended, AppendedAll, ValuesPage};
pub use self::wire::txn::{OpResult, TxnResult};

/// Items for the `paxosd` binary only. Like all hidden items, they can change in any version.
#[doc(hidden)]
pub mod internal {
    pub use crate::clock::uptime;
    pub use crate::failover::{Call, Effect, HedgedAttempts, RawResponse};
    pub use crate::overview::{Item, Overview, OverviewPage};
    pub use crate::wire::keys::KeyFields;
    pub use crate::wire::problem::Problem;
    pub use crate::wire::store::{LockStatus, Name, Raised, Share, Usage};
    pub use crate::wire::txn::{Action, AppendBody, ConditionBody, PutBody, Selection, TxnBody};
}
