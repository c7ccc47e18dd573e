//! Directed cases: single executions in which one rule decides, and which random runs hardly ever
//! reach. Most are about changes of the members. Each case moves the roles of the core by hand,
//! with the nodes of the model, and panics if the rule does not hold. `cargo museum` plays a bug's
//! case first.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use paxosd_core::paxos::acceptor::{Reply, Request};
use paxosd_core::paxos::durable::Durable;
use paxosd_core::paxos::event::Event;
use paxosd_core::paxos::learner::{self, Learner, LearnerConfig, LearnerSettings, ReadToken};
use paxosd_core::paxos::log_file::{Entry, LogFile, Retention, Transfer};
use paxosd_core::paxos::message::{
    Accepted, Outbound, SnapshotPart, ToAcceptor, ToLearner, ToProposer, Vote,
};
use paxosd_core::paxos::proposer::{Effect, Input, Peers, Proposer, ProposerSettings};
use paxosd_core::paxos::state_machine::StateMachine;
use paxosd_core::types::{
    AcceptorId, Ballot, Batch, Bug, Command, CommandId, Epoch, EpochDigest, EpochId, FormatVersion,
    Incarnation, LearnerId, NodeId, Operation, Sequence, SessionId, Slot, Succession,
};
use uuid::Uuid;

use super::acceptor::open;
use super::ground::{self, LATER, NOW};
use super::proposer::born;
use super::{
    addresses, archive, files, journals, lags, renewals, repairs, restores, rollbacks, stalls,
    upgrades, users,
};
use crate::disk::{Disk, SimStorage, part_of};
use crate::kv::progress_does_not_fall_at_a_failover;
use crate::rng::{Of, SimRng};
use crate::{bulk, distance, fleet, slow};

/// A case, and the bug that it shows.
#[derive(Debug, Clone, Copy)]
pub struct Case {
    /// Without the rule, the code has this bug.
    pub bug: Bug,
    /// Plays the case.
    pub play: fn(),
}

/// All cases.
pub const CASES: &[Case] = &[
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
    Case { bug: Bug::ListOverData, play: fleet::members_start_with_a_list_that_is_too_short },
    Case { bug: Bug::ForgetJoining, play: fleet::an_interrupted_join_forms_no_cluster },
    Case { bug: Bug::StartAtAnyAddress, play: fleet::a_directory_does_not_start_as_another_member },
    Case {
        bug: Bug::ServeSecondCluster,
        play: fleet::a_second_cluster_ends_when_the_first_reaches_it,
    },
    Case { bug: Bug::OldLineEvicts, play: fleet::an_old_file_evicts_nobody },
    Case { bug: Bug::ApplyHalfAnEdit, play: fleet::an_old_file_evicts_nobody },
    Case { bug: Bug::MoveByShiftedName, play: fleet::shifted_names_move_nobody },
    Case { bug: Bug::HideOpenMove, play: fleet::a_machine_joins_during_a_move },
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
    Case { bug: Bug::KeepVoidVotes, play: void_votes_do_not_enter_the_next_epoch },
    Case { bug: Bug::RestoreOldVotes, play: void_votes_do_not_come_back_from_the_journal },
    Case { bug: Bug::VoteOnOldCopy, play: an_old_copy_of_a_directory_does_not_vote },
    Case { bug: Bug::ReleaseWithFirstPart, play: a_commit_in_parts_releases_nothing_too_early },
    Case { bug: Bug::DeleteFetched, play: a_snapshot_stays_while_it_is_fetched },
    Case { bug: Bug::FillAboveSeal, play: nothing_is_proposed_above_a_seal },
    Case { bug: Bug::ProposeVoidSeal, play: a_seal_below_a_later_leaders_value_is_void },
    Case { bug: Bug::ProposeTrimmedSeal, play: a_seal_in_a_trimmed_slot_is_over },
    Case { bug: Bug::PrepareBelowSeal, play: phase_1_begins_after_the_seal },
    Case { bug: Bug::RestAfterHandOver, play: a_leader_that_hands_over_can_lead_again },
    Case { bug: Bug::LeadInSilence, play: a_new_leader_settles_the_members },
    Case { bug: Bug::KeepUncountedVotes, play: votes_count_only_in_their_own_epoch },
    Case { bug: Bug::AnswerAtSeal, play: a_read_that_waits_for_the_seal_asks_again },
    Case { bug: Bug::FormWithoutLearners, play: a_cluster_is_formed_after_the_learners_answered },
    Case {
        bug: Bug::FollowWithoutMajority,
        play: files::an_old_file_of_one_proposer_changes_nothing,
    },
    Case { bug: Bug::CountOldFile, play: files::late_gossip_does_not_bring_an_old_file_back },
    Case { bug: Bug::FormWhileJoining, play: a_machine_that_joins_forms_no_cluster },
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
    Case { bug: Bug::DisownRestored, play: restores::only_damage_excuses_a_later_epoch },
    Case { bug: Bug::FormAtEachAnswer, play: refusals_to_form_cause_no_more_requests },
    Case { bug: Bug::FormBesideRestored, play: a_restored_log_is_not_left_out },
    Case { bug: Bug::ReportReceived, play: a_snapshot_counts_when_it_is_on_disk },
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
    Case { bug: Bug::IgnoreDistance, play: distance::each_call_takes_one_round_trip },
    Case { bug: Bug::WaitForFarAcceptor, play: distance::near_machines_do_not_wait_for_a_far_one },
    Case {
        bug: Bug::FlapWithDistance,
        play: distance::a_round_trip_near_the_limit_changes_nothing,
    },
    Case { bug: Bug::FetchOwnValue, play: distance::a_value_crosses_to_each_machine_once },
    Case { bug: Bug::ElectOnlyNearby, play: distance::continents_elect_a_leader },
    Case { bug: Bug::ReadInTurn, play: distance::each_call_takes_one_round_trip },
    Case { bug: Bug::CountOlderRound, play: distance::overlapping_reads_see_all_confirmed_writes },
];

