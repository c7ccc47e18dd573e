//! The protocol: [`paxosd_core::paxos`], with the former names of its modules and types.

pub use paxosd_core::paxos::*;

/// [`paxosd_core::paxos::acceptor`], with a former name.
pub mod acceptor {
    pub use paxosd_core::paxos::acceptor::*;

    /// The former name of [`EpochReply`].
    #[deprecated = "use `EpochReply`"]
    pub type Answer = EpochReply;
}

/// [`paxosd_core::paxos::gateway`], with a former name.
pub mod gateway {
    pub use paxosd_core::paxos::gateway::*;

    /// The former name of [`WriteResult`].
    #[deprecated = "use `WriteResult`"]
    pub type Answer = WriteResult;
}

/// [`paxosd_core::paxos::message`], with a former name.
pub mod message {
    pub use paxosd_core::paxos::message::*;

    /// The former name of [`ReadPage`].
    #[deprecated = "use `ReadPage`"]
    pub type Page = ReadPage;
}

/// The former path of [`crate::kv`].
pub mod keys {
    pub use crate::kv::*;

    /// The former name of [`LookupResult`].
    #[deprecated = "use `LookupResult`"]
    pub type Found = LookupResult;

    /// The former name of [`LookupContent`].
    #[deprecated = "use `LookupContent`"]
    pub type FoundContent = LookupContent;
}

/// The former path of [`state_machine`].
pub mod log {
    pub use super::state_machine::*;

    /// The former name of [`StateMachine`].
    #[deprecated = "use `StateMachine`"]
    pub type Log = StateMachine;
}

/// The former path of [`log_file`].
pub mod store {
    pub use super::log_file::*;

    /// The former name of [`LogFile`].
    #[deprecated = "use `LogFile`"]
    pub type Store<S> = LogFile<S>;
}
