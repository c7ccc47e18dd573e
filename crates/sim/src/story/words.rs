//! Messages, events and rules in plain English, for the page of a run.

use std::collections::BTreeSet;

use paxosd_core::paxos::event::Event;
use paxosd_core::paxos::message::{
    Accepted, Message, Notice, Refusal, ToAcceptor, ToGateway, ToLearner, ToPreVoteResponder,
    ToProposer, ToRelay, Vote,
};
use paxosd_core::types::{Epoch, Instant, NodeId};

use crate::oracle::Violation;
use crate::trace::{Kind, What};

use super::cast::{self, Cast};
use super::focus::Focus;
use super::text::capital;

/// A moment, in seconds.
pub(crate) fn clock(at: Instant) -> String {
    let micros = at.as_nanos() / 1_000;
    format!("{}.{:04} s", micros / 1_000_000, micros % 1_000_000 / 100)
}

/// The label of a message's arrow; `focus` says which slot of many matters.
pub(crate) fn label(cast: &Cast, focus: &Focus, message: &Message) -> String {
    match message {
        Message::Acceptor(message) => label_to_acceptor(cast, message),
        Message::Witness(ToPreVoteResponder::Heartbeat { ballot }) => {
            format!("Heartbeat {}", cast.ballot(*ballot))
        }
        Message::Witness(ToPreVoteResponder::IsLeaderAlive { .. }) => {
            "Is there a leader?".to_owned()
        }
        Message::Witness(ToPreVoteResponder::Resign { ballot })
        | Message::Proposer(ToProposer::Resign { ballot }) => {
            format!("Resign {}", cast.ballot(*ballot))
        }
        Message::Proposer(message) => label_to_proposer(cast, focus, message),
        Message::Learner(message) => label_to_learner(cast, focus, message),
        Message::Gateway(ToGateway::Notices { notices, .. }) => {
            format!("Done: {}", operations(cast, notices.iter().map(|it| it.id)))
        }
        Message::Gateway(ToGateway::Refused { ids: names, .. }) => {
            format!("Refused: {}", operations(cast, names.iter().copied()))
        }
        Message::Gateway(ToGateway::Abandoned { ids: names, .. }) => {
            format!("Abandoned: {}", operations(cast, names.iter().copied()))
        }
        Message::Gateway(ToGateway::Leading { ballot, .. }) => {
            format!("I lead with {}", cast.ballot(*ballot))
        }
        Message::Gateway(ToGateway::Pages { .. }) => "The values are…".to_owned(),
        Message::Relay(ToRelay::Seek) => "Who reaches the leader?".to_owned(),
        Message::Relay(ToRelay::Offer { .. }) => "I reach the leader".to_owned(),
        Message::Relay(ToRelay::Route { .. }) => "Take this detour".to_owned(),
        Message::Relay(ToRelay::Carry { envelope, .. }) => {
            format!("On a detour: {}", label(cast, focus, &envelope.message))
        }
    }
}

fn label_to_acceptor(cast: &Cast, message: &ToAcceptor) -> String {
    match message {
        ToAcceptor::Identify { .. } => "Who are you?".to_owned(),
        ToAcceptor::Form { .. } => "Join this cluster".to_owned(),
        ToAcceptor::Begun { epoch } => format!("Epoch {} has begun", epoch.number()),
        ToAcceptor::Prepare { ballot, .. } => format!("Prepare {}", cast.ballot(*ballot)),
        ToAcceptor::Accept { ballot, slot, batch, .. } => {
            let value = cast.value(batch.digest());
            format!("Accept {}: slot {slot} = {value}", cast.ballot(*ballot))
        }
        ToAcceptor::HighestVote { .. } => "What is your highest vote?".to_owned(),
        ToAcceptor::Fetch { from_slot } => format!("Send votes from slot {from_slot} on"),
        ToAcceptor::Remembered { slot, .. } => format!("You voted through slot {slot}"),
        ToAcceptor::Durable { slot, .. } => format!("On disk through slot {slot}"),
    }
}