/// The bytes of a segment in which two large values have no room together.
const SEGMENT_BYTES: usize = 8_192;

/// Execution 2: a value that was not chosen in the old epoch must not compete in the next one.
fn void_votes_do_not_enter_the_next_epoch() {
    let mut acceptor = Voter::formed();
    acceptor.turn([(1, accept(ballot(5), 2, value("void", 10)))]);
    let votes = acceptor.promise_after_change();
    assert_eq!(votes, [], "a vote of the old epoch takes part in the next one");
}

/// Execution 8: the summary of a new segment names the next epoch already, and the vote follows it.
fn void_votes_do_not_come_back_from_the_journal() {
    let mut acceptor = Voter::formed();
    acceptor.turn([(1, accept(ballot(5), 2, value("chosen", SEGMENT_BYTES / 2)))]);
    acceptor.turn([
        (1, accept(ballot(5), 3, value("void", SEGMENT_BYTES / 2))),
        (1, ToAcceptor::Begun { epoch: second(&[0, 1, 2], 1) }),
    ]);
    acceptor.restart();
    assert_eq!(acceptor.promise(), [], "a restart restores a vote of the old epoch");
}

/// A turn that no segment has room for is written in parts. The first one fills the old segment,
/// and the last one says what can go. The power fails at every moment before the end.
fn a_commit_in_parts_releases_nothing_too_early() {
    let large = |slot| (1, accept(ballot(5), slot, value("answered", SEGMENT_BYTES * 2 / 5)));
    let mut acceptor = Voter::formed();
    for slot in 1..=4 {
        acceptor.turn([large(slot)]);
    }
    let (learner, storage) = (ground::learner(), ground::learner_directory());
    let (slot, format) = (Slot::new(4), FormatVersion::FIRST);
    let durable = ToAcceptor::Durable { learner, storage, slot, format };
    let small = (1, accept(ballot(5), 5, value("answered", 10)));
    acceptor.write([small, large(6), large(7), large(8), (1, durable)]);
    for seed in 0..100 {
        let mut disk = acceptor.disk.borrow().clone();
        disk.crash(&mut SimRng::new(seed, Of::Options));
        let disk = Rc::new(RefCell::new(disk));
        let mut restarted = Voter { durable: Some(open(0, &disk)), disk };
        let prepare = ToAcceptor::Prepare { ballot: ballot(9), from_slot: Slot::FIRST };
        let Some(Reply::Promise { accepted, trimmed_slot, .. }) =
            restarted.turn([(1, prepare)]).pop()
        else {
            panic!("it promises nothing");
        };
        let slots: BTreeSet<Slot> = accepted.iter().map(|it| it.slot).collect();
        let is_there = |slot| slot <= trimmed_slot || slots.contains(&slot);
        let all = (1..=4).all(|slot| is_there(Slot::new(slot)));
        assert!(all, "a crash between two parts loses a vote that was answered");
    }
}

