//! The deliberate bugs that test the simulator, as version 0.4.0 exported them.
//!
//! That version's [`Bug`] is an exhaustive enum, so a new variant would break a `match` in a user's
//! code. This list is therefore frozen, and nothing in paxosd uses it. New bugs go into the module
//! `planted`.

use super::planted as current;

macro_rules! released_bugs {
    ($($bug:ident,)+) => {
        /// One of the deliberate bugs that `cargo museum` could enable in version 0.4.0, to check
        /// that the simulator detects it.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Bug {
            $(#[doc = "See [`Bug::what`]."] $bug,)+
        }

        impl Bug {
            /// All variants, in the order of their declaration.
            pub const ALL: &[Self] = &[$(Self::$bug,)+];

            /// Converts to the same bug in the current enum, which the core and the simulator use.
            pub(super) const fn to_current(self) -> current::Bug {
                match self {
                    $(Self::$bug => current::Bug::$bug,)+
                }
            }
        }
    };
}

released_bugs! {
    RaiseFormatTooEarly, RefuseUnknownFormat, AnswerBeforeSync, ForgetPromise, ForgetTrim,
    AcceptBelowPromise, AcceptWithoutPromise, EndAfterOnePage, TrimWhatOneHolds, TrimOneTooMany,
    WipedVotes, MarkBelowNewestVote, IdleInAnyEpoch, KeepVoidVotes, ForgetWhenToldAgain,
    RestoreOldVotes, VoteOnOldCopy, CutTheMiddle, IgnoreChecksum, RetireEarly, ReleaseWithFirstPart,
    HalfIsQuorum, CountTwice, TrustReachable, ReuseBallot, LatePromise, SkipHighestAccepted,
    NoopOverAccepted, StartInOpenSlots, ProposeBelowTrimmed, HandOverWithoutPhase1,
    TakeMessageTwice, TellBeforeChosen, RefuseInFlight, FormWithoutLearners, FormWhileJoining,
    SealBeforeStored, CountOldReports, FillAboveSeal, ProposeVoidSeal, ProposeTrimmedSeal,
    PrepareBelowSeal, LeadInSilence, RestAfterHandOver, FollowUneditedFile, FollowOneFile,
    ForgetEdit, UndoCommand, SealWithoutRecord, FollowWithoutMajority, CountOldFile, CallFormerNode,
    AdmitRemoved, ShutOutMember, MixBallots, SkipDigest, DeliverOverGap, TakeAnyEntry,
    ReportUndurable, ReadWithoutRound, ReadFromOne, ReadJoinsRound, ReadUndelivered, AnswerAtSeal,
    ServeWhileEmpty, KeepUncountedVotes, AdmitEveryStaleRead, IgnoreAfter, DenyDeleted,
    StallAtLargeEntry, DeleteNeeded, SendVolumeAsSlots, MoveRefusedValues, ForgetVolumes,
    DeleteFetched, OverlapCheckpoints, SkipWantedCheckpoint, RestoreOldSnapshot, ReportReceived,
    FormBesideRestored, ForgetBackup, ReuseIndices, LeadWithoutJump, ReadBeforeJump,
    RaiseBeforeFormat, RaiseAgain, ForgetSessions, ForgetKeys, ForgetRecency, ApplyForEvicted,
    ForgetCancel, IgnoreKey, KeyForAnyValue, RepeatRequest, LeaseFromGrant, LeaseFromNextTick,
    KeepOldDeadline, JumpOverOutage, ForgetNewLeases, TellFullTime, SplitRevision, UseSharedLease,
    QuotaBeforeFormat, ProposeUnnamedQuota, ReplaceChangedQuota, TakeHistoryReserve,
    CountUntilFreed, SaveUnfreed, ExpireEarly, CurrentReadsHistory, CurrentTooEarly, CurrentTooLate,
    CurrentAcrossSnapshot, AnnounceToAll, ProgressOvertakes, ProgressFalls, ProgressBelowStart,
    ProgressBelowAnswer, CreatedBelowAnswer, NoticeBetweenPieces, BorrowWhileStalled,
    ConfirmWhileCutOff, DenyInDoubt, ReopenSession, RenameInDoubt, StayCutOff, WaitWhileCutOff,
    WriteWithoutDetour, TickWithoutDetour, AskOnlyProposers, TrustOneWay, LeaveLearnerStuck,
    ProposeTooLarge, OverfillBatch, FrameInValue, ZerosEndSegment, TidyWithoutStart,
    RetrySameSender, DeleteBeforeRepair, DurableWhileDamaged, MinorityWins, DropJournalBeforeSeal,
    NoReserve, RewriteWithoutVotes, LostTailIsTorn, BlameAcceptors, BlameLeader, KeepShortTimeout,
    StartTogether, AskLearnerLate, SucceedTogether, AskOnce, AddOldAnswers, SucceedInSilence,
    AwaitOldLeader, FetchUnchosen, FetchDespiteOffer, TakeOffersForEver, GossipStorm,
    RepeatPhase1AtOnce, LeadBesideSuccessor, ForgetLeaderAtStart, FightRival, FightFarRival,
    RenewRevoked, RenewExpired, RenewShared, ResumeAtOtherRevision, SkipPart, StaleHedge,
    ReadWhileCutOff, ApplyOldVersion, ReadWithOldTable, RefuseWithOldTable, NoTableIsOpen,
    SnapshotWithoutUsers, LoginSurvivesPassword, PreviousWithoutRead, KeepOldPass, TakeOlderTable,
    AdvanceBeforeStored, CompleteBeforeBase, ReuseObjectName, SkipHole, JoinOtherHistory,
    FollowAfterBase, ExpireOtherCluster, CountIncompleteChain, StopOneCommandLate,
    ForgetHighestRevision, ForgetJumpedTime, ShowHalfRevision, LargeTxnBeforeFormat,
    ChangeClusterId, TrustSeenEdit, CountWithoutTags, StayMuteAfterRollback, ResendAfterRollback,
    ConfirmInDispute, StoredWithHoles, UnreadableIsEnd, SkipUntrimmedSegment, NeverReread,
    ForgetStandby, AdoptForOldEpoch, HideTrimmedVotes, RecoverLowestBallot, LeaveStateAside,
    DropAsideEarly, CopyWholeList, KeepOlderState, AskWhileArriving, FetchFromAll,
    ResendBehindBacklog, KeepShortDrain, TickSlowlyAlways, SendOldestSnapshot,
    AskValuesWhileArriving, ResolveLongLag, ListChainOnce, CallOutageDamage, MixHistories,
    TryOneChain, ReviveLogin, ProlongOnlyHere, ProlongBeforeFormat, ShareBackupEarly,
    DisownRestored, FormAtEachAnswer, AddAsVoter, PromoteBehind, AnswerRemoveAtSeal,
    JoinFromOldTable, ReuseNumber, LeadWithoutVote, DialBeforeStart, KeyAfterStart,
    TableFromOneFile, OldFileIsAnEdit, CopyMovesItself, MoveAtOnce, AdmitByNodeId,
    LeaveSleeperAlone, EpochFromStranger, IgnoreTxnKey, KeyForAnyTxn, ForgetReceipts, ForgetElse,
    AppendWhenRefused, IgnoreLastIndex, StoreWrongBranch, DropTxnValues, AgeByTxnValues,
    ExtrasBeforeFormat, ListOverData, ForgetJoining, StartAtAnyAddress, ServeWhenRemoved,
    ServeSecondCluster, OldLineEvicts, ApplyHalfAnEdit, MoveByShiftedName, HideOpenMove, TickAtOnce,
    KeepEveryTick, RenewBehindWrites, IgnoreThroughput, SendTooLate, KeepShortPhase1,
    IgnoreDistance, WaitForFarAcceptor, FlapWithDistance, ReadInTurn, CountOlderRound,
    ArchiveTheDrill, FetchOwnValue, ElectOnlyNearby, CrowdOutRenewals, KeepTerm, ForgetTerm,
    BorrowTerm, RepeatTerms, FailInShortBreak, KeepAllRevisions, DropStamp, NameBeforeFormat,
    ShowNameAsValue, MatchAnyName, HideFirstOutcome, RotateBeforeFormat, KeepOldToken,
    StayNearBesideWrites, HoldElectionAgain, DetourOnFullLink, ForgetChainEnd, WriteBacklogAtOnce,
    StopWithoutListing, JudgeOneObject, StopWhileBehind, HideChainEnd,
}

impl Bug {
    /// Returns the name of the variant.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.to_current().name()
    }

    /// Returns the effect of the bug, in one sentence.
    #[must_use]
    pub const fn what(self) -> &'static str {
        self.to_current().what()
    }
}