fn label_to_proposer(cast: &Cast, focus: &Focus, message: &ToProposer) -> String {
    match message {
        ToProposer::Identity(_) => "I am…".to_owned(),
        ToProposer::Promise { ballot, accepted, .. } => {
            let reported = in_focus(focus, accepted)
                .map(|it| format!("slot {} = {}", it.slot, cast.value(it.batch.digest())));
            let reported: Vec<String> = reported.collect();
            let ballot = cast.ballot(*ballot);
            if reported.is_empty() {
                format!("Promise {ballot}")
            } else {
                format!("Promise {ballot}: {}", reported.join(", "))
            }
        }
        ToProposer::Vote(vote) => label_vote(cast, vote),
        ToProposer::Nack { ballot, slot, .. } => {
            let slot = slot.map_or_else(String::new, |slot| format!(", slot {slot}"));
            format!("Refuse {}{slot}", cast.ballot(*ballot))
        }
        ToProposer::LeaderAlive { led, .. } => {
            if *led { "There is a leader" } else { "There is no leader" }.to_owned()
        }
        ToProposer::HeartbeatAck { .. } => "Heartbeat received".to_owned(),
        ToProposer::Heartbeat { ballot } => format!("Heartbeat {}", cast.ballot(*ballot)),
        ToProposer::Resign { ballot } => format!("Resign {}", cast.ballot(*ballot)),
        ToProposer::Submit { commands, .. } => {
            format!("Submit: {}", operations(cast, commands.iter().map(|it| it.id)))
        }
        ToProposer::ResolveSlots { from_slot, through } if from_slot == through => {
            format!("Resolve slot {from_slot}")
        }
        ToProposer::ResolveSlots { from_slot, through } => {
            format!("Resolve slots {from_slot}–{through}")
        }
        ToProposer::Delivered { slot, .. } => format!("Delivered through slot {slot}"),
        ToProposer::Stored { .. } => "I have it on disk".to_owned(),
        ToProposer::Space(space) => format!("Space on my disk: {space:?}"),
        ToProposer::Users(_) => "I know these users".to_owned(),
        ToProposer::Joins => "I was made to join".to_owned(),
        ToProposer::AskEpoch => "Which epoch is it?".to_owned(),
        ToProposer::Epoch(epoch) => label_epoch(epoch.as_ref()),
    }
}

fn label_to_learner(cast: &Cast, focus: &Focus, message: &ToLearner) -> String {
    match message {
        ToLearner::Vote(vote) => label_vote(cast, vote),
        ToLearner::Proposed(proposal) => label_proposal(cast, "Proposed", proposal),
        ToLearner::Chosen(proposal) => label_proposal(cast, "Chosen", proposal),
        ToLearner::Heartbeat { ballot, .. } => format!("Heartbeat {}", cast.ballot(*ballot)),
        ToLearner::Votes { votes, .. } => format!("My votes{}", slots(cast, focus, votes)),
        ToLearner::HighestVote { slot, .. } => format!("My highest vote: slot {slot}"),
        ToLearner::Identity(_) => "I am…".to_owned(),
        ToLearner::FetchEntries { from_slot, .. } => format!("Send slots from {from_slot} on"),
        ToLearner::Snapshot { part, .. } => format!("Part of my snapshot at {}", part.slot),
        ToLearner::Entries { entries, .. } => format!("Slots{}", slots(cast, focus, entries)),
        ToLearner::Checkpoint { index, .. } => format!("My state at {index}"),
        ToLearner::Questions { .. } => "Which values are there?".to_owned(),
        ToLearner::AwaitStored { slot, .. } => format!("Tell me when slot {slot} is on disk"),
        ToLearner::Repair(_) => "Check or repair".to_owned(),
        ToLearner::AskEpoch => "Which epoch is it?".to_owned(),
        ToLearner::Epoch(epoch) => label_epoch(epoch.as_ref()),
    }
}

fn label_epoch(epoch: Option<&Epoch>) -> String {
    epoch.map_or_else(
        || "I know no epoch".to_owned(),
        |epoch| format!("Epoch {} has begun", epoch.number()),
    )
}

fn label_proposal(cast: &Cast, what: &str, proposal: &Accepted) -> String {
    let Accepted { slot, ballot, batch } = proposal;
    let value = cast.value(batch.digest());
    format!("{what} {}: slot {slot} = {value}", cast.ballot(*ballot))
}

fn label_vote(cast: &Cast, vote: &Vote) -> String {
    let Vote { slot, ballot, digest, .. } = vote;
    format!("Vote {}: slot {slot} = {}", cast.ballot(*ballot), cast.value(*digest))
}