/// Somebody puts an acceptor's directory back to an earlier copy. The learner remembers its vote.
fn an_old_copy_of_a_directory_does_not_vote() {
    let mut acceptor = Voter::formed();
    let copy = acceptor.disk.borrow().clone();
    acceptor.turn([(1, accept(ballot(5), 1, value("chosen", 10)))]);
    acceptor.disk.replace(copy);
    acceptor.durable = Some(open(0, &acceptor.disk));
    let prepare = ToAcceptor::Prepare { ballot: ballot(9), from_slot: Slot::new(1) };
    let remembered = ToAcceptor::Remembered { ballot: ballot(5), slot: Slot::new(1) };
    let replies = acceptor.turn([(1, remembered), (1, prepare)]);
    let promises = replies.iter().filter(|reply| matches!(reply, Reply::Promise { .. }));
    assert_eq!(promises.count(), 0, "an acceptor without its votes promises");
    assert_eq!(acceptor.promise_after_change(), [], "it votes in the next epoch");
}

/// A leader that finds a seal proposes it again, and nothing above it, whoever asks for more.
fn nothing_is_proposed_above_a_seal() {
    let mut leader = Candidate::new();
    let seal = Batch::seal(&second(&[0, 1, 2], 1));
    leader.promised(0, vec![accepted(1, ballot(1), &seal)], 0);
    leader.promised(1, vec![], 0);
    assert_eq!(leader.proposed(), BTreeMap::from([(1, seal.clone())]), "it proposes the seal");
    let more = ToProposer::ResolveSlots { from_slot: Slot::new(2), through: Slot::new(3) };
    leader.receive(ground::learner().node(), more);
    assert_eq!(leader.proposed(), BTreeMap::from([(1, seal)]), "it proposes above the seal");
}

/// Execution 1: acceptor 0 accepted the seal from the first leader. The second leader did not find
/// it, and a value of its own is chosen above it.
fn a_seal_below_a_later_leaders_value_is_void() {
    let mut leader = Candidate::new();
    let seal = Batch::seal(&second(&[0, 1, 2], 1));
    let chosen = value("chosen", 10);
    leader.promised(0, vec![accepted(1, ballot(1), &seal), accepted(2, ballot(2), &chosen)], 0);
    leader.promised(2, vec![], 0);
    let expected = BTreeMap::from([(1, Batch::noop()), (2, chosen)]);
    assert_eq!(leader.proposed(), expected, "a void seal hides a chosen value");
}

/// Execution 5: the seal reached one acceptor only. Other values were chosen and trimmed since.
fn a_seal_in_a_trimmed_slot_is_over() {
    let mut leader = Candidate::new();
    let seal = Batch::seal(&second(&[0, 1, 2], 1));
    leader.promised(0, vec![], 2);
    leader.promised(1, vec![accepted(1, ballot(1), &seal)], 0);
    let (_, submission) = ground::command(1, ballot(9), Slot::new(3));
    let expected = BTreeMap::from([(3, ground::batch_of(&submission))]);
    let session = submission.id.session;
    let submit = ToProposer::Submit { session, number: 1, commands: vec![submission] };
    leader.receive(ground::gateway(), submit);
    assert_eq!(leader.proposed(), expected, "a trimmed seal ends the epoch");
}

/// Execution 6: the acceptors of the next epoch know nothing of what lies below the seal.
fn phase_1_begins_after_the_seal() {
    let mut leader = Candidate::new();
    let next = second(&[0, 1, 2], 5);
    leader.receive(ground::learner().node(), ToProposer::Epoch(Some(next.clone())));
    leader.epoch = next.id();
    leader.campaign(20);
    leader.promised(0, vec![], 5);
    leader.promised(1, vec![], 5);
    let below = ToProposer::ResolveSlots { from_slot: Slot::new(2), through: Slot::new(3) };
    leader.receive(ground::learner().node(), below);
    leader.campaign(30);
    assert!(leader.prepared.1 > Slot::new(5), "phase 1 covers slots of the old epoch");
}

