//! HTTP and links: [`paxosd_http`], with former names.

#[doc(hidden)]
pub use paxosd_http::budget;
pub use paxosd_http::*;

/// The former name of [`PollOnWake`].
#[deprecated = "use `PollOnWake`"]
pub type Seldom<F> = PollOnWake<F>;

/// The former path of [`crate::budget`].
pub mod room {
    pub use crate::budget::hold;
    use crate::budget::{MemoryBudget, Permit};

    /// The former name of [`MemoryBudget`].
    #[deprecated = "use `budget::MemoryBudget`"]
    pub type Room = MemoryBudget;

    /// The former name of [`Permit`].
    #[deprecated = "use `budget::Permit`"]
    pub type Place = Permit;
}