fn slots(cast: &Cast, focus: &Focus, entries: &[Accepted]) -> String {
    let told: Vec<String> = in_focus(focus, entries)
        .map(|it| format!("slot {} = {}", it.slot, cast.value(it.batch.digest())))
        .collect();
    if !told.is_empty() {
        return format!(": {}", told.join(", "));
    }
    match (entries.first(), entries.last()) {
        (Some(first), Some(last)) => format!(" {}–{}", first.slot, last.slot),
        _ => ": none".to_owned(),
    }
}

fn in_focus<'a>(focus: &Focus, entries: &'a [Accepted]) -> impl Iterator<Item = &'a Accepted> {
    let slots = focus.slots.clone();
    entries.iter().filter(move |it| slots.contains(&it.slot)).take(2)
}

fn operations(cast: &Cast, names: impl Iterator<Item = paxosd_core::types::CommandId>) -> String {
    let told: Vec<String> = names
        .map(|name| {
            let number = cast.operation(name).map(|it| it.to_string());
            number.unwrap_or_else(|| "open a session".to_owned())
        })
        .collect();
    match told.as_slice() {
        [front, .., last] if told.len() > 3 => format!("{front} … {last}"),
        all => all.join(", "),
    }
}

/// What the sender of a message does, as a sentence without its subject; `to` names the receivers.
pub(crate) fn deed(cast: &Cast, focus: &Focus, message: &Message, to: &str) -> String {
    match message {
        Message::Acceptor(ToAcceptor::Prepare { ballot, .. }) => format!(
            "starts ballot {} and asks {to} to promise it and to report accepted values",
            cast.ballot(*ballot)
        ),
        Message::Acceptor(ToAcceptor::Accept { ballot, slot, batch, .. }) => format!(
            "proposes {} for slot {slot} under ballot {} to {to}",
            cast.value(batch.digest()),
            cast.ballot(*ballot)
        ),
        Message::Proposer(ToProposer::Promise { ballot, accepted, .. }) => {
            let told: Vec<String> = in_focus(focus, accepted)
                .map(|it| {
                    let value = cast.value(it.batch.digest());
                    format!("{value} in slot {} (ballot {})", it.slot, cast.ballot(it.ballot))
                })
                .collect();
            let told =
                if told.is_empty() { "no accepted values".to_owned() } else { told.join(", ") };
            format!("promises ballot {} to {to}, and reports {told}", cast.ballot(*ballot))
        }
        Message::Proposer(ToProposer::Vote(vote)) | Message::Learner(ToLearner::Vote(vote)) => {
            format!(
                "votes for {} in slot {} under ballot {}",
                cast.value(vote.digest),
                vote.slot,
                cast.ballot(vote.ballot)
            )
        }
        Message::Proposer(ToProposer::Nack { ballot, refusal, .. }) => {
            let why = match refusal {
                Refusal::Promised(higher) => {
                    format!("it has promised ballot {}", cast.ballot(*higher))
                }
                Refusal::Trimmed(slot) => format!("it has trimmed the slots through {slot}"),
                Refusal::BeyondWindow(slot) => {
                    format!("it does not accept slots beyond {slot} yet")
                }
                Refusal::OtherValue => "it accepted another value there".to_owned(),
                Refusal::NotPromised => "it has not promised that ballot".to_owned(),
            };
            format!("refuses ballot {} of {to}: {why}", cast.ballot(*ballot))
        }
        Message::Proposer(ToProposer::Submit { commands, .. }) => {
            let which = operations(cast, commands.iter().map(|it| it.id));
            format!("sends operations to {to}: {which}")
        }
        Message::Gateway(ToGateway::Notices { notices, .. }) => {
            let in_question: Vec<&Notice> =
                notices.iter().filter(|it| focus.slots.contains(&it.slot)).collect();
            let told = if in_question.is_empty() { notices.iter().collect() } else { in_question };
            let which = operations(cast, told.iter().map(|it| it.id));
            format!("reports outcomes to {to}: {which}")
        }
        Message::Proposer(ToProposer::ResolveSlots { from_slot, .. }) => {
            format!("cannot find the value of slot {from_slot}, and asks {to} to resolve it")
        }
        Message::Learner(ToLearner::Votes { .. }) => {
            format!("sends its stored votes to {to}")
        }
        Message::Acceptor(ToAcceptor::HighestVote { .. }) => {
            format!("asks {to} for the highest vote, to answer a read")
        }
        Message::Learner(ToLearner::HighestVote { slot, .. }) => {
            format!("answers {to}: the highest vote is in slot {slot}")
        }
        Message::Acceptor(_)
        | Message::Witness(_)
        | Message::Proposer(_)
        | Message::Learner(_)
        | Message::Relay(_)
        | Message::Gateway(_) => format!("says “{}” to {to}", label(cast, focus, message)),
    }
}