/// A seal may lie in the next slot of an acceptor that has not answered.
fn a_new_leader_settles_the_members() {
    let mut leader = Candidate::new();
    let (learner, format) = (ground::learner(), Some(FormatVersion::MEMBERS));
    leader.receive(
        learner.node(),
        ToProposer::Delivered { learner, slot: Slot::ZERO, format, quota: None, file: None },
    );
    leader.promised(0, vec![accepted(1, ballot(1), &value("chosen", 10))], 0);
    leader.promised(1, vec![], 0);
    assert_eq!(leader.proposed().get(&2), Some(&Batch::noop()), "a seal can still be chosen");
}

/// The successor may die before it leads.
fn a_leader_that_hands_over_can_lead_again() {
    let mut leader = Candidate::new();
    leader.promised(0, vec![], 0);
    leader.promised(1, vec![], 0);
    let (proposer, successor) = (&mut leader.proposer, ground::proposer(1));
    let peers = Peers { proposers: [successor].into(), ..Peers::default() };
    for input in [Input::Peers(peers), Input::LinkUp(successor.node())] {
        proposer.step(NOW, input, &mut Vec::new());
    }
    assert_eq!(proposer.hand_over(NOW, successor), Ok(()));
    proposer.flush(NOW, &mut Vec::new());
    assert!(!proposer.status(NOW).is_leader, "it has handed over");
    assert!(proposer.deadline().is_some(), "it never leads again");
}

/// Execution 3: one vote is no quorum of three acceptors, but it is one of the next epoch.
fn votes_count_only_in_their_own_epoch() {
    let mut learner = Reader::new();
    let void = value("void", 10);
    let (acceptor, leader) = (ground::acceptor(0), ground::proposer(0).node());
    let vote = Vote { acceptor, slot: Slot::new(2), ballot: ballot(1), digest: void.digest() };
    learner.receive(leader, ToLearner::Proposed(accepted(2, ballot(1), &void)));
    learner.receive(acceptor.node(), ToLearner::Vote(vote));
    learner.enter(second(&[0], 1));
    // A later vote makes it count again.
    learner.receive(acceptor.node(), ToLearner::Vote(Vote { slot: Slot::new(3), ..vote }));
    let is_delivery = |effect: &&learner::Effect| matches!(effect, learner::Effect::Deliver(_));
    let delivered = learner.out.iter().filter(is_delivery);
    assert_eq!(delivered.count(), 1, "only the seal is chosen");
}

/// Execution 4: the seal is the highest vote that a read hears of. When the learner delivers it,
/// writes of the next epoch may have been answered already.
fn a_read_that_waits_for_the_seal_asks_again() {
    let mut learner = Reader::new();
    learner.step(learner::Input::Read(ReadToken(1)));
    let questions = |learner: &Reader| {
        let nonce = |effect: &learner::Effect| {
            let learner::Effect::Send(Outbound::Acceptor(_, question)) = effect else {
                return None;
            };
            let ToAcceptor::HighestVote { nonce } = question else { return None };
            Some(*nonce)
        };
        learner.out.iter().filter_map(nonce).collect::<BTreeSet<_>>()
    };
    let nonce = questions(&learner).pop_first().expect("it asks the acceptors");
    for place in [0, 2] {
        let acceptor = ground::acceptor(place);
        let answer = ToLearner::HighestVote { acceptor, nonce, slot: Slot::FIRST };
        learner.receive(acceptor.node(), answer);
    }
    learner.enter(second(&[0, 1, 2], 1));
    let is_answer = |effect: &learner::Effect| matches!(effect, learner::Effect::Ready { .. });
    assert!(!learner.out.iter().any(is_answer), "a read is answered at the seal");
    assert_eq!(questions(&learner).len(), 2, "it asks the acceptors of the next epoch");
}

