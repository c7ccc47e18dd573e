//! Why a former member does not vote. The acceptor reports the reason, and `paxosd why` chooses its
//! advice by it.

/// Why an acceptor that has been a voting member is not a member of its current epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exclusion {
    /// The epoch does not list the acceptor.
    Removed,
    /// The epoch lists the acceptor with another directory. The acceptor asks to be readmitted.
    Replaced,
    /// The epoch lists the acceptor with another directory. The acceptor does not ask to be
    /// readmitted, because it may be running below the mount point of a volume that is missing.
    ReplacedOnRootDisk,
}

impl Exclusion {
    /// Returns the explanation for error messages. `paxosd why` recognizes these texts.
    #[must_use]
    pub const fn reason(self) -> &'static str {
        match self {
            Self::Removed => "it was removed from the members of the cluster",
            Self::Replaced => {
                "another directory has replaced this one, so it waits until the cluster readmits it"
            }
            Self::ReplacedOnRootDisk => {
                "another directory has replaced this one, which is on the root file system; mount \
                 its volume, or let it vote again with `paxosd members replace NAME`"
            }
        }
    }
}
