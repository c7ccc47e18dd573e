//! Which directed case shows which planted bug.

use std::collections::BTreeSet;

use paxosd_core::types::planted::Bug;

use super::{
    addresses, appends, archive, backlogs, compactions, directed, files, journals, lags, renewals,
    repairs, restore_chains, restores, rollbacks, stalls, terms, tokens, upgrades, users,
};
use crate::kv::{
    a_move_of_the_watches_ends_no_stream, progress_does_not_fall_at_a_failover,
    watches_move_to_a_faster_learner,
};
use crate::oracle::Violation;
use crate::rollout::first_seeds_hold;
use crate::straggler::leaders;
use crate::{
    bulk, distance, events, fleet, learner_choice, mounts, old_copies, removals, runner, slow,
    takeover, transit,
};

/// A case, and the bug that it shows.
#[derive(Debug, Clone, Copy)]
pub struct Case {
    /// Without the rule, the code has this bug.
    pub bug: Bug,
    /// Plays the case.
    pub play: fn(),
}

/// Plays each case without its bug, on all cores, and returns those that break a rule. A case that
/// shows several bugs is played once.
#[must_use]
pub fn broken_cases() -> Vec<(Bug, Violation)> {
    let mut seen = BTreeSet::new();
    let cases: Vec<&Case> = CASES.iter().filter(|case| seen.insert(case.play)).collect();
    let mut broken = Vec::new();
    runner::on_all_cores(
        cases,
        |case| runner::catch(case.play).err().map(|violation| (case.bug, violation)),
        |outcome| broken.extend(outcome),
    );
    broken
}