/// The acceptors are empty, but a learner may know that the cluster exists.
fn a_cluster_is_formed_after_the_learners_answered() {
    let mut proposer = Proposer::new(ground::proposer_config(0, 1), NOW, [0; 32]);
    let mut out = Vec::new();
    for place in 0..ground::ACCEPTORS {
        let from = ground::acceptor(place).node();
        let message = ToProposer::Identity(ground::identity(place, None));
        proposer.step(NOW, Input::Received { from, epoch: None, message }, &mut out);
    }
    let forms = |out: &[Effect]| {
        let form = |effect: &&Effect| {
            matches!(effect, Effect::Send(Outbound::Acceptor(_, ToAcceptor::Form { .. })))
        };
        out.iter().filter(form).count()
    };
    assert_eq!(forms(&out), 0, "it forms a cluster that a learner may know");
    let (from, message) = (ground::learner().node(), ToProposer::Epoch(None));
    proposer.step(NOW, Input::Received { from, epoch: None, message }, &mut out);
    assert_eq!(forms(&out), ground::ACCEPTORS, "everybody has answered");
}

/// All machines of the file are new, and the cluster lives on those that they replace.
fn a_machine_that_joins_forms_no_cluster() {
    let learner = Learner::new(learner_config(), NOW, None);
    let mut reader = Reader { learner, ..Reader::new() };
    reader.learner.only_join();
    reader.receive(ground::proposer(0).node(), ToLearner::AskEpoch);
    let mut answers = Vec::new();
    for effect in reader.out {
        if let learner::Effect::Send(Outbound::Proposer(_, answer)) = effect {
            answers.push((ground::learner().node(), answer));
        }
    }
    assert_eq!(answers.len(), 1, "the learner answers");
    answers.extend((0..ground::ACCEPTORS).map(|place| {
        (ground::acceptor(place).node(), ToProposer::Identity(ground::identity(place, None)))
    }));
    let mut proposer = Proposer::new(ground::proposer_config(0, 1), NOW, [0; 32]);
    let mut out = Vec::new();
    for (from, message) in answers {
        proposer.step(NOW, Input::Received { from, epoch: None, message }, &mut out);
    }
    let forms = |effect: &Effect| {
        matches!(effect, Effect::Send(Outbound::Acceptor(_, ToAcceptor::Form { .. })))
    };
    assert!(!out.iter().any(forms), "a machine that joins forms an empty cluster");
}

/// A learner was restored from a backup, so the new cluster continues after that.
fn a_restored_log_is_not_left_out() {
    let mut proposer = Proposer::new(ground::proposer_config(0, 1), NOW, [0; 32]);
    let mut out = Vec::new();
    let mut tell = |from, message| {
        proposer.step(NOW, Input::Received { from, epoch: None, message }, &mut out);
    };
    let (first, last) = (ground::epoch(), (Slot::new(5), ballot(1)));
    let restored = Epoch::restored(first.cluster, first.limits, EpochDigest(1), last);
    tell(ground::learner().node(), ToProposer::Epoch(Some(restored)));
    for place in 0..ground::ACCEPTORS {
        let identity = ground::identity(place, None);
        tell(ground::acceptor(place).node(), ToProposer::Identity(identity));
    }
    let seal_of = |effect: &Effect| {
        let Effect::Send(Outbound::Acceptor(_, ToAcceptor::Form { epoch })) = effect else {
            return None;
        };
        Some(epoch.seal())
    };
    let formed = out.iter().find_map(seal_of);
    assert_eq!(formed, Some(Slot::new(5)), "the cluster begins without the restored log");
}

/// No node can read its files for a while, so none knows of the cluster.
fn refusals_to_form_cause_no_more_requests() {
    let (mut proposer, mut out) =
        (Proposer::new(ground::proposer_config(0, 1), NOW, [0; 32]), Vec::new());
    let refusals = (0..ground::ACCEPTORS).cycle().take(100).map(|place| {
        let identity = ground::identity(place, None);
        (ground::acceptor(place).node(), ToProposer::Identity(identity))
    });
    for (from, message) in
        [(ground::learner().node(), ToProposer::Epoch(None))].into_iter().chain(refusals)
    {
        proposer.step(NOW, Input::Received { from, epoch: None, message }, &mut out);
    }
    out.retain(|it| matches!(it, Effect::Send(Outbound::Acceptor(_, ToAcceptor::Form { .. }))));
    assert!((1..50).contains(&out.len()), "requests to form a cluster multiply");
}

