//! The calls that the API may make on a node: a small client for each purpose, all with the same
//! error type, [`CallError`].
//!
//! - [`ListClient`] appends values to the list, and finds out the outcome of a write.
//! - [`KvClient`] changes, reads and watches keys.
//! - [`LearnerClient`] finds a learner that responds. The first two clients read through it.
//!   `comparisons` measures which learner is the fastest.
//! - [`LocalLearner`] reads from the learner of this node. `list_sizes` samples its list.
//! - `permissions` checks a caller's permissions against the user table, which `users` fetches.
//! - `removals` fetches and records the tokens that were removed from the token files.
//! - `signing` names the caller of a change, for the history of the keys.
//! - `problem` and `etcd_error` render the error for each API.

mod changes;
mod comparisons;
mod error;
pub mod etcd_error;
mod kv;
mod learners;
mod list;
mod list_sizes;
mod local;
mod logins;
mod messages;
mod permissions;
pub mod problem;
mod ranges;
mod removals;
mod responses;
mod scans;
mod search;
mod signing;
mod sizes;
mod summary;
mod users;
mod watches;

pub use self::changes::Changed;
pub use self::changes::WantedExtras;
pub(crate) use self::comparisons::start_comparing_learners;
pub use self::error::{CallError, Rejection};
pub use self::kv::KvClient;
pub use self::kv::reason;
pub use self::learners::ShortRead;
pub use self::learners::{LearnerClient, OverLink, UseHttp};
pub use self::list::Described;
pub use self::list::{Delivery, ListClient, Settled, Submitted};
pub use self::local::{LOADING, LocalLearner, NOT_CAUGHT_UP};
pub use self::messages::{permit_for, send_message};
pub use self::permissions::Permissions;
pub use self::ranges::range_of;
pub use self::ranges::{Parts, RangeRead};
pub(super) use self::removals::start_following_removals;
pub use self::removals::{REMOVALS_UNCONFIRMED_MESSAGE, TOKEN_REPORT_PATH};
pub use self::sizes::node_call_bytes_max;
pub use self::summary::StoreSummary;
pub(super) use self::users::start_fetching_user_table;
pub use self::users::{confirm_users, confirm_users_patiently, default_filter, log_demands_users};
pub use self::watches::Feed;
pub(crate) use self::watches::Shares;
pub use self::watches::{Batch, Receipt, Revisions, WatchStream};