/// All cases.
pub const CASES: &[Case] = &[
    Case { bug: Bug::IgnorePreviousLine, play: appends::a_line_waits_for_a_lost_line_before_it },
    Case {
        bug: Bug::PipelineLinesBeforeFormat,
        play: appends::a_line_waits_for_a_lost_line_before_it,
    },
    Case {
        bug: Bug::ContinueFailedStream,
        play: appends::a_stream_ends_with_its_first_failed_line,
    },
    Case { bug: Bug::GuardsBeforeFormat, play: appends::guards_wait_for_their_format },
    Case { bug: Bug::ShareKeys, play: appends::an_idempotency_key_belongs_to_its_caller },
    Case { bug: Bug::MissUnownedKey, play: appends::a_retry_across_the_upgrade_is_recognised },
    Case { bug: Bug::AppendFileAgain, play: appends::a_file_outlasts_the_keys_of_its_lines },
    Case { bug: Bug::ForgetFiles, play: appends::a_file_outlasts_the_keys_of_its_lines },
    Case { bug: Bug::SignatureBeforeFormat, play: upgrades::authors_wait_for_their_format },
    Case { bug: Bug::TimeBeforeFormat, play: upgrades::authors_wait_for_their_format },
    Case {
        bug: Bug::ExtrasBeforeFormat,
        play: upgrades::a_transaction_with_extras_waits_for_its_format,
    },
    Case { bug: Bug::AgeByTxnValues, play: renewals::a_deputy_keeps_the_sessions_of_its_learner },
    Case {
        bug: Bug::ForgetReceipts,
        play: repairs::transfers_outlast_retention_a_repair_and_a_restart,
    },
    Case { bug: Bug::DropTxnValues, play: archive::at_any_moment_the_list_leads_to_the_balances },
    Case {
        bug: Bug::PromoteBehind,
        play: fleet::a_machine_that_is_behind_gets_no_vote_and_blocks_nothing,
    },
    Case { bug: Bug::ManualReplacesVote, play: directed::a_manual_proposal_replaces_no_vote },
    Case {
        bug: Bug::ManualMajorityChooses,
        play: directed::a_manual_proposal_is_chosen_only_by_all_acceptors,
    },
    Case {
        bug: Bug::ManualOutranksLeader,
        play: directed::a_leader_prefers_the_vote_for_a_leader_to_a_manual_vote,
    },
    Case { bug: Bug::ListOverData, play: fleet::members_start_with_a_list_that_is_too_short },
    Case { bug: Bug::ForgetJoining, play: fleet::an_interrupted_join_forms_no_cluster },
    Case { bug: Bug::StartAtAnyAddress, play: fleet::a_directory_does_not_start_as_another_member },
    Case {
        bug: Bug::ServeSecondCluster,
        play: fleet::a_second_cluster_ends_when_the_first_reaches_it,
    },
    Case {
        bug: Bug::ServeBeforeListening,
        play: fleet::a_wiped_first_machine_listens_before_it_serves,
    },
    Case { bug: Bug::ForgetSecondCluster, play: fleet::a_second_cluster_remembers_its_refusal },
    Case {
        bug: Bug::RefuseLongerList,
        play: fleet::a_lone_member_starts_with_a_longer_list_and_grows,
    },
    Case {
        bug: Bug::ServeBesideListedCluster,
        play: fleet::a_lone_member_does_not_start_beside_a_listed_cluster,
    },
    Case { bug: Bug::AskListedPeersOnce, play: fleet::a_lone_member_keeps_asking_its_listed_peers },
    Case { bug: Bug::OldLineEvicts, play: fleet::an_old_file_evicts_nobody },
    Case { bug: Bug::ApplyHalfAnEdit, play: fleet::an_old_file_evicts_nobody },
    Case { bug: Bug::MoveByShiftedName, play: fleet::shifted_names_move_nobody },
    Case { bug: Bug::HideOpenMove, play: fleet::a_machine_joins_during_a_move },
    Case {
        bug: Bug::FileEvictsCalledVoter,
        play: fleet::an_old_file_removes_no_added_machine_even_if_it_stops_later,
    },
    Case {
        bug: Bug::ForgetHeldRemoval,
        play: fleet::an_old_file_removes_no_added_machine_even_if_it_stops_later,
    },
    Case { bug: Bug::AdditionReleasesHold, play: fleet::a_later_addition_releases_no_held_removal },
    Case {
        bug: Bug::TrustAbsenceAfterStart,
        play: fleet::a_file_at_a_start_removes_only_a_machine_that_was_down_before,
    },
    Case {
        bug: Bug::TrustBriefAbsence,
        play: fleet::an_old_file_removes_no_added_machine_that_restarts,
    },
    Case {
        bug: Bug::HoldReplacement,
        play: fleet::a_file_replaces_an_added_machine_and_removes_a_stopped_one,
    },
    Case {
        bug: Bug::ApplyOnlyOwnEdit,
        play: fleet::members_apply_removes_the_leader_for_the_other_files,
    },
    Case { bug: Bug::RemovedLeaderStays, play: fleet::a_leader_that_the_files_remove_hands_over },
    Case { bug: Bug::ForgetBegunCall, play: fleet::a_removal_succeeds_although_its_leader_crashes },
    Case { bug: Bug::RefusePendingCall, play: fleet::a_repeated_call_waits_for_its_first_attempt },
    Case {
        bug: Bug::RemoveOneByOne,
        play: fleet::a_refused_removal_of_several_machines_removes_none,
    },
    Case {
        bug: Bug::AnswerChangeAtOnce,
        play: fleet::a_request_ends_when_the_members_have_changed,
    },
    Case { bug: Bug::NeverRelist, play: fleet::a_removed_machine_of_the_file_is_added_again },
    Case { bug: Bug::JoinFromOldTable, play: fleet::a_deposed_leader_answers_no_call },
    Case { bug: Bug::TableFromOneFile, play: fleet::the_first_table_needs_most_files },
    Case { bug: Bug::EpochFromStranger, play: fleet::the_table_of_another_cluster_is_ignored },
    Case {
        bug: Bug::AdmitByNodeId,
        play: fleet::a_removed_machine_stays_out_when_its_ids_are_used_again,
    },
    Case {
        bug: Bug::LeaveSleeperAlone,
        play: fleet::a_machine_that_slept_finds_a_cluster_of_strangers,
    },
    Case {
        bug: Bug::SkipUntrimmedSegment,
        play: journals::damage_in_a_closed_segment_is_harmless_only_if_that_is_trimmed,
    },
    Case { bug: Bug::KeepVoidVotes, play: directed::void_votes_do_not_enter_the_next_epoch },
    Case {
        bug: Bug::RestoreOldVotes,
        play: directed::void_votes_do_not_come_back_from_the_journal,
    },
    Case { bug: Bug::VoteOnOldCopy, play: directed::an_old_copy_of_a_directory_does_not_vote },
    Case {
        bug: Bug::PromiseBeforeLearners,
        play: old_copies::a_learner_that_starts_later_saves_its_writes,
    },
    Case {
        bug: Bug::AwaitDeadLearner,
        play: old_copies::an_outdated_vote_does_not_replace_a_stored_write,
    },
    Case {
        bug: Bug::WaitAfterAllReports,
        play: old_copies::a_failover_takes_one_round_of_promises,
    },
    Case {
        bug: Bug::HideLearnedSlot,
        play: old_copies::a_learner_that_reaches_no_proposer_saves_its_writes,
    },
    Case {
        bug: Bug::ReadBelowLearnedSlot,
        play: old_copies::a_learner_that_starts_later_saves_its_writes,
    },
    Case { bug: Bug::VoteInLearnedSlot, play: old_copies::a_replaced_leader_overwrites_nothing },
    Case {
        bug: Bug::FillDeliveredSlot,
        play: old_copies::a_stored_slot_without_votes_gets_no_other_value,
    },
    Case {
        bug: Bug::ProposeBesideLearner,
        play: old_copies::a_learner_that_reaches_no_other_learner_saves_its_writes,
    },
    Case {
        bug: Bug::ProposeInReportedSlot,
        play: old_copies::a_leader_continues_after_the_reported_slots,
    },
    Case { bug: Bug::InstallOverConflict, play: old_copies::a_snapshot_does_not_hide_a_conflict },
    Case {
        bug: Bug::CompareUndeliveredSlots,
        play: old_copies::a_snapshot_of_the_same_log_is_no_conflict,
    },
    Case {
        bug: Bug::ReleaseWithFirstPart,
        play: directed::a_commit_in_parts_releases_nothing_too_early,
    },
    Case { bug: Bug::DeleteFetched, play: directed::a_snapshot_stays_while_it_is_fetched },
    Case { bug: Bug::FillAboveSeal, play: directed::nothing_is_proposed_above_a_seal },
    Case { bug: Bug::ProposeVoidSeal, play: directed::a_seal_below_a_later_leaders_value_is_void },
    Case { bug: Bug::ProposeTrimmedSeal, play: directed::a_seal_in_a_trimmed_slot_is_over },
    Case { bug: Bug::PrepareBelowSeal, play: directed::phase_1_begins_after_the_seal },
    Case { bug: Bug::RestAfterHandOver, play: directed::a_leader_that_hands_over_can_lead_again },
    Case { bug: Bug::LeadInSilence, play: directed::a_new_leader_settles_the_members },
    Case { bug: Bug::KeepUncountedVotes, play: directed::votes_count_only_in_their_own_epoch },
    Case { bug: Bug::AnswerAtSeal, play: directed::a_read_that_waits_for_the_seal_asks_again },
    Case {
        bug: Bug::FormWithoutLearners,
        play: directed::a_cluster_is_formed_after_the_learners_answered,
    },
    Case {
        bug: Bug::FollowWithoutMajority,
        play: files::an_old_file_of_one_proposer_changes_nothing,
    },
    Case { bug: Bug::CountOldFile, play: files::late_gossip_does_not_bring_an_old_file_back },
    Case { bug: Bug::FormWhileJoining, play: directed::a_machine_that_joins_forms_no_cluster },
    Case { bug: Bug::CallFormerNode, play: addresses::a_former_node_is_not_called_at_its_address },
    Case {
        bug: Bug::AdmitRemoved,
        play: addresses::a_machine_is_out_when_it_is_neither_listed_nor_a_member,
    },
    Case {
        bug: Bug::ShutOutMember,
        play: addresses::a_machine_is_out_when_it_is_neither_listed_nor_a_member,
    },
    Case {
        bug: Bug::ShareBackupEarly,
        play: restores::a_backup_is_passed_on_only_with_a_stored_epoch,
    },
    Case {
        bug: Bug::JumpWithoutIndices,
        play: restore_chains::restores_in_any_order_reuse_nothing,
    },
    Case { bug: Bug::JumpFromBackup, play: restore_chains::restores_in_any_order_reuse_nothing },
    Case {
        bug: Bug::IgnoreOldPositions,
        play: restore_chains::restores_in_any_order_reuse_nothing,
    },
    Case { bug: Bug::FormWithFirstJump, play: restore_chains::restores_in_any_order_reuse_nothing },
    Case {
        bug: Bug::RecoverAtOldIndices,
        play: restore_chains::restores_in_any_order_reuse_nothing,
    },
    Case { bug: Bug::ReviveUsers, play: restore_chains::a_restore_opens_nothing_that_was_closed },
    Case { bug: Bug::AssumeSavedUsers, play: restore_chains::an_unreadable_later_state_is_missed },
    Case {
        bug: Bug::IgnoreLowerRevisions,
        play: restore_chains::kept_revisions_hide_no_revocation,
    },
    Case { bug: Bug::FormWithOutdatedUsers, play: restores::no_cluster_forms_with_outdated_users },
    Case { bug: Bug::FormBeforeOldUsers, play: restores::no_cluster_forms_with_outdated_users },
    Case {
        bug: Bug::AdoptDisabledLogins,
        play: restore_chains::a_restore_opens_nothing_that_was_closed,
    },
    Case {
        bug: Bug::RestoreWithoutLogins,
        play: restore_chains::a_restore_opens_nothing_that_was_closed,
    },
    Case { bug: Bug::DisownRestored, play: restores::only_damage_excuses_a_later_epoch },
    Case { bug: Bug::FormAtEachAnswer, play: directed::refusals_to_form_cause_no_more_requests },
    Case { bug: Bug::FormBesideRestored, play: directed::a_restored_log_is_not_left_out },
    Case { bug: Bug::ReportReceived, play: directed::a_snapshot_counts_when_it_is_on_disk },
    Case { bug: Bug::ProgressFalls, play: progress_does_not_fall_at_a_failover },
    Case { bug: Bug::FrameInValue, play: repairs::a_value_is_never_taken_for_a_batch },
    Case { bug: Bug::ZerosEndSegment, play: repairs::a_read_does_not_skip_a_lost_write },
    Case { bug: Bug::TidyWithoutStart, play: repairs::volumes_survive_a_lost_start },
    Case { bug: Bug::RetrySameSender, play: slow::senders_hear_of_their_damaged_volumes },
    Case { bug: Bug::RetrySameSender, play: repairs::a_damaged_snapshot_is_written_again },
    Case { bug: Bug::DeleteBeforeRepair, play: repairs::three_damaged_copies_repair_each_other },
    Case {
        bug: Bug::DurableWhileDamaged,
        play: repairs::a_learner_without_its_checkpoint_is_no_copy,
    },
    Case { bug: Bug::MinorityWins, play: repairs::only_the_learner_that_differs_begins_again },
    Case { bug: Bug::BlameAcceptors, play: stalls::a_stall_of_all_machines_causes_no_election },
    Case { bug: Bug::BlameLeader, play: stalls::a_stall_of_all_machines_causes_no_election },
    Case { bug: Bug::KeepShortTimeout, play: stalls::a_needless_election_is_not_repeated },
    Case { bug: Bug::StartTogether, play: stalls::proposers_that_start_together_do_not_compete },
    Case { bug: Bug::SucceedTogether, play: stalls::one_proposer_succeeds_a_killed_leader_at_once },
    Case { bug: Bug::AskOnce, play: stalls::one_proposer_succeeds_a_killed_leader_at_once },
    Case {
        bug: Bug::AwaitOldLeader,
        play: lags::the_slots_of_a_replaced_leader_are_fetched_at_once,
    },
    Case {
        bug: Bug::AskLearnerLate,
        play: stalls::a_learner_is_asked_for_its_epoch_when_its_link_is_up,
    },
    Case { bug: Bug::AddOldAnswers, play: stalls::links_that_break_in_turn_keep_the_leader },
    Case {
        bug: Bug::SucceedInSilence,
        play: stalls::one_proposer_succeeds_a_killed_leader_at_once,
    },
    Case { bug: Bug::ForgetLeaderAtStart, play: stalls::machines_that_restart_keep_their_leader },
    Case { bug: Bug::ReuseBallot, play: stalls::a_refused_leader_takes_a_new_ballot },
    Case { bug: Bug::FightRival, play: stalls::a_new_leader_yields_to_a_rival },
    Case { bug: Bug::FightFarRival, play: stalls::a_new_leader_yields_to_a_rival },
    Case {
        bug: Bug::FetchUnchosen,
        play: lags::votes_are_not_fetched_for_ever_while_a_quorum_is_missing,
    },
    Case {
        bug: Bug::FetchDespiteOffer,
        play: lags::another_learner_is_asked_after_the_offer_of_a_snapshot,
    },
    Case {
        bug: Bug::TakeOffersForEver,
        play: lags::the_acceptors_are_asked_after_a_snapshot_was_put_off,
    },
    Case {
        bug: Bug::GossipStorm,
        play: addresses::a_silent_machine_does_not_multiply_the_gossip_of_the_others,
    },
    Case {
        bug: Bug::RepeatPhase1AtOnce,
        play: stalls::a_slow_phase_1_is_repeated_only_after_a_pause,
    },
    Case {
        bug: Bug::LeadBesideSuccessor,
        play: stalls::a_leader_that_is_cut_from_its_successor_steps_down,
    },
    Case { bug: Bug::RenewRevoked, play: renewals::a_deputy_answers_as_its_learner_will },
    Case { bug: Bug::RenewExpired, play: renewals::a_deputy_answers_as_its_learner_will },
    Case { bug: Bug::RenewShared, play: renewals::a_deputy_answers_as_its_learner_will },
    Case {
        bug: Bug::LargeTxnBeforeFormat,
        play: upgrades::a_large_transaction_waits_for_its_format,
    },
    Case { bug: Bug::RepeatBeforeFormat, play: upgrades::a_repeated_change_waits_for_its_format },
    Case { bug: Bug::ChangeClusterId, play: upgrades::only_a_new_store_gets_an_id_of_its_own },
    Case { bug: Bug::ApplyOldVersion, play: users::no_call_is_judged_by_an_old_table },
    Case { bug: Bug::ReadWithOldTable, play: users::no_call_is_judged_by_an_old_table },
    Case { bug: Bug::RefuseWithOldTable, play: users::no_call_is_judged_by_an_old_table },
    Case { bug: Bug::NoTableIsOpen, play: users::no_call_is_judged_by_an_old_table },
    Case { bug: Bug::SnapshotWithoutUsers, play: users::no_call_is_judged_by_an_old_table },
    Case { bug: Bug::LoginSurvivesPassword, play: users::no_call_is_judged_by_an_old_table },
    Case { bug: Bug::PreviousWithoutRead, play: users::no_call_is_judged_by_an_old_table },
    Case { bug: Bug::KeepOldPass, play: users::no_call_is_judged_by_an_old_table },
    Case { bug: Bug::ReviveLogin, play: users::no_call_is_judged_by_an_old_table },
    Case { bug: Bug::ProlongOnlyHere, play: users::no_call_is_judged_by_an_old_table },
    Case { bug: Bug::ProlongBeforeFormat, play: users::no_call_is_judged_by_an_old_table },
    Case { bug: Bug::TakeOlderTable, play: users::no_call_is_judged_by_an_old_table },
    Case {
        bug: Bug::AdvanceBeforeStored,
        play: archive::every_extract_is_true_and_what_was_reported_stays,
    },
    Case {
        bug: Bug::CompleteBeforeBase,
        play: archive::every_extract_is_true_and_what_was_reported_stays,
    },
    Case {
        bug: Bug::ReuseObjectName,
        play: archive::every_extract_is_true_and_what_was_reported_stays,
    },
    Case { bug: Bug::SkipHole, play: archive::a_missing_object_is_an_error },
    Case {
        bug: Bug::JoinOtherHistory,
        play: archive::every_extract_is_true_and_what_was_reported_stays,
    },
    Case { bug: Bug::FollowAfterBase, play: archive::a_slow_base_loses_no_slots },
    Case {
        bug: Bug::ExpireOtherCluster,
        play: archive::retention_keeps_two_complete_chains_and_other_clusters,
    },
    Case {
        bug: Bug::CountIncompleteChain,
        play: archive::retention_keeps_two_complete_chains_and_other_clusters,
    },
    Case {
        bug: Bug::StopOneCommandLate,
        play: archive::every_extract_is_true_and_what_was_reported_stays,
    },
    Case { bug: Bug::DateByLearner, play: archive::a_moment_has_all_writes_before_it },
    Case { bug: Bug::StopAtUnstampedSlot, play: archive::a_moment_has_all_writes_before_it },
    Case {
        bug: Bug::ForgetHighestRevision,
        play: archive::revisions_rise_with_each_restore_and_stay_short,
    },
    Case {
        bug: Bug::ForgetJumpedTime,
        play: archive::revisions_rise_with_each_restore_and_stay_short,
    },
    Case {
        bug: Bug::StayMuteAfterRollback,
        play: rollbacks::a_gateway_is_heard_after_many_lost_messages,
    },
    Case {
        bug: Bug::ResendAfterRollback,
        play: rollbacks::a_write_in_the_snapshot_is_not_applied_again,
    },
    Case { bug: Bug::ConfirmInDispute, play: repairs::learners_in_a_dispute_confirm_nothing },
    Case {
        bug: Bug::StoredWithHoles,
        play: repairs::holes_delay_only_the_removal_of_a_learner_that_can_fill_them,
    },
    Case {
        bug: Bug::UnreadableIsEnd,
        play: journals::a_bad_sector_is_harmless_only_beyond_a_readable_end,
    },
    Case { bug: Bug::RenameInDoubt, play: rollbacks::a_write_in_doubt_gets_no_second_name },
    Case {
        bug: Bug::DropJournalBeforeSeal,
        play: journals::the_old_journal_stays_until_the_new_one_has_an_epoch,
    },
    Case {
        bug: Bug::ForgetStandby,
        play: journals::an_acceptor_votes_as_the_identity_that_its_newest_epoch_names,
    },
    Case { bug: Bug::AdoptForOldEpoch, play: journals::old_news_costs_no_journal },
    Case {
        bug: Bug::StayReplaced,
        play: mounts::a_returned_volume_votes_again_under_a_new_identity,
    },
    Case {
        bug: Bug::ReturnUnderOldIdentity,
        play: mounts::a_returned_volume_votes_again_under_a_new_identity,
    },
    Case {
        bug: Bug::ReadmitWithAnyChange,
        play: mounts::a_replacement_that_restarts_keeps_its_vote,
    },
    Case {
        bug: Bug::IgnoreRemovedAcceptor,
        play: removals::a_returning_acceptor_learns_of_its_removal,
    },
    Case { bug: Bug::HideTrimmedVotes, play: journals::a_stuck_learner_gets_trimmed_votes },
    Case { bug: Bug::LeaveStateAside, play: repairs::a_lone_learner_outlasts_read_errors },
    Case { bug: Bug::DropAsideEarly, play: repairs::a_lone_learner_outlasts_read_errors },
    Case { bug: Bug::CopyWholeList, play: repairs::a_repair_needs_little_space },
    Case { bug: Bug::KeepOlderState, play: repairs::an_older_snapshot_hides_no_newer_state },
    Case { bug: Bug::AskWhileArriving, play: slow::a_learner_catches_up_over_a_slow_link },
    Case { bug: Bug::FetchFromAll, play: slow::a_learner_catches_up_over_a_slow_link },
    Case { bug: Bug::ResendBehindBacklog, play: slow::a_backlog_of_proposals_is_sent_once },
    Case { bug: Bug::KeepShortDrain, play: slow::the_members_change_on_slow_disks },
    Case { bug: Bug::TickSlowlyAlways, play: slow::leases_expire_on_time },
    Case { bug: Bug::SendOldestSnapshot, play: slow::a_wiped_learner_gets_the_current_state_once },
    Case { bug: Bug::AskValuesWhileArriving, play: slow::lost_values_cross_a_slow_link_once },
    Case { bug: Bug::ResolveLongLag, play: lags::the_leader_is_the_last_source_of_a_long_lag },
    Case { bug: Bug::MoveRefusedValues, play: archive::a_repeated_write_is_kept_once },
    Case { bug: Bug::ListChainOnce, play: archive::stores::what_is_reported_can_be_restored },
    Case { bug: Bug::CallOutageDamage, play: archive::stores::throttling_is_no_damage },
    Case { bug: Bug::MixHistories, play: archive::stores::two_histories_need_a_choice },
    Case { bug: Bug::TryOneChain, play: archive::stores::the_furthest_chain_is_advised },
    Case { bug: Bug::ArchiveTheDrill, play: archive::stores::a_drill_is_kept_out },
    Case { bug: Bug::TickAtOnce, play: bulk::puts_finish_beside_ticks_on_slow_disks },
    Case { bug: Bug::KeepEveryTick, play: slow::slow_disks_write_each_tick_once },
    Case { bug: Bug::RenewBehindWrites, play: bulk::leases_outlast_bulk_writes },
    Case { bug: Bug::IgnoreThroughput, play: bulk::leases_outlast_bulk_writes },
    Case { bug: Bug::SendTooLate, play: bulk::leases_outlast_bulk_writes },
    Case { bug: Bug::KeepShortPhase1, play: slow::a_leader_is_elected_on_slow_disks },
    Case { bug: Bug::StayWhenSlow, play: leaders::a_far_leader_hands_over },
    Case { bug: Bug::HideOwnStalls, play: leaders::a_leader_with_a_tenth_of_a_core_hands_over },
    Case { bug: Bug::IgnoreLeadersDisk, play: leaders::a_leader_with_a_slow_disk_hands_over },
    Case { bug: Bug::TrustUntimedDisk, play: leaders::a_leader_stays_if_all_disks_are_slow },
    Case { bug: Bug::ExcuseRemoteDisks, play: leaders::a_busy_leader_stays_if_all_disks_are_slow },
    Case { bug: Bug::BlameLeaderForLoad, play: leaders::an_overloaded_leader_stays },
    Case { bug: Bug::BlameLeaderForLoad, play: leaders::a_leader_with_full_links_stays },
    Case { bug: Bug::BlameLoadForDistance, play: leaders::a_far_leader_hands_over_under_load },
    Case {
        bug: Bug::PauseAfterUsefulHandover,
        play: leaders::a_handover_that_has_helped_does_not_delay_the_next,
    },
    Case {
        bug: Bug::AppointUnmeasured,
        play: leaders::a_near_machine_succeeds_a_leader_after_a_restart,
    },
    Case { bug: Bug::TrustLuckyStalls, play: leaders::a_leader_stays_if_all_processes_stall },
    Case { bug: Bug::HandOverForHiccup, play: leaders::a_leader_stays_through_a_hiccup },
    Case { bug: Bug::TrustOldReport, play: leaders::a_leader_does_not_trust_old_reports },
    Case {
        bug: Bug::KeepHandingOver,
        play: leaders::slowness_that_follows_the_leader_soon_stops_moving_it,
    },
    Case {
        bug: Bug::OverruleOperator,
        play: leaders::the_operators_leader_stays_until_the_next_election,
    },
    Case { bug: Bug::SucceedById, play: leaders::a_near_machine_succeeds_a_leader },
    Case {
        bug: Bug::CountHungDiskAsNear,
        play: leaders::writes_overlap_when_they_need_the_far_vote,
    },
    Case { bug: Bug::PrepareWithoutPreVote, play: leaders::a_former_leader_causes_no_election },
    Case { bug: Bug::ElectForLateLearner, play: leaders::a_former_leader_causes_no_election },
    Case { bug: Bug::IgnoreDistance, play: distance::each_call_takes_one_round_trip },
    Case { bug: Bug::WaitForFarAcceptor, play: distance::near_machines_do_not_wait_for_a_far_one },
    Case {
        bug: Bug::FlapWithDistance,
        play: distance::a_round_trip_near_the_limit_changes_nothing,
    },
    Case { bug: Bug::FetchOwnValue, play: transit::values_cross_slow_links_once },
    Case { bug: Bug::FetchOwnValue, play: distance::a_value_crosses_to_each_machine_once },
    Case { bug: Bug::ElectOnlyNearby, play: distance::continents_elect_a_leader },
    Case { bug: Bug::ReadInTurn, play: distance::each_call_takes_one_round_trip },
    Case { bug: Bug::ReadJoinsRound, play: distance::overlapping_reads_see_all_confirmed_writes },
    Case { bug: Bug::CountOlderRound, play: distance::overlapping_reads_see_all_confirmed_writes },
    Case { bug: Bug::CrowdOutRenewals, play: bulk::a_gateway_full_of_writes_takes_renewals },
    Case { bug: Bug::KeepTerm, play: terms::a_stale_state_has_a_lower_term },
    Case { bug: Bug::ForgetTerm, play: terms::a_stale_state_has_a_lower_term },
    Case { bug: Bug::BorrowTerm, play: terms::a_stale_state_has_a_lower_term },
    Case { bug: Bug::RepeatTerms, play: terms::each_restore_begins_with_a_higher_term },
    Case { bug: Bug::FailInShortBreak, play: slow::a_break_is_short_for_five_seconds },
    Case {
        bug: Bug::KeepAllRevisions,
        play: compactions::a_learner_proposes_to_drop_the_revisions_beyond_its_count,
    },
    Case { bug: Bug::DropStamp, play: slow::a_late_learner_shows_the_same_times },
    Case {
        bug: Bug::NameBeforeFormat,
        play: upgrades::a_transaction_with_extras_waits_for_its_format,
    },
    Case {
        bug: Bug::ShowNameAsValue,
        play: repairs::transfers_outlast_retention_a_repair_and_a_restart,
    },
    Case {
        bug: Bug::MatchAnyName,
        play: repairs::transfers_outlast_retention_a_repair_and_a_restart,
    },
    Case {
        bug: Bug::RotateBeforeFormat,
        play: upgrades::an_old_token_works_until_its_rotation_is_finished,
    },
    Case {
        bug: Bug::KeepOldToken,
        play: upgrades::an_old_token_works_until_its_rotation_is_finished,
    },
    Case { bug: Bug::RemoveOnOneVote, play: tokens::only_a_majority_that_had_a_token_removes_it },
    Case { bug: Bug::RemoveByEmptyFile, play: tokens::only_a_majority_that_had_a_token_removes_it },
    Case { bug: Bug::CountOldTokenVotes, play: tokens::a_readmission_outlasts_the_votes_before_it },
    Case { bug: Bug::RemovalBeforeFormat, play: tokens::a_removal_outlasts_snapshots_and_restores },
    Case {
        bug: Bug::SnapshotWithoutRemovals,
        play: tokens::a_removal_outlasts_snapshots_and_restores,
    },
    Case { bug: Bug::ReviveRemovedTokens, play: tokens::a_removal_outlasts_snapshots_and_restores },
    Case { bug: Bug::ReopenSession, play: rollbacks::a_late_opening_revives_no_session },
    Case { bug: Bug::StayNearBesideWrites, play: distance::reads_do_not_queue_behind_slow_rounds },
    Case { bug: Bug::StayNearBesideWrites, play: distance::reads_adapt_while_writes_flow },
    Case { bug: Bug::AskLearnerById, play: learner_choice::a_client_node_leaves_a_slow_learner },
    Case {
        bug: Bug::ChangeLearnerAtOnce,
        play: learner_choice::jitter_does_not_change_the_learner,
    },
    Case { bug: Bug::FleeOwnLoad, play: learner_choice::a_client_node_does_not_flee_its_own_load },
    Case { bug: Bug::CancelFirstAttempt, play: learner_choice::a_far_read_takes_one_attempt },
    Case { bug: Bug::HedgeAfterFixedTime, play: learner_choice::a_far_read_takes_one_attempt },
    Case { bug: Bug::WatchAtSlowLearner, play: watches_move_to_a_faster_learner },
    Case { bug: Bug::MoveWatchesMidRevision, play: a_move_of_the_watches_ends_no_stream },
    Case { bug: Bug::AwaitLostValue, play: transit::a_lost_value_is_fetched_soon },
    Case {
        bug: Bug::HoldElectionAgain,
        play: directed::a_candidate_without_promises_lets_others_go_first,
    },
    Case { bug: Bug::DetourOnFullLink, play: slow::a_full_link_is_no_cut_one },
    Case {
        bug: Bug::ForgetChainEnd,
        play: archive::stores::a_chain_that_has_lost_a_part_is_not_live,
    },
    Case { bug: Bug::WriteBacklogAtOnce, play: backlogs::a_full_disk_takes_the_start_of_a_backlog },
    Case { bug: Bug::StopWithoutListing, play: archive::stores::a_stop_notices_any_lost_object },
    Case { bug: Bug::JudgeOneObject, play: archive::stores::a_stop_notices_any_lost_object },
    Case { bug: Bug::StopWhileBehind, play: archive::stores::a_stop_says_what_may_be_missing },
    Case {
        bug: Bug::HideChainEnd,
        play: archive::stores::a_chain_that_has_lost_a_part_is_not_live,
    },
    Case { bug: Bug::RestartBesideAwayNode, play: first_seeds_hold::<100> },
    Case { bug: Bug::TrustReadyPod, play: first_seeds_hold::<500> },
    Case { bug: Bug::RestartUnreadyVoter, play: first_seeds_hold::<2_000> },
    Case { bug: Bug::RestartWithoutLinks, play: first_seeds_hold::<1_000> },
    Case { bug: Bug::RestartDuringChange, play: first_seeds_hold::<1_000> },
    Case { bug: Bug::RestartWithoutLeader, play: first_seeds_hold::<2_000> },
    Case { bug: Bug::RestartNeededVoter, play: first_seeds_hold::<200> },
    Case { bug: Bug::StopMember, play: first_seeds_hold::<500> },
    Case { bug: Bug::IgnoreLateFile, play: first_seeds_hold::<200> },
    Case { bug: Bug::StopAfterOneConfirmation, play: first_seeds_hold::<2_000> },
    Case { bug: Bug::StopBeforeSuccessor, play: first_seeds_hold::<1_000> },
    Case { bug: Bug::TouchHandMadeNode, play: first_seeds_hold::<500> },
    Case { bug: Bug::RecreateDeletedNode, play: first_seeds_hold::<100> },
    Case { bug: Bug::ReuseVolume, play: first_seeds_hold::<500> },
    Case { bug: Bug::AcceptUnusableFile, play: first_seeds_hold::<100> },
    Case { bug: Bug::ActWithOtherImage, play: first_seeds_hold::<100> },
    Case { bug: Bug::ActWhileScaledDown, play: first_seeds_hold::<1_000> },
    Case { bug: Bug::EndPodOfDeletedClaim, play: first_seeds_hold::<500> },
    Case { bug: Bug::TakeHeldLease, play: first_seeds_hold::<100> },
    Case { bug: Bug::StartBesideEtcd, play: takeover::first_seeds_hold::<200> },
    Case { bug: Bug::FinishBesideEtcd, play: takeover::first_seeds_hold::<1_000> },
    Case { bug: Bug::TrustStoredDecision, play: takeover::first_seeds_hold::<100> },
    Case { bug: Bug::ChooseLongestLog, play: takeover::first_seeds_hold::<500> },
    Case { bug: Bug::ChooseOtherCluster, play: takeover::first_seeds_hold::<500> },
    Case { bug: Bug::TakeOverWithoutAll, play: takeover::first_seeds_hold::<100> },
    Case { bug: Bug::IgnoreLaggingMember, play: takeover::first_seeds_hold::<5_000> },
    Case { bug: Bug::IgnoreOpenMemberChange, play: takeover::seed_holds::<65_732> },
    Case { bug: Bug::CountEtcdLearners, play: takeover::first_seeds_hold::<500> },
    Case { bug: Bug::TakeOverFromMinority, play: takeover::first_seeds_hold::<500> },
    Case { bug: Bug::TermOfSourceOnly, play: takeover::first_seeds_hold::<100> },
    Case { bug: Bug::KeepOutdatedImport, play: takeover::first_seeds_hold::<500> },
    Case { bug: Bug::IgnoreHigherRevision, play: takeover::first_seeds_hold::<500> },
    Case { bug: Bug::FenceBeforeImport, play: takeover::first_seeds_hold::<100> },
    Case { bug: Bug::DecideBeforeFences, play: takeover::first_seeds_hold::<100> },
    Case { bug: Bug::FinishWithChangedLog, play: takeover::first_seeds_hold::<200> },
    Case { bug: Bug::KeepOutdatedDecision, play: takeover::first_seeds_hold::<2_000> },
    Case { bug: Bug::SourceFinishesFirst, play: takeover::first_seeds_hold::<100> },
    Case {
        bug: Bug::ForgetSlowProposer,
        play: leaders::a_near_machine_succeeds_a_leader_after_its_own_restart,
    },
    Case { bug: Bug::TrustNameBlock, play: events::first_seeds_hold },
    Case { bug: Bug::KeepNamesAfterRestore, play: events::first_seeds_hold },
    Case { bug: Bug::CoverUnreadable, play: events::first_seeds_hold },
    Case { bug: Bug::SkipBeyondLimit, play: events::first_seeds_hold },
    Case { bug: Bug::TimesOnlyRise, play: events::first_seeds_hold },
    Case { bug: Bug::ResumeAfterDeleted, play: events::first_seeds_hold },
    Case { bug: Bug::AwaitLostIndex, play: events::first_seeds_hold },
    Case { bug: Bug::ResumeInsideGap, play: events::first_seeds_hold },
    Case { bug: Bug::TrustOldCursor, play: events::first_seeds_hold },
    Case { bug: Bug::TrustSameHistory, play: events::first_seeds_hold },
];