/// Acceptor 0 on its disk.
struct Voter {
    disk: Rc<RefCell<Disk>>,
    durable: Option<Durable<SimStorage>>,
}

impl Voter {
    fn formed() -> Self {
        let disk = Disk::new(ground::directory(0), SEGMENT_BYTES);
        let disk = Rc::new(RefCell::new(disk));
        let mut voter = Self { durable: Some(open(0, &disk)), disk };
        voter.turn([(1, ToAcceptor::Form { epoch: ground::epoch() })]);
        voter
    }

    /// One turn with messages of these epochs.
    fn turn<const N: usize>(&mut self, messages: [(u64, ToAcceptor); N]) -> Vec<Reply> {
        let replies = self.write(messages);
        self.disk.borrow_mut().settle();
        replies
    }

    /// Likewise, but the disk has not said yet that all is durable.
    fn write<const N: usize>(&mut self, messages: [(u64, ToAcceptor); N]) -> Vec<Reply> {
        let requests = messages.map(|(number, message)| {
            let next = second(&[0, 1, 2], 1);
            let epoch = if number == 1 { ground::epoch() } else { next };
            let from = ground::proposer(0).node();
            ((), Request { from, epoch: Some(epoch.id()), message })
        });
        let durable = self.durable.take().expect("it is up");
        let (durable, answers) = durable.turn(requests).expect("the disk works");
        self.durable = Some(durable);
        answers.into_iter().map(|((), answer)| answer.reply).collect()
    }

    fn restart(&mut self) {
        self.durable = None;
        self.disk.borrow_mut().crash(&mut SimRng::new(0, Of::Options));
        self.durable = Some(open(0, &self.disk));
    }

    /// The votes that it tells a leader of the second epoch, which has just begun.
    fn promise_after_change(&mut self) -> Vec<Accepted> {
        self.turn([(2, ToAcceptor::Begun { epoch: second(&[0, 1, 2], 1) })]);
        self.promise()
    }

    /// The votes that it tells a leader of the second epoch.
    fn promise(&mut self) -> Vec<Accepted> {
        let prepare = ToAcceptor::Prepare { ballot: ballot(9), from_slot: Slot::new(2) };
        match self.turn([(2, prepare)]).pop() {
            Some(Reply::Promise { accepted, .. }) => accepted,
            other => panic!("it promises nothing: {other:?}"),
        }
    }
}

/// Proposer 0 in phase 1, and everything that it proposes.
struct Candidate {
    proposer: Proposer,
    epoch: EpochId,
    prepared: (Ballot, Slot),
    proposed: BTreeMap<u64, Batch>,
}

impl Candidate {
    fn new() -> Self {
        let mut proposer = born(0, 1);
        let settings = ProposerSettings {
            fill_slots_max: 10,
            heartbeat: Duration::ZERO,
            ..ground::proposer_config(0, 1).settings
        };
        proposer.step(NOW, Input::Settings(settings), &mut Vec::new());
        let (epoch, prepared) = (ground::epoch().id(), (ballot(1), Slot::ZERO));
        let mut candidate = Self { proposer, epoch, prepared, proposed: BTreeMap::new() };
        candidate.campaign(8);
        candidate
    }

    /// Begins phase 1 above this round: another leader resigns in its favour.
    fn campaign(&mut self, round: u64) {
        let mut out = Vec::new();
        self.proposer.tick(LATER, &mut out);
        self.see(out);
        let rival = ground::proposer(1);
        let ballot = Ballot { round, proposer: rival, incarnation: Incarnation(1) };
        self.receive(rival.node(), ToProposer::Resign { ballot });
        assert!(self.prepared.0.round > round, "it begins phase 1");
    }

    fn promised(&mut self, place: usize, accepted: Vec<Accepted>, trimmed: u64) {
        let (ballot, from_slot) = self.prepared;
        let promise = ToProposer::Promise {
            acceptor: ground::acceptor(place),
            ballot,
            from_slot,
            accepted,
            next_slot: None,
            trimmed_slot: Slot::new(trimmed),
            led: Vec::new(),
        };
        self.receive(ground::acceptor(place).node(), promise);
    }