/// What happened at a node besides messages, if a reader should know it. The text has no subject,
/// because the node is drawn next to it.
pub(crate) fn mark(cast: &Cast, what: &What) -> Option<String> {
    match what {
        What::Tells(event) => tell(cast, event),
        What::Notes(kind, facts, line) => {
            let number = facts.first().copied().unwrap_or_default();
            match kind {
                Kind::Dies => Some("crashes".to_owned()),
                Kind::Leaves => Some("hands over leadership and stops".to_owned()),
                Kind::Fails => Some("fails: its disk returns an error".to_owned()),
                Kind::Stalls => Some("pauses".to_owned()),
                Kind::RunsOn => Some("continues".to_owned()),
                Kind::Starts => Some("starts".to_owned()),
                Kind::Rots => Some("gets a flipped bit on its disk".to_owned()),
                Kind::LosesDirectory => Some("loses its disk".to_owned()),
                Kind::DoesNotStart => Some("cannot start: its disk is damaged".to_owned()),
                Kind::Partitions => Some(partition(line)),
                Kind::Unblocks => Some("the partition ends".to_owned()),
                Kind::Heals => Some("faults end".to_owned()),
                Kind::Writes => Some(format!("is asked to write {number}")),
                Kind::Cancels => Some(format!("is asked to cancel {number}")),
                Kind::Reads => Some(format!("is asked to read: {number}")),
                Kind::Serves => {
                    let index = facts.get(1).copied().unwrap_or_default();
                    Some(format!("answers read {number} at index {index}"))
                }
                Kind::Answers => {
                    let (_, answer) = line.split_once(": ").unwrap_or(("", line));
                    let answer = answer.split([' ', '(']).next().unwrap_or(answer);
                    Some(format!("answers {number}: {}", spaced(answer)))
                }
                Kind::Begins
                | Kind::Arrives
                | Kind::Tells
                | Kind::Connects
                | Kind::Loses
                | Kind::Strikes
                | Kind::Names
                | Kind::Gossips
                | Kind::Watches => None,
            }
        }
        What::Sends { .. } | What::Receives(_) => None,
    }
}

/// `NotApplied` as `not applied`.
fn spaced(word: &str) -> String {
    let mut out = String::new();
    for letter in word.chars() {
        if letter.is_uppercase() && !out.is_empty() {
            out.push(' ');
        }
        out.extend(letter.to_lowercase());
    }
    out
}

fn partition(line: &str) -> String {
    let ways = line.matches("Route").count();
    let plural = if ways == 1 { "" } else { "s" };
    format!("a partition begins: no messages over {ways} one-way link{plural}")
}

fn tell(cast: &Cast, event: &Event) -> Option<String> {
    let text = match event {
        Event::Elected { ballot, .. } => format!("leads with {}", cast.ballot(*ballot)),
        Event::SteppedDown { ballot, .. } => format!("stops leading ({})", cast.ballot(*ballot)),
        Event::Chosen { slot, ballot } => {
            format!("counts a majority: slot {slot}, {}", cast.ballot(*ballot))
        }
        Event::Delivered { slot, index, .. } => format!("delivers slot {slot} (index {index})"),
        Event::Trims { slot } => format!("trims slots through {slot}"),
        Event::Restores { slot, learner } => {
            format!("continues after slot {slot}, from a snapshot of learner {learner}")
        }
        Event::Diverged { learner, .. } => format!("disagrees with learner {learner}"),
        Event::SessionOpened => "opens its session".to_owned(),
        Event::SessionEvicted => "learns that its session was evicted".to_owned(),
        Event::EpochKnown { .. }
        | Event::FormationWaits { .. }
        | Event::LearnerJoins { .. }
        | Event::UsersOutdated { .. }
        | Event::FormationConflict { .. }
        | Event::RestoredUnlike { .. }
        | Event::NotMember { .. }
        | Event::Readmits { .. }
        | Event::Asks
        | Event::Prepares { .. }
        | Event::Promised { .. }
        | Event::Follows { .. }
        | Event::Proposed { .. }
        | Event::Refused { .. }
        | Event::Promises { .. }
        | Event::Accepts { .. }
        | Event::Learned { .. }
        | Event::Fetches { .. }
        | Event::AsksFill { .. }
        | Event::Answered { .. } => return None,
    };
    Some(text)
}

