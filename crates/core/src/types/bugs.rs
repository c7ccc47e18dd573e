//! The list of the bugs that the simulator must find. [`super::planted`] says how to add one.

macro_rules! bugs {
    ($($(#[doc = $what:literal])+ $bug:ident,)+) => {
        /// A bug that `cargo museum` can plant.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Bug {
            $($(#[doc = $what])+ $bug,)+
        }

        impl Bug {
            /// All bugs, roughly in the order in which the protocol reaches their faulty branches.
            pub const ALL: &[Self] = &[$(Self::$bug,)+];

            /// The name of the variant.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$bug => stringify!($bug),)+
                }
            }

            /// The effect of the bug, in one sentence.
            #[must_use]
            pub const fn what(self) -> &'static str {
                match self {
                    $(Self::$bug => concat!($($what),+).trim_ascii(),)+
                }
            }
        }
    };
}

bugs! {
    /// A leader raises the format version although a learner cannot read it.
    RaiseFormatTooEarly,
    /// A leader raises the format version although the setting of another node forbids it.
    IgnoreOthersFormatMax,
    /// A leader raises the format version while a node that may forbid it is down.
    RaiseFormatPastSilence,
    /// A new leader refuses key-value requests until it knows which format version is active.
    RefuseUnknownFormat,
    /// An acceptor replies before its journal is synced.
    AnswerBeforeSync,
    /// An acceptor that restarts has forgotten what it promised since its newest segment began.
    ForgetPromise,
    /// An acceptor that restarts has its votes back, but has forgotten which slots it trimmed.
    ForgetTrim,
    /// An acceptor accepts below its promise.
    AcceptBelowPromise,
    /// An acceptor that accepts a ballot does not promise it.
    AcceptWithoutPromise,
    /// An acceptor lets a manual proposal replace its vote for another value.
    ManualReplacesVote,
    /// A manual proposal counts as chosen with the votes of a majority.
    ManualMajorityChooses,
    /// A manual vote with a higher ballot takes precedence over the vote for a leader.
    ManualOutranksLeader,
    /// A proposer treats the first page of a promise as the whole promise.
    EndAfterOnePage,
    /// An acceptor trims slots that only one learner has on disk.
    TrimWhatOneHolds,
    /// An acceptor trims one slot too many.
    TrimOneTooMany,
    /// An acceptor with a new, empty directory votes in an epoch that names its old directory.
    WipedVotes,
    /// An acceptor reports its highest vote, but leaves out the newest ones.
    MarkBelowNewestVote,
    /// An idle acceptor replies with its highest vote even to a request of an epoch in which it is
    /// not a voter.
    IdleInAnyEpoch,
    /// An acceptor that joins the next epoch keeps its votes of the last one.
    KeepVoidVotes,
    /// An acceptor forgets its votes when its current epoch is announced to it again.
    ForgetWhenToldAgain,
    /// After a restart, an acceptor treats votes of an earlier epoch as votes of the current epoch.
    RestoreOldVotes,
    /// An acceptor on an old copy of its directory votes, although others remember later votes.
    VoteOnOldCopy,
    /// An acceptor that has restarted does not wait for the reports of the learners.
    PromiseBeforeLearners,
    /// An acceptor that has restarted waits for a dead learner for ever.
    AwaitDeadLearner,
    /// An acceptor that has restarted keeps waiting although all learners have reported.
    WaitAfterAllReports,
    /// A promise does not name the slots in which the acceptor may have forgotten votes.
    HideLearnedSlot,
    /// An acceptor confirms a read without the slots in which it may have forgotten votes.
    ReadBelowLearnedSlot,
    /// An acceptor that has restarted votes for an earlier leader in a slot that a learner has.
    VoteInLearnedSlot,
    /// A new leader proposes a no-op or a new command in a chosen slot that has no vote.
    FillDeliveredSlot,
    /// A new leader relies on votes that may be outdated, although a learner has the slot.
    ProposeBesideLearner,
    /// A leader proposes new commands in slots that a learner has reported as delivered.
    ProposeInReportedSlot,
    /// A learner replaces its state with a snapshot that contradicts its delivered slots.
    InstallOverConflict,
    /// A learner takes a snapshot's later changes of the leader for a contradiction.
    CompareUndeliveredSlots,

    /// A damaged batch is removed like a torn write, together with the intact batches after it.
    CutTheMiddle,
    /// A batch with a wrong checksum is read as if it were good.
    IgnoreChecksum,
    /// A segment is retired before the record that makes it obsolete is on disk.
    RetireEarly,
    /// A commit in several parts retires segments before the part that makes them obsolete is
    /// written.
    ReleaseWithFirstPart,

    /// Half of the acceptors are a quorum.
    HalfIsQuorum,
    /// A duplicated reply is counted as the reply of another acceptor.
    CountTwice,
    /// Phase 1 needs a majority of the acceptors that can be reached, not of the epoch's.
    TrustReachable,

    /// A proposer starts phase 1 again with a ballot that it has used.
    ReuseBallot,
    /// Phase 1 counts a promise that was given to another ballot.
    LatePromise,
    /// A new leader proposes the first accepted value that it received, not the one with the
    /// highest ballot.
    SkipHighestAccepted,
    /// A new leader closes every open slot with a no-op.
    NoopOverAccepted,
    /// A new leader proposes new commands in undecided slots that may already have accepted values.
    StartInOpenSlots,
    /// A new leader proposes in slots that acceptors have trimmed.
    ProposeBelowTrimmed,
    /// The successor of a leader that stops starts to lead without phase 1.
    HandOverWithoutPhase1,
    /// A proposer accepts the same message of a gateway twice.
    TakeMessageTwice,
    /// A leader tells learners at the first vote that a proposal is chosen.
    TellBeforeChosen,
    /// A leader that steps down reports the commands in flight as never proposed.
    RefuseInFlight,

    /// A cluster is formed although a learner may know an older one.
    FormWithoutLearners,
    /// A new, empty cluster is formed with a learner that was set up to join an existing cluster.
    FormWhileJoining,
    /// A leader ends the epoch before the learners have on disk what the acceptors will forget.
    SealBeforeStored,
    /// Before it ends an epoch, a leader relies on reports that learners sent before its request.
    CountOldReports,
    /// A leader that has ended the epoch fills later slots when a learner asks for them.
    FillAboveSeal,
    /// A new leader proposes a seal (the command that ends an epoch) again, although an earlier
    /// leader found that it was not chosen.
    ProposeVoidSeal,
    /// A new leader treats a seal (the command that ends an epoch) in a trimmed slot as possibly
    /// chosen.
    ProposeTrimmedSeal,
    /// Phase 1 of an epoch covers slots of the previous epoch.
    PrepareBelowSeal,
    /// A new leader proposes nothing until a command arrives, so an earlier proposal to end the
    /// epoch can still be chosen unnoticed.
    LeadInSilence,
    /// A leader that has handed over without stopping never tries to lead again.
    RestAfterHandOver,
    /// A proposer treats every difference between its configuration file and the members as an
    /// edit.
    FollowUneditedFile,
    /// A leader applies an edit of its configuration file before the other proposers have the same
    /// file.
    FollowOneFile,
    /// A leader records an edit of the configuration file in the log, but does not apply it unless
    /// a running proposer saw the file change.
    ForgetEdit,
    /// A leader applies an unchanged configuration file again, and so undoes a command that has
    /// changed the members.
    UndoCommand,
    /// A configuration file's change of members is logged in one slot, and the record that the file
    /// was applied only in a later slot.
    SealWithoutRecord,
    /// Proposers apply an edited configuration file without a majority of the proposers in the
    /// previously applied file.
    FollowWithoutMajority,
    /// A leader mistakes a proposer's outdated gossip about its configuration file for a new edit.
    CountOldFile,
    /// Nodes keep dialling a dead node at an address that now belongs to another node.
    CallFormerNode,
    /// A machine still takes part although it is neither in the configuration file nor a member.
    AdmitRemoved,
    /// A machine is refused as soon as the configuration file omits it, although its acceptor still
    /// votes.
    ShutOutMember,

    /// A learner adds up votes of different ballots.
    MixBallots,
    /// A learner delivers a value without comparing its digest with that of the votes.
    SkipDigest,
    /// A learner that misses a slot delivers the next one instead.
    DeliverOverGap,
    /// A learner takes another learner's entries without checking their slots.
    TakeAnyEntry,
    /// A learner reports slots as durable when it has only delivered them.
    ReportUndurable,
    /// A linearizable read is answered without asking the acceptors.
    ReadWithoutRound,
    /// The reply of a single acceptor is enough for a linearizable read.
    ReadFromOne,
    /// A linearizable read relies on a query of the acceptors that began before the read arrived.
    ReadJoinsRound,
    /// A linearizable read is answered before the learner has delivered all that it must contain.
    ReadUndelivered,
    /// A linearizable read that waits for the last slot of an epoch is answered there, although
    /// later writes may have been answered in the next epoch.
    AnswerAtSeal,
    /// A learner that began with an empty directory answers stale reads before it has caught up.
    ServeWhileEmpty,
    /// A learner counts votes of the previous epoch towards the quorums of the new epoch.
    KeepUncountedVotes,
    /// A learner admits a stale read without checking that it has caught up.
    AdmitEveryStaleRead,
    /// A stale read does not wait for the index that its caller has asked for.
    IgnoreAfter,
    /// A learner reports a write as not applied although it may be in a deleted slot.
    DenyDeleted,
    /// A learner sends no log entries to another learner if the first entry exceeds the size limit
    /// of a reply.
    StallAtLargeEntry,

    /// A learner deletes slots that it needs to start again.
    DeleteNeeded,
    /// A learner sends entries from its value files as complete slots, although those files omit
    /// the key-value writes.
    SendVolumeAsSlots,
    /// A value file also gets the values of writes that were not applied.
    MoveRefusedValues,
    /// A checkpoint does not list the value files.
    ForgetVolumes,
    /// A learner deletes a snapshot while another learner is fetching it.
    DeleteFetched,
    /// A learner begins a checkpoint before the previous one is written.
    OverlapCheckpoints,
    /// A learner writes no checkpoint when it needs one to delete old slots.
    SkipWantedCheckpoint,
    /// A learner takes over a snapshot that is older than its own state.
    RestoreOldSnapshot,
    /// A learner reports a snapshot as durable when it has only received it.
    ReportReceived,
    /// A cluster is formed with an empty log although a learner was restored from a backup.
    FormBesideRestored,
    /// An acceptor of a restored cluster does not know that the slots of the backup are already
    /// used.
    ForgetBackup,
    /// A restored cluster appends values at indices that callers may already have seen.
    ReuseIndices,
    /// The first leader of a restored cluster skips revisions, but no indices.
    JumpWithoutIndices,
    /// A restored cluster jumps by a distance from its backup, and not to the level of the clock.
    JumpFromBackup,
    /// A restore ignores the indices and revisions in the old data.
    IgnoreOldPositions,
    /// A cluster jumps above the old data of only one of its restored learners.
    FormWithFirstJump,
    /// A recovery gives the next indices to values that only acceptors have.
    RecoverAtOldIndices,
    /// A restore ignores the revocations in the old data.
    ReviveUsers,
    /// A restore takes the saved users although a later state exists that it cannot read.
    AssumeSavedUsers,
    /// A restore ignores the revocations in a later cluster that has lower revisions.
    IgnoreLowerRevisions,
    /// A restored cluster forms although another machine has old data with later users.
    FormWithOutdatedUsers,
    /// A restored cluster forms before every learner has read the users in its old data.
    FormBeforeOldUsers,
    /// A restore disables authentication because the old data has it disabled.
    AdoptDisabledLogins,
    /// A restore accepts a configuration that ignores the enabled users.
    RestoreWithoutLogins,
    /// The first leader of a restored cluster does not skip the revisions that callers may already
    /// have seen.
    LeadWithoutJump,
    /// A restored cluster answers a linearizable read before it has skipped the revisions that
    /// callers may already have seen.
    ReadBeforeJump,
    /// A learner raises the store's revision although older binaries refuse that request.
    RaiseBeforeFormat,
    /// An import raises the store's revision and compacts the history, although the store is
    /// already above the imported revision.
    RaiseAgain,

    /// A learner that starts from its checkpoint has forgotten the sessions.
    ForgetSessions,
    /// A learner that starts from its checkpoint has forgotten the idempotency keys.
    ForgetKeys,
    /// A learner that starts from its checkpoint evicts sessions in another order.
    ForgetRecency,
    /// A command of a session that was evicted is applied.
    ApplyForEvicted,
    /// A cancelled command is applied if it arrives later.
    ForgetCancel,
    /// An idempotency key does not prevent a second command from being applied.
    IgnoreKey,
    /// An idempotency key used with another value repeats the first outcome.
    KeyForAnyValue,

    /// A key-value request that arrives twice is applied twice.
    RepeatRequest,
    /// A lease's time to live is counted from its grant, instead of from a later clock reading
    /// (tick) in the log.
    LeaseFromGrant,
    /// A lease's time to live is counted from the next clock reading (tick) in the log, which may
    /// have been taken before the grant.
    LeaseFromNextTick,
    /// A renewal does not change when a lease ends.
    KeepOldDeadline,
    /// The first clock reading (tick) after an outage advances the lease clock by the whole outage.
    JumpOverOutage,
    /// A learner that starts from its checkpoint has forgotten the leases that have no deadline
    /// yet.
    ForgetNewLeases,
    /// The holder of a lease is told the full time to live, however late the response is.
    TellFullTime,
    /// The response to a watch ends within a revision, and the next response begins after that
    /// revision.
    SplitRevision,
    /// A caller that is restricted to key prefixes can use a lease that has keys outside those
    /// prefixes.
    UseSharedLease,

    /// The size limit (quota) of the key-value store is enforced in slots before format version 7.
    QuotaBeforeFormat,
    /// A leader proposes the default for a setting of the key-value store that its configuration
    /// file omits.
    ProposeUnnamedQuota,
    /// A command replaces the store's size limit (quota), although the limit has changed since the
    /// leader read it.
    ReplaceChangedQuota,
    /// The current keys use up the part of the store's quota that is reserved for past revisions.
    TakeHistoryReserve,
    /// Compacted revisions count towards the size of the history until their memory is freed.
    CountUntilFreed,
    /// A checkpoint includes versions of keys that are compacted but not yet freed.
    SaveUnfreed,
    /// A learner compacts revisions that have not reached their maximum age yet.
    ExpireEarly,

    /// A watch that has caught up still reads its events from the history, which a compaction can
    /// remove.
    CurrentReadsHistory,
    /// A watch counts as caught up before it has received the learner's newest revision.
    CurrentTooEarly,
    /// A watch that has just caught up misses the events of the learner's next revision.
    CurrentTooLate,
    /// A watch still counts as caught up after its learner has skipped revisions by loading a
    /// snapshot.
    CurrentAcrossSnapshot,
    /// When a learner announces its newest revision, even the watches that are still catching up
    /// advance to that revision.
    AnnounceToAll,
    /// A learner answers a watch stream's progress request before it has sent all events of that
    /// stream.
    ProgressOvertakes,
    /// After a failover to another learner, a client node forgets which revisions it has reported
    /// to a watch stream.
    ProgressFalls,
    /// A progress notification can report a revision below the one just before a watch's start.
    ProgressBelowStart,
    /// A progress notification can report a revision below that of a write which the same node has
    /// acknowledged.
    ProgressBelowAnswer,
    /// A watch with a start revision is created at a lower revision than its node has already
    /// returned.
    CreatedBelowAnswer,
    /// A client node sends a watch stream other notices between the pieces of a large revision.
    NoticeBetweenPieces,
    /// A watch stream borrows all of the node's memory budget for events, although its caller does
    /// not read.
    BorrowWhileStalled,
    /// A learner that reaches no quorum keeps confirming to its watches that it is up to date.
    ConfirmWhileCutOff,

    /// A gateway says that a command was not applied, although it may have been proposed.
    DenyInDoubt,
    /// A gateway retries opening a session under the same id while an earlier attempt may still be
    /// chosen.
    ReopenSession,
    /// A gateway whose session was evicted resends a possibly applied command under a new command
    /// id.
    RenameInDoubt,
    /// A gateway that was cut off does not notice that a leader is back.
    StayCutOff,
    /// A gateway that cannot reach a leader lets new writes wait instead of refusing them.
    WaitWhileCutOff,
    /// A client node that cannot reach the leader does not look for a relay.
    WriteWithoutDetour,
    /// A learner that cannot reach the leader does not look for a relay.
    TickWithoutDetour,
    /// A node that looks for a relay does not ask the acceptors.
    AskOnlyProposers,
    /// A node that receives heartbeats does not look for a relay, although it cannot send to the
    /// leader.
    TrustOneWay,
    /// A leader does not tell a learner what is chosen, although the learner receives too few votes
    /// to find out itself.
    LeaveLearnerStuck,
    /// A leader proposes a command that is too large for a message or a segment.
    ProposeTooLarge,
    /// A leader fills a batch beyond what a message or a segment can take.
    OverfillBatch,
    /// Journal recovery mistakes bytes inside a value for the header of a batch.
    FrameInValue,
    /// While reading segment files, a node mistakes zeroed bytes for the end of a segment, and
    /// continues with the next segment.
    ZerosEndSegment,
    /// A learner that has lost the start of its log deletes its value files.
    TidyWithoutStart,
    /// A learner that has received a damaged snapshot does not report it, and requests it again.
    RetrySameSender,
    /// A learner deletes a damaged file, with its intact parts, before it has another copy.
    DeleteBeforeRepair,
    /// A learner reports slots as durable although it could not restart with them.
    DurableWhileDamaged,
    /// A learner discards its state because a single other learner has a different state.
    MinorityWins,
    /// An acceptor deletes its damaged journal before a new epoch has made the votes in it
    /// obsolete.
    DropJournalBeforeSeal,
    /// A node writes without checking that its disk has free space.
    NoReserve,
    /// An acceptor that writes its journal again leaves out its votes.
    RewriteWithoutVotes,
    /// An acceptor mistakes the loss of its last synced batches for a torn write.
    LostTailIsTorn,
    /// A leader that was paused blames the acceptors for their silence, and steps down.
    BlameAcceptors,
    /// A follower that was paused blames the leader for its silence, and begins an election.
    BlameLeader,
    /// The election timeout stays as it is after a needless election.
    KeepShortTimeout,
    /// Proposers that start together all begin an election at once.
    StartTogether,
    /// A new cluster does not query a late learner as soon as it connects, but only at the next
    /// periodic retry.
    AskLearnerLate,
    /// After the leader is killed, all proposers begin an election at once.
    SucceedTogether,
    /// A pre-vote responder that notices a broken link late is not asked again.
    AskOnce,
    /// Pre-vote replies from different times are added up to a quorum that has no leader.
    AddOldAnswers,
    /// On slow disks, each proposer that tries to succeed a killed leader interrupts the election
    /// of the previous one.
    SucceedInSilence,
    /// A learner waits for slots that only a replaced leader would have sent.
    AwaitOldLeader,
    /// A learner fetches the same votes again and again while their slot is not chosen.
    FetchUnchosen,
    /// After its requests were lost, a learner fetches votes from acceptors although another
    /// learner has offered it a snapshot.
    FetchDespiteOffer,
    /// A learner keeps requesting snapshots that it cannot use, and never asks the acceptors.
    TakeOffersForEver,
    /// While the gossip of any node is overdue, all nodes of a process gossip at their full rate.
    GossipStorm,
    /// When learners ask for missing slots, a leader repeats a slow phase 1 without a pause.
    RepeatPhase1AtOnce,
    /// An idle leader that is disconnected from its successor never finds out that it was replaced.
    LeadBesideSuccessor,
    /// Right after a restart, a node replies to pre-votes that there is no leader, before a
    /// heartbeat could have reached it.
    ForgetLeaderAtStart,
    /// A leader that was just elected competes with a rival of the same election.
    FightRival,
    /// A new leader competes with a rival of the same election if slow links or disks delay the
    /// refusal.
    FightFarRival,
    /// While a learner is busy applying a slow slot, it renews a lease that has been revoked
    /// meanwhile.
    RenewRevoked,
    /// While a learner is busy applying a slow slot, it renews a lease that has expired meanwhile.
    RenewExpired,
    /// While a learner is busy applying a slow slot, it lets a caller renew a lease although a key
    /// outside that caller's prefixes was just attached to the lease.
    RenewShared,
    /// After a failover, a range read continues at the new learner's newest revision, instead of
    /// its original revision.
    ResumeAtOtherRevision,
    /// After a failover, a range read skips the rest of the response part that the failed learner
    /// was sending.
    SkipPart,
    /// A serializable read uses the reply of a second learner, although that learner lags.
    StaleHedge,
    /// A linearizable read on a node that cannot reach the cluster waits for its whole timeout.
    ReadWhileCutOff,
    /// A learner applies a write that was authorized with an outdated user table.
    ApplyOldVersion,
    /// A learner answers a read that was authorized with an outdated user table.
    ReadWithOldTable,
    /// A node refuses a caller without checking that its copy of the user table is up to date.
    RefuseWithOldTable,
    /// A node that has no table of users yet admits everybody.
    NoTableIsOpen,
    /// A snapshot lacks the table of users.
    SnapshotWithoutUsers,
    /// A login stays valid after a change of the password.
    LoginSurvivesPassword,
    /// A user that may only write a key gets its previous value.
    PreviousWithoutRead,
    /// Requests that were authorized earlier stay valid after one of the user's roles has lost a
    /// permission.
    KeepOldPass,
    /// A node replaces its copy of the user table with an older table from a lagging learner.
    TakeOlderTable,
    /// An archiver continues after an incremental backup that the storage bucket has not stored.
    AdvanceBeforeStored,
    /// An archiver marks a chain of backups as usable before the chain's full backup is stored.
    CompleteBeforeBase,
    /// After a broken response, an archiver uploads different bytes under the same object names.
    ReuseObjectName,
    /// Extracting a backup from an archive mistakes a missing incremental backup for the end of the
    /// backup chain.
    SkipHole,
    /// An archiver extends a chain of incremental backups although the cluster's log has diverged
    /// from that chain.
    JoinOtherHistory,
    /// An archiver requests incremental backups only after the full backup is stored.
    FollowAfterBase,
    /// When an archiver deletes old backups, it also deletes those of another cluster.
    ExpireOtherCluster,
    /// When an archiver deletes old backups, it counts an incomplete backup chain as one of the two
    /// that it keeps.
    CountIncompleteChain,
    /// A backup that is extracted up to a target revision includes the first command beyond that
    /// revision.
    StopOneCommandLate,
    /// A backup that is extracted up to a time dates each write by when a learner applied it.
    DateByLearner,
    /// A backup that is extracted up to a time ends at a slot without a timestamp that a learner
    /// applied late.
    StopAtUnstampedSlot,
    /// A restore from one backup chain ignores the higher revisions in the archive's other chains.
    ForgetHighestRevision,
    /// A restore skips revisions in proportion to the time since 2020, even for the time that
    /// earlier restores have already skipped.
    ForgetJumpedTime,
    /// Readers see a revision with only half of its changes.
    ShowHalfRevision,
    /// A learner applies a large transaction although learners of older releases refuse it.
    LargeTxnBeforeFormat,
    /// A learner puts and deletes a key in one revision although older releases refuse that.
    RepeatBeforeFormat,
    /// An upgrade changes the cluster id that callers have seen.
    ChangeClusterId,
    /// An edit of the configuration file that a running proposer has seen is applied without a
    /// majority of the previously listed proposers.
    TrustSeenEdit,
    /// A gateway whose memory is rolled back to an earlier state gives new commands the ids of old
    /// commands.
    CountWithoutTags,
    /// A gateway whose memory is rolled back keeps sending messages that the leader drops as old.
    StayMuteAfterRollback,
    /// A gateway whose memory is rolled back treats a forgotten command as never applied.
    ResendAfterRollback,
    /// Learners confirm writes although their states differ and no majority shows which state is
    /// right.
    ConfirmInDispute,
    /// A learner with gaps in its values lets a membership change remove the only learner that can
    /// fill the gaps.
    StoredWithHoles,
    /// An acceptor mistakes an unreadable block after its last intact batch for the end of its
    /// journal.
    UnreadableIsEnd,
    /// An acceptor skips a finished journal segment although the votes in it are not trimmed.
    SkipUntrimmedSegment,
    /// A node never reads a file again after a read error.
    NeverReread,
    /// An acceptor that has resumed its old storage identity ignores an epoch that names its
    /// standby (replacement) identity.
    ForgetStandby,
    /// An acceptor abandons its journal to join an epoch that has already ended.
    AdoptForOldEpoch,
    /// An acceptor whose directory was replaced never asks to vote again.
    StayReplaced,
    /// An acceptor whose directory was replaced asks to vote again under its old identity.
    ReturnUnderOldIdentity,
    /// Any change of the members admits another directory of an acceptor without the wait.
    ReadmitWithAnyChange,
    /// An acceptor withholds trimmed votes that it still has on disk from a learner that has lost
    /// those slots.
    HideTrimmedVotes,
    /// A backup that is rebuilt from the surviving acceptors' votes takes the vote with the lowest
    /// ballot in each slot.
    RecoverLowestBallot,
    /// A learner never returns to a checkpoint that it once could not read.
    LeaveStateAside,
    /// A learner that repairs its log deletes a quarantined file before the new log has all slots
    /// of that file.
    DropAsideEarly,
    /// A learner that repairs its files keeps all old files until it has copied the whole list of
    /// values.
    CopyWholeList,
    /// A learner keeps an older state that it copied from another learner, although its own state
    /// is readable again.
    KeepOlderState,
    /// A lagging learner requests a page of slots again while that page is still arriving.
    AskWhileArriving,
    /// A learner that is far behind fetches every page of votes from all acceptors.
    FetchFromAll,
    /// Leaders and gateways resend writes that are not lost, but only queued behind earlier writes.
    ResendBehindBacklog,
    /// A membership change never lengthens its pause in writing, so slow disks cannot catch up.
    KeepShortDrain,
    /// Learners do not log clock readings (ticks) more often after a lease is granted or before it
    /// expires.
    TickSlowlyAlways,
    /// A learner sends its oldest snapshot and all later slots, in place of its current state.
    SendOldestSnapshot,
    /// A learner asks again for lost values that are still arriving.
    AskValuesWhileArriving,
    /// A learner that is far behind asks the leader to propose the missing slots again, although
    /// another learner has them.
    ResolveLongLag,
    /// An archiver does not notice that the storage bucket has lost objects.
    ListChainOnce,
    /// Extracting a backup reports the archive as damaged when its storage bucket merely does not
    /// respond.
    CallOutageDamage,
    /// Extracting a backup from an archive with two diverging histories picks one without asking
    /// the operator.
    MixHistories,
    /// If a backup chain is damaged, extracting a backup does not try another chain that ends a
    /// little earlier.
    TryOneChain,
    /// A delayed request to extend a login revives the login after it has expired.
    ReviveLogin,
    /// A node extends a login's lifetime only in its own memory, and not in the log.
    ProlongOnlyHere,
    /// A learner extends the lifetime of logins before all learners support that.
    ProlongBeforeFormat,
    /// A restored learner sends the restored state to other learners before it has stored the first
    /// epoch.
    ShareBackupEarly,
    /// A restored learner that has lost its segments treats its own cluster as a foreign cluster.
    DisownRestored,
    /// A proposer answers each refusal to form a cluster with new requests.
    FormAtEachAnswer,
    /// A new machine votes before it runs.
    AddAsVoter,
    /// A machine gets its vote before its own learner has caught up.
    PromoteBehind,
    /// A change of the machines is confirmed before a quorum has joined the new epoch.
    AnswerRemoveAtSeal,
    /// A leader responds to a membership call without confirming with a quorum that its table of
    /// machines is current.
    JoinFromOldTable,
    /// A new machine gets the number of a removed one.
    ReuseNumber,
    /// A machine that does not vote can lead.
    LeadWithoutVote,
    /// Machines connect to a newly added machine before it has joined.
    DialBeforeStart,
    /// The leader sends the nodes' shared key to the address of a machine that has already joined,
    /// where a foreign process may now listen.
    KeyAfterStart,
    /// The first table of machines is built from the leader's configuration file, without the
    /// agreement of a majority.
    TableFromOneFile,
    /// A configuration file that is older than the table of machines is treated as an edit of that
    /// table.
    OldFileIsAnEdit,
    /// The configuration of a single machine changes the table of machines, without the agreement
    /// of a majority.
    CopyMovesItself,
    /// When a machine moves, the others stop using its old address before it responds at the new
    /// address.
    MoveAtOnce,
    /// A removed machine is admitted again when a new machine has been given its node ids.
    AdmitByNodeId,
    /// No node sends the epoch to a machine that knows none of the current members.
    LeaveSleeperAlone,
    /// A machine adopts the table of machines of another cluster.
    EpochFromStranger,
    /// A transaction is applied again although its idempotency key is remembered.
    IgnoreTxnKey,
    /// Another transaction with the same idempotency key gets the outcome of the first one.
    KeyForAnyTxn,
    /// A snapshot lacks the idempotency keys of transactions.
    ForgetReceipts,
    /// The outcome of a transaction is not remembered under its idempotency key if its conditions
    /// did not hold.
    ForgetElse,
    /// A transaction that the store refuses still appends its values.
    AppendWhenRefused,
    /// A transaction's condition on the last index of the list of values always holds.
    IgnoreLastIndex,
    /// A stored log entry does not record which branch of a transaction has appended its values.
    StoreWrongBranch,
    /// The values of transactions are not copied into value files and backups.
    DropTxnValues,
    /// Values that transactions append count towards the eviction of sessions, although the thread
    /// that renews leases during a slow slot cannot count them.
    AgeByTxnValues,
    /// A transaction that appends values or has an idempotency key is applied before its format
    /// version is active.
    ExtrasBeforeFormat,
    /// A member that already has data refuses to start because its list of initial members names
    /// only itself.
    ListOverData,
    /// A machine whose join was interrupted forms a cluster.
    ForgetJoining,
    /// A node starts with the data directory of one member at the address of another member.
    StartAtAnyAddress,
    /// A removed machine keeps serving its callers.
    ServeWhenRemoved,
    /// An accidentally formed second cluster keeps serving after a member of the original cluster
    /// has contacted it.
    ServeSecondCluster,
    /// An empty machine that forms a cluster alone serves callers without listening for the members
    /// of an older cluster.
    ServeBeforeListening,
    /// An accidentally formed second cluster serves callers again after a restart.
    ForgetSecondCluster,
    /// The only member of a cluster refuses to start if it is told to join machines that are not
    /// running.
    RefuseLongerList,
    /// The only member of a cluster starts although a listed peer belongs to another cluster.
    ServeBesideListedCluster,
    /// The only member of a cluster ignores a listed peer of another cluster that responds only
    /// after the start.
    AskListedPeersOnce,
    /// An outdated configuration file that lists a removed machine evicts the machine that now has
    /// the same address.
    OldLineEvicts,
    /// An edit of the configuration file removes machines although another line of the same edit is
    /// invalid.
    ApplyHalfAnEdit,
    /// When the names in a list of initial members have shifted by position, members are moved to
    /// each other's addresses.
    MoveByShiftedName,
    /// A new machine does not learn the old address of a member that is about to move.
    HideOpenMove,
    /// An edit of the configuration file removes a running voter that a call has added.
    FileEvictsCalledVoter,
    /// An edit that was held because its machine was running is applied once that machine is down.
    ForgetHeldRemoval,
    /// A held removal is applied once somebody adds an unrelated machine to the same old file.
    AdditionReleasesHold,
    /// An edit of the configuration file removes a voter that a call has added while it restarts.
    TrustBriefAbsence,
    /// When a cluster restarts with an old file, that file removes the machines that start late.
    TrustAbsenceAfterStart,
    /// An edit that replaces a voter that a call has added waits for an operator.
    HoldReplacement,
    /// `members apply` reports success without applying a held edit that removes the leader.
    ApplyOnlyOwnEdit,
    /// A leader keeps leading although the other proposers' files remove it.
    RemovedLeaderStays,
    /// A call is repeated at the next leader as if no earlier leader could have carried it out.
    ForgetBegunCall,
    /// A repeated call is refused while the change that its first attempt began can still finish.
    RefusePendingCall,
    /// A call that removes several machines removes them in separate changes.
    RemoveOneByOne,
    /// A request to change the members reports success as soon as the change has begun.
    AnswerChangeAtOnce,
    /// `members add` cannot bring back a machine of the file that a call has removed.
    NeverRelist,
    /// Each clock reading (tick) gets a slot of its own at once, so small writes never find the
    /// leader idle.
    TickAtOnce,
    /// The leader proposes every clock reading (tick) that names the same predecessor, although
    /// only the first has an effect.
    KeepEveryTick,
    /// Lease renewals are queued behind the writes.
    RenewBehindWrites,
    /// Gateways and leaders keep 16 MiB in flight, however slow the links are.
    IgnoreThroughput,
    /// A gateway sends a queued write that can no longer finish before its deadline.
    SendTooLate,
    /// Phase 1 is given up while slow disks write the promises.
    KeepShortPhase1,
    /// A leader with long round trips to its quorum still proposes one slot at a time, and has only
    /// one learner count the votes.
    IgnoreDistance,
    /// A slow or distant leader never hands over by itself.
    StayWhenSlow,
    /// A proposer times its probes from when it sends them, and so misses its own stalls.
    HideOwnStalls,
    /// The leader compares the proposers without the times of the acceptors' disks.
    IgnoreLeadersDisk,
    /// The leader assumes that a disk whose votes it has not timed is fast.
    TrustUntimedDisk,
    /// A busy leader blames its links for the whole time of the other machines' disks.
    ExcuseRemoteDisks,
    /// A leader hands over because of a delay that its load causes.
    BlameLeaderForLoad,
    /// A far leader excuses its distance with the work that waits because of that distance.
    BlameLoadForDistance,
    /// A leader hands over as soon as another proposer seems faster.
    HandOverForHiccup,
    /// A leader hands over to a proposer that has not measured its round trips again.
    TrustOldReport,
    /// A leader hands over to a proposer that stalls as much, but at luckier moments.
    TrustLuckyStalls,
    /// The pause after an automatic handover does not grow.
    KeepHandingOver,
    /// The pause after an automatic handover grows although the former leader has stayed slow.
    PauseAfterUsefulHandover,
    /// A leader that an operator has chosen hands over by itself.
    OverruleOperator,
    /// The proposer with the lowest id succeeds a leader, however far away it is.
    SucceedById,
    /// A leader appoints a proposer that has just started, although it knows that another is fast.
    AppointUnmeasured,
    /// A leader forgets that a proposer is far while a near machine restarts.
    ForgetSlowProposer,
    /// The leader takes its quorum for near, although the disk of the near acceptor hangs.
    CountHungDiskAsNear,
    /// A former leader that is refused runs phase 1 without asking whether there is a leader.
    PrepareWithoutPreVote,
    /// The leader repeats phase 1 for a learner that returns, although another learner has the
    /// slot.
    ElectForLateLearner,
    /// The leader delays its requests to a nearby acceptor, while a distant acceptor gets each
    /// write at once.
    WaitForFarAcceptor,
    /// A round-trip time near the threshold makes the leader switch back and forth between its
    /// modes for near and distant acceptors.
    FlapWithDistance,
    /// A learner with long round trips to its quorum still runs only one quorum query for
    /// linearizable reads at a time.
    ReadInTurn,
    /// A query of the acceptors also serves the linearizable reads that arrived after the query
    /// began.
    CountOlderRound,
    /// A cluster that was restored only as a rehearsal (a drill) may write into the backup archive
    /// of the real cluster.
    ArchiveTheDrill,
    /// A learner fetches a value that it already has or is receiving, before its slot is chosen.
    FetchOwnValue,
    /// A proposer stops waiting for replies that need a long round trip.
    ElectOnlyNearby,
    /// A gateway whose queue is full of writes refuses lease renewals too.
    CrowdOutRenewals,
    /// A new leader keeps the term number that etcd's clients saw under the old leader.
    KeepTerm,
    /// A snapshot omits the term number that etcd's clients see.
    ForgetTerm,
    /// A stale learner's response carries the term number that another learner has announced.
    BorrowTerm,
    /// A restored cluster continues with the term number in its backup, and so repeats terms.
    RepeatTerms,
    /// Calls of etcd's API fail as soon as their node loses contact with the cluster, however
    /// briefly.
    FailInShortBreak,
    /// The limit on the number of revisions never compacts the history.
    KeepAllRevisions,
    /// Values lose the leader's timestamp when they move into a value file or a backup.
    DropStamp,
    /// A named value is appended before the format version that allows names is active.
    NameBeforeFormat,
    /// A read of the list of values returns a value's name as a part of the value's JSON.
    ShowNameAsValue,
    /// A read that filters values by a name prefix also returns values with other names.
    MatchAnyName,
    /// The error for a reused idempotency key does not report the outcome of the key's first use.
    HideFirstOutcome,
    /// A user gets a second token before all learners can store one.
    RotateBeforeFormat,
    /// A lagging node still accepts writes with a token that a token rotation has revoked.
    KeepOldToken,
    /// A token is removed because the file of one machine lacks it.
    RemoveOnOneVote,
    /// An empty or foreign file on the only machine removes all tokens.
    RemoveByEmptyFile,
    /// A token is removed again by votes from before its readmission.
    CountOldTokenVotes,
    /// A removal of a token is applied before format version 12.
    RemovalBeforeFormat,
    /// A snapshot leaves out the removed tokens.
    SnapshotWithoutRemovals,
    /// A restore ignores the removed tokens in the old data.
    ReviveRemovedTokens,
    /// During a steady flow of writes, a learner does not notice that the round trips to its quorum
    /// have become long.
    StayNearBesideWrites,
    /// A client node asks the learners in the order of their ids, although another one is faster.
    AskLearnerById,
    /// A client node turns to another learner as soon as that one has been faster once.
    ChangeLearnerAtOnce,
    /// A client node keeps changing its learner, because its own reads slow the one that it asks.
    FleeOwnLoad,
    /// The second attempt of a read cancels the first.
    CancelFirstAttempt,
    /// The second attempt of a read begins after a fixed time, however long reads normally take.
    HedgeAfterFixedTime,
    /// Watches stay with a learner that is clearly slower than another.
    WatchAtSlowLearner,
    /// Watches move to a faster learner in the middle of a large revision, which ends their stream.
    MoveWatchesMidRevision,
    /// A learner waits for a lost value for as long as it hears the leader.
    AwaitLostValue,
    /// A proposer whose election timed out on a hanging disk begins the next election before other
    /// proposers get a chance.
    HoldElectionAgain,
    /// A node looks for a relay while heartbeats are only queued behind long messages.
    DetourOnFullLink,
    /// An archiver believes that a chain of incremental backups continues after it has ended.
    ForgetChainEnd,
    /// A learner writes nothing until its disk has space for its whole backlog.
    WriteBacklogAtOnce,
    /// An archiver that stops relies on an old listing of the stored backups, instead of listing
    /// them again.
    StopWithoutListing,
    /// An archiver reports its backup chain as complete after checking only the first of the
    /// objects that may be missing.
    JudgeOneObject,
    /// An archiver that stops does not notice that its last incremental backup is not stored.
    StopWhileBehind,
    /// An archiver does not report that a backup chain has ended if the storage bucket fails at the
    /// same time.
    HideChainEnd,
    /// A rollout restarts a node although a node that needs no restart is away.
    RestartBesideAwayNode,
    /// A rollout counts a ready pod as back, although the leader does not reach it.
    TrustReadyPod,
    /// A rollout restarts an acceptor that is not ready but votes, while another node is away.
    RestartUnreadyVoter,
    /// A rollout goes on although a restarted node lacks its link to a proposer.
    RestartWithoutLinks,
    /// A rollout restarts nodes while the members change.
    RestartDuringChange,
    /// A rollout restarts nodes of a working cluster while it sees no leader.
    RestartWithoutLeader,
    /// The controller restarts an acceptor whose vote the quorum needs.
    RestartNeededVoter,
    /// A rollout stops a removed node that is still a member.
    StopMember,
    /// A rollout does not wait until the running nodes have the file.
    IgnoreLateFile,
    /// A rollout stops a removed node as soon as the leader has confirmed the members once.
    StopAfterOneConfirmation,
    /// A rollout stops the last working node of a role before its successor works.
    StopBeforeSuccessor,
    /// The controller restarts or deletes a Deployment that a person has made.
    TouchHandMadeNode,
    /// The controller creates a Deployment again that a person has deleted.
    RecreateDeletedNode,
    /// The controller creates a node with a name or an id that has had a volume.
    ReuseVolume,
    /// The controller replaces the accepted copy with a file that no node has accepted.
    AcceptUnusableFile,
    /// The controller acts although the proposers run another image.
    ActWithOtherImage,
    /// The controller acts while all nodes are scaled to zero.
    ActWhileScaledDown,
    /// A rollout restarts or stops a node whose volume claim is being deleted.
    EndPodOfDeletedClaim,
    /// An operator takes the Lease while another operator holds and renews it.
    TakeHeldLease,
    /// A member starts its nodes although etcd has run beside its data.
    StartBesideEtcd,
    /// A member finishes a takeover although etcd has run after some of its files were moved.
    FinishBesideEtcd,
    /// A member finishes a takeover with its stored decision, without reading etcd's log again.
    TrustStoredDecision,
    /// A takeover chooses the longest log, whatever the term of its last entry.
    ChooseLongestLog,
    /// A takeover accepts the log of a member of another etcd cluster.
    ChooseOtherCluster,
    /// A takeover goes on while a member is silent or still runs etcd.
    TakeOverWithoutAll,
    /// A takeover begins although a member knows no other member that lists the chosen one.
    IgnoreLaggingMember,
    /// A takeover goes on although the chosen log ends in an unfinished change of the members.
    IgnoreOpenMemberChange,
    /// A takeover counts etcd's non-voting members towards the majority.
    CountEtcdLearners,
    /// A takeover goes on although no majority of the members has a log.
    TakeOverFromMinority,
    /// After a takeover, the term begins above that of the chosen member, but not of all members.
    TermOfSourceOnly,
    /// A takeover keeps an import although etcd has run since.
    KeepOutdatedImport,
    /// A takeover goes on although a database has a higher revision than the import.
    IgnoreHigherRevision,
    /// A takeover fences etcd before the import has succeeded.
    FenceBeforeImport,
    /// A takeover is decided while etcd can still start on a member.
    DecideBeforeFences,
    /// A member finishes a takeover although its log has changed since the decision.
    FinishWithChangedLog,
    /// The chosen member keeps its decision although another log has changed since.
    KeepOutdatedDecision,
    /// The chosen member starts its nodes before the other members know its decision.
    SourceFinishesFirst,
    /// A learner uses a block of the index of names without checking its checksum.
    TrustNameBlock,
    /// A learner keeps an index of names that was built before a restore.
    KeepNamesAfterRestore,
    /// The index of names claims to cover a value that could not be read.
    CoverUnreadable,
    /// A search of the index that stops at its limit claims to be complete.
    SkipBeyondLimit,
    /// The index of names takes the last event of a span for its newest one.
    TimesOnlyRise,
    /// A reader whose next value is deleted goes on at the oldest value.
    ResumeAfterDeleted,
    /// A stream that resumes beyond the end of the list waits there.
    AwaitLostIndex,
    /// A stream that resumes inside a gap goes on after the gap.
    ResumeInsideGap,
    /// A cursor from before a restore is used without a check.
    TrustOldCursor,
    /// A cursor is checked only after a restore, and not after the volumes were put back.
    TrustSameHistory,
    /// A learner appends a line of a stream before the line that precedes it.
    IgnorePreviousLine,
    /// A gateway sends several lines of a stream at once before format version 12.
    PipelineLinesBeforeFormat,
    /// A gateway sends further lines of a stream after one has failed.
    ContinueFailedStream,
    /// A gateway sends the guards of a write before format version 12.
    GuardsBeforeFormat,
    /// All callers share the idempotency keys of writes to the list.
    ShareKeys,
    /// A retry is not recognised if only one of the two attempts names the owner of its key.
    MissUnownedKey,
    /// A learner appends a line of a file again once the line's idempotency key has expired.
    AppendFileAgain,
    /// A learner that loads a snapshot forgets how far each file was appended.
    ForgetFiles,
    /// A learner applies a request with a signature before format version 11.
    SignatureBeforeFormat,
    /// A learner records the time of a version before format version 11.
    TimeBeforeFormat,
    /// A learner that loads a snapshot gives each version the time of the previous one.
    ShiftAuthorTimes,
    /// The deletions of an expired lease are not marked as such.
    UnmarkedExpiry,
    /// A transaction that also uses the list of values loses its author.
    ExtrasLoseAuthor,
    /// The leader does not contact an acceptor that has missed its removal.
    IgnoreRemovedAcceptor,
}