    fn receive(&mut self, from: NodeId, message: ToProposer) {
        let mut out = Vec::new();
        let input = Input::Received { from, epoch: Some(self.epoch), message };
        self.proposer.step(NOW, input, &mut out);
        self.proposer.flush(NOW, &mut out);
        self.see(out);
    }

    fn see(&mut self, out: Vec<Effect>) {
        for effect in out {
            match effect {
                Effect::Event(Event::Prepares { ballot, from_slot }) => {
                    self.prepared = (ballot, from_slot);
                }
                Effect::Send(Outbound::Acceptor(_, ToAcceptor::Accept { slot, batch, .. })) => {
                    self.proposed.insert(slot.get(), batch);
                }
                Effect::Send(_) | Effect::Event(_) | Effect::Epoch(_) | Effect::Left => {}
            }
        }
    }

    fn proposed(&self) -> BTreeMap<u64, Batch> {
        self.proposed.clone()
    }
}

/// Acceptors delete what learners report, so a learner must not report a snapshot too early.
fn a_snapshot_counts_when_it_is_on_disk() {
    let mut reader = Reader::new();
    reader.learner.keep_parts_on_disk();
    let mut sender = Keeper::new();
    let slot = sender.save_next();
    let bytes = sender.files.0.borrow().snapshots.values().next().cloned();
    let bytes = bytes.expect("there is a snapshot before something is deleted");
    let learner = LearnerId(ground::gateway());
    let part = SnapshotPart { slot, offset: 0 };
    let length = u64::try_from(bytes.len()).expect("a snapshot is short");
    let read = |offset, length| Ok(part_of(&bytes, offset, length));
    let whole = ToLearner::Snapshot { learner, part, length, bytes: bytes.clone() };
    reader.receive(learner.node(), whole);
    let arrived = reader.learner.take_arrived().expect("it is taken");
    let transfer = Transfer::check(arrived.slot, &read).expect("it is whole");
    let Keeper { mut store, mut files, .. } = Keeper::new();
    let unpacked = store.as_mut().expect("it is open").unpack(&mut files, &transfer, &read);
    let unpacked = unpacked.expect("the simulated disk works");
    reader.learner.finish_install(NOW, learner, unpacked, &mut reader.out);
    let durable = reader.learner.status().durable_slot;
    assert_eq!(durable, Slot::ZERO, "a learner reports a snapshot that is not on its disk");
}

/// Under load, a transfer would otherwise begin again and again.
fn a_snapshot_stays_while_it_is_fetched() {
    let mut keeper = Keeper::new();
    let first = keeper.save_next();
    keeper.save_next();
    let kept = Some((ground::epoch(), keeper.log.clone()));
    let mut reader = Reader { learner: Learner::new(learner_config(), NOW, kept), ..Reader::new() };
    reader.step(learner::Input::Deleted(first, keeper.log.index()));
    let learner = LearnerId(ground::gateway());
    let fetch = ToLearner::FetchEntries { learner, from_slot: Slot::FIRST, part: None };
    reader.receive(learner.node(), fetch);
    keeper.store.as_mut().expect("it is open").hold(reader.learner.held_slot(NOW));
    keeper.save_next();
    let is_kept = keeper.files.0.borrow().snapshots.keys().any(|cut| cut.slot == first);
    assert!(is_kept, "a learner deletes the snapshot that another one is fetching");
}

/// The log of a learner that keeps slots for one millisecond.
struct Keeper {
    store: Option<LogFile<SimStorage>>,
    files: SimStorage,
    log: StateMachine,
}

impl Keeper {
    fn new() -> Self {
        let disk = Disk::new(ground::learner_directory(), SEGMENT_BYTES);
        let files = SimStorage(Rc::new(RefCell::new(disk)));
        let opened = LogFile::open(ground::learner_directory(), files.clone(), None);
        let store = opened.and_then(|(store, _)| store.keep_epoch(ground::epoch())).ok();
        Self { store, files, log: StateMachine::new(ground::epoch().limits) }
    }