/// Who does what, as a sentence.
pub(crate) fn sentence(actors: &BTreeSet<NodeId>, deed: &str) -> String {
    let mut deed = deed.to_owned();
    if actors.len() > 1 {
        let (verb, rest) = deed.split_once(' ').unwrap_or((&deed, ""));
        let verb = match verb {
            "is" => "are",
            "crashes" => "crash",
            verb => verb.strip_suffix('s').unwrap_or(verb),
        };
        deed = format!("{verb} {rest}").trim_end().replace(", and reports", ", and report");
    }
    let sentence = format!("{} {deed}", cast::nodes(actors.iter().copied()));
    capital(sentence.trim_start())
}

/// The rule that was broken; of an assertion, its own words.
pub(crate) fn rule(violation: &Violation) -> &str {
    let (words, _) = violation.detail.rsplit_once(", at ").unwrap_or((&violation.detail, ""));
    if violation.is_assertion() { words } else { violation.rule }
}

/// What a rule means, for somebody who has never heard of it.
pub(crate) fn meaning(violation: &Violation) -> &'static str {
    let known = |rule: &str| RULES.iter().find(|(known, _)| *known == rule);
    let found = known(rule(violation)).or_else(|| known(violation.rule));
    found.map_or(UNKNOWN, |(_, meaning)| meaning)
}

const UNKNOWN: &str = "Something happened that must never happen.";

