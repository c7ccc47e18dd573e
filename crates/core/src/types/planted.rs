//! Planted bugs: deliberate errors that show whether the simulator's checks can fail. No released
//! build contains them.
//!
//! To add a bug, add a variant to the list below, and make the faulty branch in the core depend on
//! `planted(Bug::…)`. Import both names from this module. `types::Bug` is a frozen copy of the list
//! for released callers, and never grows.
//!
//! `planted` decides whether a faulty branch runs. In a normal build it returns the constant
//! `false`, so the compiler removes the branch. The daemon refuses to compile with `cfg(planted)`
//! (`src/main.rs`). `cargo museum` builds the core with it, plants one bug after the other, and
//! counts how many seeds the simulator needs until one of its checks fails.

macro_rules! bugs {
    ($($(#[doc = $what:literal])+ $bug:ident,)+) => {
        /// A bug that `cargo museum` can plant.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        #[non_exhaustive]
        pub enum Bug {
            $($(#[doc = $what])+ $bug,)+
        }

        impl Bug {
            /// All bugs, in the order in which the protocol reaches their places.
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
    /// A new leader refuses requests to the keys before it knows the format version in force.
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
    /// An idle acceptor reports its highest vote for an epoch in which it does not vote.
    IdleInAnyEpoch,
    /// An acceptor that joins the next epoch keeps its votes of the last one.
    KeepVoidVotes,
    /// An acceptor forgets its votes when its current epoch is announced to it again.
    ForgetWhenToldAgain,
    /// After a restart, an acceptor treats votes of an earlier epoch as votes of the current epoch.
    RestoreOldVotes,
    /// An acceptor on an old copy of its directory votes, although others remember later votes.
    VoteOnOldCopy,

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
    /// A new leader proposes new commands from the first open slot on.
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
    /// An empty cluster is formed with a learner that was made to join another one.
    FormWhileJoining,
    /// A leader ends the epoch before the learners have on disk what the acceptors will forget.
    SealBeforeStored,
    /// A leader that ends the epoch counts what learners reported before it had asked.
    CountOldReports,
    /// A leader that has ended the epoch fills later slots when a learner asks for them.
    FillAboveSeal,
    /// A new leader proposes a seal again although an earlier leader had found that it was not
    /// chosen.
    ProposeVoidSeal,
    /// A new leader treats a seal in a trimmed slot as possibly chosen.
    ProposeTrimmedSeal,
    /// Phase 1 of an epoch covers slots of the previous epoch.
    PrepareBelowSeal,
    /// A new leader proposes nothing until a command comes, so a seal that it has not seen can
    /// still be chosen.
    LeadInSilence,
    /// A leader that has handed over without stopping never tries to lead again.
    RestAfterHandOver,
    /// A proposer treats every difference between its configuration file and the members as an
    /// edit.
    FollowUneditedFile,
    /// A leader follows an edit of its file before the other proposers have the same file.
    FollowOneFile,
    /// A leader records an edit that no running proposer has seen, and does not apply it.
    ForgetEdit,
    /// A leader applies the recorded file again after a command has changed the members.
    UndoCommand,
    /// A seal changes the members for a file, and leaves the record to a later slot.
    SealWithoutRecord,
    /// Proposers apply their file although most proposers of the recorded one lack it.
    FollowWithoutMajority,
    /// A leader counts what a proposer said about its file before the last record.
    CountOldFile,
    /// Nodes keep dialling a dead node at an address that now belongs to another node.
    CallFormerNode,
    /// A machine that is neither listed nor a member still takes part.
    AdmitRemoved,
    /// A machine is refused as soon as the file omits it, although its acceptor still votes.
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
    /// A linearizable read joins a round that began before it arrived.
    ReadJoinsRound,
    /// A linearizable read is answered before the learner has delivered all that it must contain.
    ReadUndelivered,
    /// A linearizable read that waits for the last slot of an epoch is answered there, although
    /// later writes may have been answered in the next epoch.
    AnswerAtSeal,
    /// A learner that began with an empty directory answers stale reads before it has caught up.
    ServeWhileEmpty,
    /// A learner counts votes of the last epoch by the quorums of the next one.
    KeepUncountedVotes,
    /// A learner admits a stale read without checking that it has caught up.
    AdmitEveryStaleRead,
    /// A stale read does not wait for the index that its caller has asked for.
    IgnoreAfter,
    /// A learner reports a write as not applied although it may be in a deleted slot.
    DenyDeleted,
    /// A learner sends no entry to another learner if the first one is larger than a page.
    StallAtLargeEntry,

    /// A learner deletes slots that it needs to start again.
    DeleteNeeded,
    /// A learner sends the entries of its value files, which omit writes to keys, as complete
    /// slots.
    SendVolumeAsSlots,
    /// A value file also gets the values of writes that were not applied.
    MoveRefusedValues,
    /// A checkpoint does not list the value files.
    ForgetVolumes,
    /// A learner deletes a snapshot that another one is fetching.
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
    /// A restored cluster uses indices again that callers may have seen.
    ReuseIndices,
    /// The first leader of a restored cluster does not propose the jump of the revisions.
    LeadWithoutJump,
    /// A linearizable read in a restored cluster is answered before the revisions have jumped.
    ReadBeforeJump,
    /// A learner raises the revision although older programs refuse that request.
    RaiseBeforeFormat,
    /// An import raises the revision and compacts the history although the revision is higher.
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

    /// A request to the keys that arrives twice is applied twice.
    RepeatRequest,
    /// The time to live of a lease is counted from its grant instead of from a later tick.
    LeaseFromGrant,
    /// The time to live of a lease is counted from the next tick, which may be older than the
    /// grant.
    LeaseFromNextTick,
    /// A renewal does not change when a lease ends.
    KeepOldDeadline,
    /// The first tick after an outage advances the lease clock by the whole outage.
    JumpOverOutage,
    /// A learner that starts from its checkpoint has forgotten the leases that have no deadline
    /// yet.
    ForgetNewLeases,
    /// The holder of a lease is told the full time to live, however late the response is.
    TellFullTime,
    /// The response to a watch ends within a revision, and the next response begins after that
    /// revision.
    SplitRevision,
    /// A caller with prefixes can use a lease that has keys outside of them.
    UseSharedLease,

    /// The quota of the keys applies to slots before format version 7.
    QuotaBeforeFormat,
    /// A leader proposes the default for a setting of the keys that its file does not name.
    ProposeUnnamedQuota,
    /// A command replaces the quota although that has changed since the leader saw it.
    ReplaceChangedQuota,
    /// The keys take the bytes that are reserved for the history.
    TakeHistoryReserve,
    /// The count of the history's bytes falls only as the memory is freed.
    CountUntilFreed,
    /// A checkpoint has compacted versions that wait to be freed.
    SaveUnfreed,
    /// A learner lets history expire that is not old yet.
    ExpireEarly,

    /// A current watch reads its events from the history.
    CurrentReadsHistory,
    /// A watch becomes current when it still lacks the hub's newest revision.
    CurrentTooEarly,
    /// A watch becomes current only after the hub's next revision.
    CurrentTooLate,
    /// A watch stays current when its learner takes over a snapshot.
    CurrentAcrossSnapshot,
    /// An announcement moves the position of a watch that is catching up.
    AnnounceToAll,
    /// A hub answers a request for progress although events of that stream are still to be sent.
    ProgressOvertakes,
    /// A client node forgets at a failover which revisions a stream was told.
    ProgressFalls,
    /// The progress of a stream can be lower than the revision before the start of a watch.
    ProgressBelowStart,
    /// The progress of a stream can be lower than a write that its node has already confirmed.
    ProgressBelowAnswer,
    /// A watch with a start revision is created at a lower revision than its node has already
    /// returned.
    CreatedBelowAnswer,
    /// A client node passes on other notices between the pieces of a revision.
    NoticeBetweenPieces,
    /// A stream borrows the whole budget, although its caller does not read.
    BorrowWhileStalled,
    /// A hub whose learner reaches no quorum keeps confirming its revision.
    ConfirmWhileCutOff,

    /// A gateway says that a command was not applied, although it may have been proposed.
    DenyInDoubt,
    /// A gateway opens a session again while the first attempt may still be chosen.
    ReopenSession,
    /// A gateway with an evicted session repeats a possibly applied command under a new name.
    RenameInDoubt,
    /// A gateway that was cut off does not notice that a leader is back.
    StayCutOff,
    /// A gateway that is cut off lets new writes wait.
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
    /// A leader does not tell a learner what is chosen, although the learner sees too few votes.
    LeaveLearnerStuck,
    /// A leader proposes a command that is too large for a message or a segment.
    ProposeTooLarge,
    /// A leader fills a batch beyond what a message or a segment can take.
    OverfillBatch,
    /// Journal recovery mistakes bytes inside a value for the header of a batch.
    FrameInValue,
    /// A reader mistakes zeros for the end of a segment, and continues with the next segment.
    ZerosEndSegment,
    /// A learner that has lost the start of its log deletes its value files.
    TidyWithoutStart,
    /// A learner that has received a damaged snapshot does not report it, and requests it again.
    RetrySameSender,
    /// A learner deletes a damaged file, with its intact parts, before it has another copy.
    DeleteBeforeRepair,
    /// A learner reports slots as durable although it could not restart with them.
    DurableWhileDamaged,
    /// A learner gives up its state because one other learner differs.
    MinorityWins,
    /// An acceptor deletes its damaged journal before a seal has replaced it.
    DropJournalBeforeSeal,
    /// A node writes without checking that its disk has space.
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
    /// A new cluster waits a whole round for a learner that starts after the proposer.
    AskLearnerLate,
    /// After the leader is killed, all proposers begin an election at once.
    SucceedTogether,
    /// A pre-vote responder that notices a broken link late is not asked again.
    AskOnce,
    /// Pre-vote replies from different times are added up to a quorum that has no leader.
    AddOldAnswers,
    /// On slow disks, each successor of a killed leader interrupts the one before it.
    SucceedInSilence,
    /// A learner waits for slots that only a replaced leader would have sent.
    AwaitOldLeader,
    /// A learner fetches the same votes again and again while their slot is not chosen.
    FetchUnchosen,
    /// After lost requests, a learner fetches votes although it was offered a snapshot.
    FetchDespiteOffer,
    /// A learner takes one useless snapshot after the other, and never asks the acceptors.
    TakeOffersForEver,
    /// While the gossip of any node is overdue, all nodes of a process gossip at their full rate.
    GossipStorm,
    /// A leader repeats a slow phase 1 for its learners without a pause.
    RepeatPhase1AtOnce,
    /// An idle leader that is cut from its successor never finds out that it was replaced.
    LeadBesideSuccessor,
    /// After a restart, a pre-vote responder denies that there is a leader before it can have heard
    /// one.
    ForgetLeaderAtStart,
    /// A leader that was just elected competes with a rival of the same election.
    FightRival,
    /// A new leader competes with a rival of the same election if slow links or disks delay the
    /// refusal.
    FightFarRival,
    /// During a long slot, a lease is renewed although it was revoked meanwhile.
    RenewRevoked,
    /// During a long slot, a lease is renewed although it has expired meanwhile.
    RenewExpired,
    /// During a long slot, a caller renews a lease that has got another caller's key meanwhile.
    RenewShared,
    /// A range continues at the newest revision of another learner.
    ResumeAtOtherRevision,
    /// A range continues after the part in which its learner failed.
    SkipPart,
    /// A serializable read uses the reply of a second learner, although that learner lags.
    StaleHedge,
    /// A linearizable read on a node that is cut off waits for its whole timeout.
    ReadWhileCutOff,
    /// A learner applies a write that an old table of users has admitted.
    ApplyOldVersion,
    /// A learner answers a read that an old table of users has admitted.
    ReadWithOldTable,
    /// A node refuses a caller without confirming its table of users.
    RefuseWithOldTable,
    /// A node that has no table of users yet admits everybody.
    NoTableIsOpen,
    /// A snapshot lacks the table of users.
    SnapshotWithoutUsers,
    /// A login stays valid after a change of the password.
    LoginSurvivesPassword,
    /// A user that may only write a key gets its previous value.
    PreviousWithoutRead,
    /// A user's pass stays valid when one of its roles loses a permission.
    KeepOldPass,
    /// A node takes an older table of users from a learner that lags.
    TakeOlderTable,
    /// An archiver continues after an increment that the bucket has not stored.
    AdvanceBeforeStored,
    /// A chain gets its marker before its base is stored.
    CompleteBeforeBase,
    /// After a broken response, an archiver writes other bytes under the same names.
    ReuseObjectName,
    /// An extract mistakes a missing increment for the end of its chain.
    SkipHole,
    /// A chain continues although the cluster has chosen other slots before its end.
    JoinOtherHistory,
    /// An archiver asks for increments only when the base is stored.
    FollowAfterBase,
    /// Retention deletes the chains of another cluster.
    ExpireOtherCluster,
    /// Retention counts an incomplete chain among the two that stay.
    CountIncompleteChain,
    /// An extract includes the command that passes its revision.
    StopOneCommandLate,
    /// A restore from an archive ignores the revisions of its other chains.
    ForgetHighestRevision,
    /// Each restore from an archive counts the time since 2020 again.
    ForgetJumpedTime,
    /// Readers see a revision with only half of its changes.
    ShowHalfRevision,
    /// A learner applies a large transaction while older learners refuse it.
    LargeTxnBeforeFormat,
    /// An upgrade changes the cluster id that callers have seen.
    ChangeClusterId,
    /// An edit that a running proposer has seen needs no majority of the recorded proposers.
    TrustSeenEdit,
    /// A gateway whose memory is rolled back gives new commands the ids of old commands.
    CountWithoutTags,
    /// A gateway whose memory is rolled back keeps sending messages that the leader drops as old.
    StayMuteAfterRollback,
    /// A gateway whose memory is rolled back treats a forgotten command as never applied.
    ResendAfterRollback,
    /// Learners that differ without a majority still confirm writes.
    ConfirmInDispute,
    /// A learner with holes lets a change remove the only learner that can fill them.
    StoredWithHoles,
    /// An acceptor mistakes an unreadable block after its last intact batch for the end of its
    /// journal.
    UnreadableIsEnd,
    /// An acceptor passes over a closed segment whose votes are not trimmed.
    SkipUntrimmedSegment,
    /// A node never reads a file again after a read error.
    NeverReread,
    /// An acceptor that has resumed its identity ignores an epoch that names its standby.
    ForgetStandby,
    /// An acceptor gives up its journal for an epoch that is over.
    AdoptForOldEpoch,
    /// An acceptor keeps trimmed votes from a learner that has lost their slots.
    HideTrimmedVotes,
    /// A recovery takes the oldest vote of a slot.
    RecoverLowestBallot,
    /// A learner never returns to a checkpoint that it once could not read.
    LeaveStateAside,
    /// A repair deletes an old file before the log has all its slots.
    DropAsideEarly,
    /// A repair keeps all old files until it has copied the whole list.
    CopyWholeList,
    /// A learner keeps the older state of another one, although it can read its own again.
    KeepOlderState,
    /// A learner asks again for a page that is still arriving.
    AskWhileArriving,
    /// A learner takes every page of a long lag from all acceptors.
    FetchFromAll,
    /// Leaders and gateways resend writes that wait behind earlier ones.
    ResendBehindBacklog,
    /// A change of the members never gives slow disks more time.
    KeepShortDrain,
    /// Ticks stay slow after a grant and before an expiry.
    TickSlowlyAlways,
    /// A learner sends its oldest snapshot and all later slots, in place of its current state.
    SendOldestSnapshot,
    /// A learner asks again for lost values that are still arriving.
    AskValuesWhileArriving,
    /// A learner lets the leader propose a long lag again, although another learner has it.
    ResolveLongLag,
    /// An archiver does not notice that the bucket has lost objects.
    ListChainOnce,
    /// An extract reports a bucket that does not respond as damaged.
    CallOutageDamage,
    /// An extract chooses between two histories by itself.
    MixHistories,
    /// After damage, an extract overlooks a chain that ends a little earlier.
    TryOneChain,
    /// A use that is written late brings an expired login back.
    ReviveLogin,
    /// A node prolongs a login only in its own memory.
    ProlongOnlyHere,
    /// A learner prolongs logins before all learners can.
    ProlongBeforeFormat,
    /// A restored learner passes its backup on before it has stored the first epoch.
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
    /// A leader responds to a call about the machines without confirming its table with a quorum.
    JoinFromOldTable,
    /// A new machine gets the number of a removed one.
    ReuseNumber,
    /// A machine that does not vote can lead.
    LeadWithoutVote,
    /// Machines dial an entry that has not joined.
    DialBeforeStart,
    /// The leader sends the key to the address of a machine that has joined before.
    KeyAfterStart,
    /// The first table is made from the leader's file alone.
    TableFromOneFile,
    /// A file that lags behind the table counts as an edit.
    OldFileIsAnEdit,
    /// One machine's file or flags change the table.
    CopyMovesItself,
    /// Machines leave an old address before the new one answers.
    MoveAtOnce,
    /// A removed machine is let in when a new one has its node ids.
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
    /// A transaction whose conditions did not hold is not remembered.
    ForgetElse,
    /// A transaction that the store refuses still appends its values.
    AppendWhenRefused,
    /// The condition on the last index of the list always holds.
    IgnoreLastIndex,
    /// A stored entry does not say which branch of a transaction has appended.
    StoreWrongBranch,
    /// The values of transactions are not copied into value files and backups.
    DropTxnValues,
    /// The values of transactions age the sessions, although the renewal responder cannot count
    /// them.
    AgeByTxnValues,
    /// A transaction with extras is applied before its format version is in force.
    ExtrasBeforeFormat,
    /// A member that has data refuses to start because its list of initial members is too short.
    ListOverData,
    /// A machine whose join was interrupted forms a cluster.
    ForgetJoining,
    /// The directory of one member starts at the address of another.
    StartAtAnyAddress,
    /// A removed machine keeps serving its callers.
    ServeWhenRemoved,
    /// An accidental second cluster keeps serving after a member of the first has reached it.
    ServeSecondCluster,
    /// The line of a former machine evicts the machine that has its address now.
    OldLineEvicts,
    /// The deletions of an edit are applied although another line of the edit is invalid.
    ApplyHalfAnEdit,
    /// A list whose names have shifted moves the members.
    MoveByShiftedName,
    /// A new machine does not learn the old address of a member that is about to move.
    HideOpenMove,
    /// A tick gets a slot at once, so small writes never find the leader idle.
    TickAtOnce,
    /// The leader proposes all ticks that follow the same one.
    KeepEveryTick,
    /// Renewals wait behind the writes.
    RenewBehindWrites,
    /// Gateways and leaders keep 16 MiB in flight, however slow the links are.
    IgnoreThroughput,
    /// A gateway sends a waiting write that can no longer finish in time.
    SendTooLate,
    /// Phase 1 is given up while slow disks write the promises.
    KeepShortPhase1,
    /// Far from its quorum, a leader still sends one slot at a time, to one counting learner.
    IgnoreDistance,
    /// A near acceptor stays a spare while a far one gets each write at once.
    WaitForFarAcceptor,
    /// A round trip near the limit switches the leader's mode back and forth.
    FlapWithDistance,
    /// Far from its quorum, a learner still runs one round of reads at a time.
    ReadInTurn,
    /// A quorum round also serves the reads that arrived after it began.
    CountOlderRound,
    /// A drill may write into the archive of the real cluster.
    ArchiveTheDrill,
    /// A learner fetches a value that it has, while the votes are on their way.
    FetchOwnValue,
    /// A proposer stops waiting for replies that need a long round trip.
    ElectOnlyNearby,
    /// A gateway that is full of writes refuses renewals too.
    CrowdOutRenewals,
    /// A new leader goes on in the term of the old one.
    KeepTerm,
    /// A snapshot lacks the term.
    ForgetTerm,
    /// The response of a stale learner gets the term that another learner has announced.
    BorrowTerm,
    /// A restored cluster goes on with the term of its backup.
    RepeatTerms,
    /// Calls of etcd's API fail as soon as their node is cut off.
    FailInShortBreak,
    /// No number of revisions ends the history.
    KeepAllRevisions,
    /// Values lose the leader's timestamp when they move into a value file or a backup.
    DropStamp,
    /// A value with a name is appended before its format version is in force.
    NameBeforeFormat,
    /// A read of the list shows the name as a part of the JSON.
    ShowNameAsValue,
    /// A filtered read returns the events of other prefixes too.
    MatchAnyName,
    /// The refusal of a reused idempotency key does not tell the first outcome.
    HideFirstOutcome,
    /// A user gets a second token before all learners can store one.
    RotateBeforeFormat,
    /// A node that lags can still write with a token that a rotation has ended.
    KeepOldToken,
    /// While writes flow, a learner does not notice that its quorum has become far.
    StayNearBesideWrites,
    /// A proposer that has waited in vain for a disk asks again before the others can.
    HoldElectionAgain,
    /// A node looks for a relay while heartbeats are only queued behind long messages.
    DetourOnFullLink,
    /// An archiver believes that a chain goes on after it has ended.
    ForgetChainEnd,
    /// A learner writes nothing until its disk has space for its whole backlog.
    WriteBacklogAtOnce,
    /// An archiver that stops relies on its last listing of the chain.
    StopWithoutListing,
    /// An archiver reports its chain as complete after checking only the first doubtful object.
    JudgeOneObject,
    /// An archiver that stops does not notice that its last increment is not stored.
    StopWhileBehind,
    /// An archiver does not report the end of a chain if the bucket fails in the same round.
    HideChainEnd,
}

/// Whether `bug` is planted. In this build, no bug ever is.
#[cfg(not(planted))]
#[must_use]
#[inline]
pub const fn planted(_: Bug) -> bool {
    false
}

/// Does nothing and returns `false`, because this build cannot plant bugs.
#[cfg(not(planted))]
#[must_use]
pub const fn plant(_: Option<Bug>) -> bool {
    false
}

#[cfg(planted)]
mod enabled {
    use std::cell::Cell;

    use super::Bug;

    thread_local! {
        static BUG: Cell<Option<Bug>> = const { Cell::new(None) };
    }

    /// Whether `bug` is planted on this thread.
    #[must_use]
    #[inline]
    pub fn planted(bug: Bug) -> bool {
        BUG.get() == Some(bug)
    }

    /// Plants `bug` on this thread, or removes the planted one. Returns `true`, because this build
    /// can plant bugs.
    #[must_use]
    pub fn plant(bug: Option<Bug>) -> bool {
        BUG.set(bug);
        true
    }
}

#[cfg(planted)]
pub use self::enabled::{plant, planted};

/// The functions that version 0.4.0 exported, which take its frozen list of bugs. A normal build
/// needs its own pair, because only there can they be `const`.
#[cfg(not(planted))]
pub(super) mod released {
    use crate::types::released_bugs::Bug;

    /// Whether `bug` is planted. In this build, no bug ever is.
    #[must_use]
    pub const fn planted(bug: Bug) -> bool {
        super::planted(bug.to_current())
    }

    /// Does nothing and returns `false`, because this build cannot plant bugs.
    #[must_use]
    pub const fn plant(_: Option<Bug>) -> bool {
        false
    }
}

#[cfg(planted)]
pub(super) mod released {
    use crate::types::released_bugs::Bug;

    /// Whether `bug` is planted on this thread.
    #[must_use]
    pub fn planted(bug: Bug) -> bool {
        super::planted(bug.to_current())
    }

    /// Plants `bug` on this thread, or removes the planted one. Returns `true`.
    #[must_use]
    pub fn plant(bug: Option<Bug>) -> bool {
        super::plant(bug.map(Bug::to_current))
    }
}

#[cfg(all(test, not(planted)))]
mod tests {
    use super::*;

    /// This must be a constant, so that the compiler removes the branches.
    const NEVER: bool = planted(Bug::AnswerBeforeSync);

    #[test]
    fn a_normal_build_contains_no_planted_bug() {
        const { assert!(!NEVER, "a constant") };
        for &bug in Bug::ALL {
            assert!(!plant(Some(bug)), "{} was planted", bug.name());
            assert!(!planted(bug), "{} is there", bug.name());
        }
    }

    #[test]
    fn every_bug_says_what_it_does() {
        for bug in Bug::ALL {
            assert!(bug.what().ends_with('.'), "{}: {}", bug.name(), bug.what());
        }
    }
}