    /// Delivers a slot a millisecond after the last one, and makes a snapshot there.
    fn save_next(&mut self) -> Slot {
        let id = CommandId { session: SessionId(Uuid::nil()), sequence: Sequence(1) };
        let operation = Operation::RaiseFormat { version: FormatVersion::NEWEST };
        let raise = Command { id, lowest_open: Sequence(1), origin: ground::gateway(), operation };
        let slot = self.log.slot().next();
        let delivered = self.log.deliver(slot, ballot(1), Batch::of(&[raise]));
        let entry = Entry { delivered: delivered.expect("this program can read it"), at_ms: 0 };
        let stored = self.store.take().expect("it is open").append(&[entry]);
        let store = self.store.insert(stored.expect("the simulated disk works").0);
        let retention = Retention { age_ms: Some(1), ..Retention::default() };
        let saved = store.save(&mut self.files, &self.log.snapshot(), retention, slot.get());
        saved.expect("the simulated disk works");
        slot
    }
}

/// The learner, with everything that it does.
struct Reader {
    learner: Learner,
    epoch: EpochId,
    out: Vec<learner::Effect>,
}

impl Reader {
    fn new() -> Self {
        Self { learner: formed_learner(), epoch: ground::epoch().id(), out: Vec::new() }
    }

    fn step(&mut self, input: learner::Input) {
        self.learner.step(NOW, input, &mut self.out);
        self.learner.flush(NOW, &mut self.out);
    }

    fn receive(&mut self, from: NodeId, message: ToLearner) {
        self.step(learner::Input::Received { from, epoch: Some(self.epoch), message });
    }

    /// Hears that this epoch has begun.
    fn enter(&mut self, next: Epoch) {
        let id = next.id();
        self.receive(ground::proposer(0).node(), ToLearner::Epoch(Some(next)));
        self.epoch = id;
    }
}

/// A learner of the first epoch that has delivered nothing.
pub(super) fn formed_learner() -> Learner {
    let log = StateMachine::new(ground::epoch().limits);
    Learner::new(learner_config(), NOW, Some((ground::epoch(), log)))
}

/// The second epoch, with the acceptors at these places, whose seal stands in this slot.
pub(super) fn second(places: &[usize], seal: u64) -> Epoch {
    let first = ground::epoch();
    let founded = first.id().founded;
    let acceptors = places.iter().map(|&it| (ground::acceptor(it), ground::directory(it)));
    let succession =
        Succession { number: 2, founded, seal: Slot::new(seal), ballot: ballot(1), file: None };
    Epoch { acceptors: acceptors.collect(), succession: Some(succession), ..first }
}

pub(super) fn ballot(round: u64) -> Ballot {
    Ballot { round, proposer: ground::proposer(1), incarnation: Incarnation(1) }
}

fn value(text: &str, bytes: usize) -> Batch {
    let id = CommandId { session: SessionId(Uuid::from_u128(1 << 32)), sequence: Sequence(1) };
    let value = Bytes::from(format!("{text:bytes$}"));
    let operation = Operation::Write { key: None, values: vec![value] };
    Batch::of(&[Command { id, lowest_open: Sequence(1), origin: ground::gateway(), operation }])
}

fn accepted(slot: u64, ballot: Ballot, batch: &Batch) -> Accepted {
    Accepted { slot: Slot::new(slot), ballot, batch: batch.clone() }
}

fn accept(ballot: Ballot, slot: u64, batch: Batch) -> ToAcceptor {
    let first_unchosen = Slot::FIRST;
    ToAcceptor::Accept { ballot, slot: Slot::new(slot), first_unchosen, learner: None, batch }
}

pub(super) fn learner_config() -> LearnerConfig {
    let acceptors: Vec<AcceptorId> = (0..ground::ACCEPTORS).map(ground::acceptor).collect();
    LearnerConfig {
        me: ground::learner(),
        cluster: ground::epoch().cluster,
        storage: ground::learner_directory(),
        acceptors: acceptors.into_iter().collect(),
        first_nonce: 1,
        clock: 1,
        settings: LearnerSettings {
            window_slots: 100,
            gap: Duration::from_secs(1),
            fill_after: Duration::from_secs(1),
            resend: Duration::from_secs(1),
            report: Duration::from_secs(1),
            checkpoint_indices: 1_000,
            prompt_bytes: 1 << 20,
            kept_bytes_max: 1 << 20,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_case_ends_as_its_rule_says() {
        for case in CASES {
            (case.play)();
        }
    }
}