/// Every rule of the oracle, with a sentence for a newcomer.
const RULES: &[(&str, &str)] = &[
    (
        "one value per slot",
        "The log is a row of numbered slots, and each may hold one value only, for ever. A value \
         is chosen once a majority of the acceptors has voted for it. Here two different values \
         were chosen for one slot, so two readers may see two different histories.",
    ),
    (
        "one batch per slot and ballot",
        "A ballot is one proposer's numbered attempt to lead. Within one ballot a slot gets one \
         value. Here it got two, so votes for different values would be counted together.",
    ),
    (
        "the value rule",
        "A new leader must first ask a majority of the acceptors what they accepted, and propose \
         that again: it might have been chosen. Here a leader proposed something else in a slot \
         whose value was already chosen.",
    ),
    (
        "promises only rise",
        "An acceptor that promised to follow a ballot must refuse every lower one. Here it did \
         not, so an old leader can still get votes after a new one has taken over.",
    ),
    (
        "no vote in a trimmed slot",
        "An acceptor trims old slots once the learners have them on disk. It must not vote there \
         again, because it no longer knows what it voted for.",
    ),
    (
        "a vote needs a proposal",
        "An acceptor may vote only for what a leader proposed. This vote is for something that \
         nobody proposed.",
    ),
    (
        "a promise reports every vote",
        "With its promise an acceptor must report everything it has voted for, so that the new \
         leader proposes it again. Here it left out a vote, so the new leader may overwrite a \
         chosen value.",
    ),
    (
        "trimmed slots only rise",
        "An acceptor never gets trimmed slots back. Here it reports fewer trimmed slots than \
         before.",
    ),
    (
        "acceptors report their highest vote",
        "Before a read is answered, acceptors report the highest slot in which they voted. Here \
         one reported a lower slot, so the read may miss a write.",
    ),
    (
        "only slots that learners stored are trimmed",
        "Acceptors may trim a slot only when a majority of the learners has it on disk. Here one \
         trimmed it earlier, so it could be lost for good.",
    ),
    (
        "an acceptor's answers survive a crash",
        "An acceptor writes to disk before it answers. After this crash it no longer knew what it \
         had answered, so nobody can rely on its promises and votes.",
    ),
    (
        "a learner's slots survive a crash",
        "A learner that said it has slots on disk must still have them after a crash. Here some \
         were gone.",
    ),
    (
        "an undamaged directory can be read",
        "The next start must be able to read a directory that no fault has damaged. Here it was \
         not.",
    ),
    (
        "no reply before its sync",
        "An answer may be sent only after the disk has synced what it says. Here an answer could \
         be sent earlier, and a crash would undo it.",
    ),
    (
        "state hashes agree",
        "All learners that have delivered the same slots must be in the same state. Here two are \
         not.",
    ),
    (
        "a restored cluster begins with its backup",
        "When a cluster is restored, one learner has the backup, and the new cluster must begin \
         with it. Here the cluster began with something else, so the restored values are lost.",
    ),
    (
        "learners agree",
        "Learners compare their states with each other. Here two found a difference, so one of \
         them tells its readers something wrong.",
    ),
    (
        "learners are prefixes of each other",
        "All learners deliver the same slots in the same order; one may only be behind another. \
         Here one delivered something else.",
    ),
    (
        "only chosen values are delivered",
        "A learner may deliver a value only when a majority of the acceptors has voted for it. \
         Here it delivered one that was not chosen.",
    ),
    (
        "values are delivered under their ballot",
        "With each value, a learner names the ballot under which it was proposed. Here it named a \
         ballot under which that value was never proposed.",
    ),
    ("no gap is delivered", "Slots are delivered in order, without gaps. Here one was skipped."),
    (
        "only what was sent is delivered",
        "Every delivered value must come from a client. No client sent this one.",
    ),
    (
        "each command is applied once",
        "A client may send a command again when it gets no answer. It must still take effect only \
         once. Here it took effect twice.",
    ),
    (
        "a final outcome never changes",
        "Once a client was told that a command was certainly not applied, it must not be applied \
         later. Here it was.",
    ),
    (
        "one effect per idempotency key",
        "Two writes under one idempotency key count as one. Here both took effect.",
    ),
    (
        "not applied means never",
        "A client that was told “not applied” must be able to rely on it. Here the command is in \
         the log after all.",
    ),
    (
        "a cancellation reports the true outcome",
        "A cancellation says whether a command was applied. Here it said no, and it was.",
    ),
    (
        "answers match the log",
        "Every answer to a client must match the log. Here the answer names an index at which the \
         log has something else.",
    ),
    (
        "all values or none",
        "Either all values of a request are in the log, one after the other, or none is.",
    ),
    (
        "writes follow real time",
        "A write that began after another was answered must come after it in the log. Here it \
         comes before it.",
    ),
    (
        "reads follow real time",
        "A read must see every write that was answered before the read began. Here a client read \
         an older state: a stale read.",
    ),
    (
        "a new learner catches up before it serves",
        "A learner that began with an empty directory must first get every write that was answered \
         before. Here it answers stale reads without some of them.",
    ),
    (
        "a read contains the index that it waits for",
        "A caller can name an index that its read must contain, for example that of its own write. \
         Here the learner answers before it has that index.",
    ),
    (
        "one checkpoint at a time",
        "A learner must finish one checkpoint before it begins the next. Here it begins a second \
         one, which keeps old values in memory while it waits.",
    ),
    ("a full disk ends no node", "A node must check for space before it writes. Here it did not."),
    (
        "a journal stays while its votes count",
        "Here an acceptor gives up its journal, although the newest epoch names it.",
    ),
    (
        "a recovery takes chosen values",
        "Here the journals show a quorum, and a recovery would take another value.",
    ),
    (
        "a wrong file on a minority changes nothing",
        "Here a proposer would apply a file that most recorded proposers do not have.",
    ),
    (
        "a damaged journal stays until a seal",
        "A recovery may need the votes in it. Here the acceptor deletes it earlier.",
    ),
    (
        "moved values stay readable",
        "When a learner deletes old writes of keys, it must keep the values of the list. Here it \
         cannot read them back as they were delivered.",
    ),
    (
        "only an edit of the file changes the members",
        "A configuration file that merely differs from the cluster changes nothing. Here the \
         leader adds or removes a node that no edit has added or removed.",
    ),
    (
        "record and seal share a slot",
        "The slot that changes the members for a file also records that file. Here it does not, so \
         a later leader could apply the edit again.",
    ),
    (
        "no edit of the file is forgotten",
        "When the log records a file, the members have all its edits. Here one is missing, and \
         nobody will make it any more.",
    ),
    (
        "an unchanged file undoes no command",
        "A file is applied once. Here the leader applies it again, against a later command.",
    ),
    (
        "an edit waits for all proposers",
        "The leader follows an edit of its file only when all proposers have the same file. Here \
         one of them has never had it.",
    ),
    (
        "only members vote",
        "Only the acceptors of an epoch may vote in it, each with the directory that the epoch \
         names. Here one votes with another directory, without its earlier votes.",
    ),
    (
        "acceptors remember their answers",
        "An acceptor answers only when it has stored the answer. Here another node remembers an \
         answer that the acceptor has lost.",
    ),
    (
        "an epoch begins with its seal",
        "The members change only when the command that says so is chosen. Here a node uses new \
         members that nobody has chosen.",
    ),
    (
        "one epoch follows another",
        "All nodes must agree on who the members are. Here two nodes know different members after \
         the same change.",
    ),
    (
        "an epoch chooses its own slots",
        "After a change of the members, only the new ones may decide further slots. Here the old \
         ones still do.",
    ),
    (
        "a format version begins when all nodes can read it",
        "The log may use a new format only when every acceptor, proposer and learner runs a \
         program that reads it. Here one of them cannot.",
    ),
    (
        "a format version begins when every node allows it",
        "A new format closes the way back to an older binary, so the setting of each node can \
         forbid it. Here the format begins although one node forbids it.",
    ),
    (
        "keys are refused only before their format version",
        "A new leader that does not know the format version yet must let requests to the keys \
         wait. Here it refuses them, although their version was in force before its election.",
    ),
    (
        "no program misreads a slot",
        "A learner that cannot read a chosen slot must stop. Here one met such a slot, although \
         all programs read the format in force.",
    ),
    ("every answer has a request", "A client got an answer to a command that it never sent."),
    ("answered once", "Each command is answered once for good. Here it was answered again."),
    (
        "a stopping proposer ends in time",
        "A proposer that is asked to stop hands over leadership and ends within a limited time. \
         This one did not.",
    ),
    (
        "progress after the faults",
        "When the faults are over and a majority is up, new writes and reads must be answered, \
         and no outcome may stay unknown. Here something was still missing after a minute.",
    ),
    (
        "progress in a lasting partition",
        "While a majority of the acceptors, one proposer, one learner and one client reach one \
         another, writes and reads must be answered and leases must expire. Here they did not.",
    ),
    (
        "a node that is cut off refuses writes",
        "A client node that reaches no leader must notice it soon, and send its callers elsewhere. \
         Here it lets them wait.",
    ),
    (
        "a batch fits into a message",
        "A leader must propose only what every link can carry and every journal can store. Here a \
         batch is larger.",
    ),
    (
        "no command ends a node",
        "Nothing that a caller sends may make a node fail. Here a journal cannot store a record.",
    ),
    ("progress", "The cluster must finish its work. Here it went on without end, or stopped."),
    (
        "assertions hold",
        "The code checks its own assumptions while it runs. One of them turned out to be false, \
         and the node stopped at once rather than go on.",
    ),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_rule_has_a_meaning() {
        let sources = [
            include_str!("../oracle.rs"),
            include_str!("../world.rs"),
            include_str!("../faults.rs"),
            include_str!("../links.rs"),
            include_str!("../member_file.rs"),
            include_str!("../mishaps.rs"),
            include_str!("../split.rs"),
            include_str!("../verdicts.rs"),
            include_str!("../workload.rs"),
        ];
        let mut rules = 0;
        for source in sources {
            for call in [".accuse(\"", ".check(", "ASSERTION: &str = \""] {
                for (at, _) in source.match_indices(call) {
                    let rest = source.get(at..).unwrap();
                    let rule = rest.split('"').nth(1).unwrap();
                    assert!(RULES.iter().any(|(known, _)| *known == rule), "{rule}");
                    rules += 1;
                }
            }
        }
        assert!(rules > 30, "found {rules} places");
    }

    #[test]
    fn a_sentence_about_several_nodes_is_in_the_plural() {
        let nodes = |ids: &[u64]| ids.iter().map(|id| NodeId::new(*id).unwrap()).collect();
        assert_eq!(sentence(&nodes(&[11]), "crashes"), "Acceptor 11 crashes");
        assert_eq!(sentence(&nodes(&[11, 12]), "crashes"), "Acceptors 11 and 12 crash");
        let both = sentence(&nodes(&[1, 11, 12, 13]), "votes for A");
        assert_eq!(both, "Acceptors 11, 12 and 13 and proposer 1 vote for A");
        assert_eq!(sentence(&nodes(&[]), "faults end"), "Faults end");
    }

    #[test]
    fn a_moment_is_shown_in_seconds() {
        assert_eq!(clock(Instant::from_nanos(1_234_567_890)), "1.2345 s");
    }
}
