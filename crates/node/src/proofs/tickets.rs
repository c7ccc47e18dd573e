//! Lets a machine recognize members that have joined while it was down, even if all machines that
//! it knows are gone (ADR 0084).
//!
//! In each epoch, a machine draws a random *ticket* and gives it to the other members. They pass
//! all tickets on, also to later members. The machine admits whoever presents its ticket, and so
//! receives the newest epoch. A member that it knows to be removed has only an outdated ticket.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use paxosd_core::types::Role;
use paxosd_core::types::machines::Machine;
use paxosd_http::access::{Evidence, NodeClaim, Proof, Prover};
use paxosd_http::{Address, Problem};
use paxosd_storage::{deny_other_users, replace_private};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tracing::debug;

use super::random_proof;
use crate::Shared;
use crate::clock::sleep_until_next_second;

/// The path at which a proposer accepts a [`TicketBook`].
pub const PATH: &str = "/peer/tickets";

const DELIVERY_TIMEOUT: Duration = Duration::from_secs(3);

/// The ticket books of the machines in this process, by machine number.
#[derive(Debug, Default)]
pub(super) struct TicketBooks {
    by_machine: Mutex<BTreeMap<u64, TicketBook>>,
    changed: Notify,
}

/// The tickets that one machine has, as it stores and sends them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TicketBook {
    /// The number of the machine that keeps this book.
    owner: u64,
    /// The newest known ticket of each machine, including the owner's.
    tickets: BTreeMap<u64, Ticket>,
    /// The owner's previous ticket. It stays valid until another machine has the current one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    previous: Option<u128>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Ticket {
    /// The epoch in which the ticket was drawn, or 0 before there was a table of machines.
    epoch: u64,
    secret: u128,
}

impl TicketBooks {
    /// Returns whether `claim` presents the ticket of a machine of this process.
    pub(super) fn accept(&self, claim: NodeClaim) -> bool {
        let Evidence::Proof(proof) = claim.evidence else { return false };
        self.by_machine.lock().values().any(|book| book.accepts(proof))
    }

    fn change<T>(&self, owner: u64, change: impl FnOnce(&mut TicketBook) -> T) -> T {
        let new = || TicketBook { owner, ..TicketBook::default() };
        change(self.by_machine.lock().entry(owner).or_insert_with(new))
    }
}

impl TicketBook {
    /// Compares digests, so that the time taken reveals nothing about a ticket.
    fn accepts(&self, proof: Proof) -> bool {
        let own = self.tickets.get(&self.owner).map(|ticket| ticket.secret);
        own.into_iter().chain(self.previous).any(|secret| Proof(secret).digest() == proof.digest())
    }

    /// Replaces the owner's ticket with `fresh` unless it belongs to `epoch`. Forgets the tickets
    /// of machines other than `others`, and those of a cluster from before a restore.
    fn enter(&mut self, epoch: u64, others: &[u64], fresh: Proof) {
        let own = self.tickets.get(&self.owner).copied();
        if own.is_none_or(|own| own.epoch != epoch) {
            self.previous = self.previous.or(own.map(|own| own.secret));
            self.tickets.insert(self.owner, Ticket { epoch, secret: fresh.0 });
        }
        if others.is_empty() {
            self.previous = None;
        }
        self.tickets.retain(|number, ticket| {
            *number == self.owner || others.contains(number) && ticket.epoch <= epoch
        });
    }

    /// Adds the tickets of `theirs` that are newer. Returns `false`, and changes nothing, if one is
    /// newer than `epoch`: this machine could pass it on to a member that has been removed since.
    fn merge(&mut self, epoch: u64, theirs: &Self) -> bool {
        if theirs.tickets.values().any(|ticket| ticket.epoch > epoch) {
            return false;
        }
        for (number, ticket) in theirs.tickets.iter().filter(|(number, _)| **number != self.owner) {
            let is_newer = self.tickets.get(number).is_none_or(|known| known.epoch < ticket.epoch);
            // A machine that has lost its file draws a second ticket in the same epoch.
            if is_newer || *number == theirs.owner {
                self.tickets.insert(*number, *ticket);
            }
        }
        true
    }
}

/// Handles a request at [`PATH`] from a member.
///
/// # Errors
/// 409 if this machine has not reached the sender's epoch, or needs no tickets.
pub fn receive(shared: &Shared, theirs: &TicketBook) -> Result<(), Problem> {
    let books = &shared.neighbours.verifier.tickets;
    let (epoch, _) = epoch_and_machines(shared);
    let merge = |(owner, _)| books.change(owner, |book| book.merge(epoch, theirs));
    if !own_number_and_file(shared).is_some_and(merge) {
        return Err(Problem::conflict("This machine cannot take these tickets yet"));
    }
    books.changed.notify_waiters();
    Ok(())
}

/// Returns a prover that presents the ticket of the machine `number`, if this machine has it.
pub(crate) fn prover_for(shared: &Shared, number: u64) -> Option<Prover> {
    let books = shared.neighbours.verifier.tickets.by_machine.lock();
    let ticket = books.values().find_map(|book| book.tickets.get(&number))?;
    Prover::of_command(&Proof(ticket.secret).header_text(shared.me.id))
}

/// Loads the stored tickets, on a proposer. Blocks.
pub(super) fn load(shared: &Shared) {
    let Some((owner, file)) = own_number_and_file(shared) else { return };
    let stored = serde_json::from_slice::<TicketBook>(&fs::read(file).unwrap_or_default());
    if let Some(stored) = stored.ok().filter(|book| book.owner == owner) {
        shared.neighbours.verifier.tickets.change(owner, |book| *book = stored);
    }
}

/// On a proposer, starts the task that renews, stores and delivers the tickets.
pub(super) fn start(shared: &Arc<Shared>) {
    let Some((owner, file)) = own_number_and_file(shared) else { return };
    let node = shared.clone();
    shared.tracker.spawn(async move {
        let _guard = node.failed.on_panic("keeper of the tickets");
        node.stop.run_until_cancelled(keep_tickets(&node, owner, file)).await;
    });
}

/// Sleeps while every other machine has received this machine's book as it is now.
async fn keep_tickets(shared: &Shared, owner: u64, file: PathBuf) -> Option<()> {
    deny_other_users(&file);
    let books = &shared.neighbours.verifier.tickets;
    let mut configs = shared.config_changes();
    let mut tables = shared.member_table.subscribe();
    let mut stored = books.change(owner, |book| book.clone());
    let mut delivered = BTreeMap::new();
    loop {
        let changed = books.changed.notified();
        let (epoch, mut others) = epoch_and_machines(shared);
        others.retain(|machine| machine.number != owner);
        let numbers: Vec<u64> = others.iter().map(|machine| machine.number).collect();
        let book = books.change(owner, |book| {
            book.enter(epoch, &numbers, random_proof());
            book.clone()
        });
        if book != stored && !others.is_empty() && store(&file, &book).await {
            stored = book.clone();
        }
        let message = TicketBook { previous: None, ..book.clone() };
        others.retain(|machine| delivered.get(&machine.number) != Some(&message));
        let deliveries = others.iter().map(|machine| deliver(shared, machine, &message));
        let receivers: Vec<u64> = join_all(deliveries).await.into_iter().flatten().collect();
        delivered.retain(|number, _| numbers.contains(number));
        delivered.extend(receivers.iter().map(|number| (*number, message.clone())));
        if book.previous.is_some() && !receivers.is_empty() {
            books.change(owner, |book| book.previous = None);
            continue;
        }
        tokio::select! {
            () = changed => {}
            changed = configs.changed() => changed.ok()?,
            changed = tables.changed() => changed.ok()?,
            () = sleep_until_next_second(), if receivers.len() < others.len() => {}
        }
    }
}

/// Sends `book` to `machine`. Returns the machine's number if it has taken the tickets.
async fn deliver(shared: &Shared, machine: &Machine, book: &TicketBook) -> Option<u64> {
    let config = shared.config();
    let proposer = config.node(machine.proposer().node())?;
    let to = Address::new(&proposer.host, proposer.api_port);
    let body = serde_json::to_vec(book).ok()?;
    let reply = shared.http.post_json(&to, PATH, body.into(), DELIVERY_TIMEOUT).await.ok()?;
    reply.status.is_success().then_some(machine.number)
}

/// Returns whether `book` has been written to `file`.
async fn store(file: &Path, book: &TicketBook) -> bool {
    let (file, book) = (file.to_owned(), book.clone());
    let write = move || replace_private(&file, &serde_json::to_vec(&book)?);
    let result = tokio::task::spawn_blocking(write).await;
    result
        .is_ok_and(|it| it.inspect_err(|error| debug!(%error, "cannot store the tickets")).is_ok())
}

/// Returns the epoch of this machine's table, or 0 without a table, and the machines that have
/// joined.
fn epoch_and_machines(shared: &Shared) -> (u64, Vec<Machine>) {
    let Some(table) = shared.member_table() else {
        return (0, shared.config().lines().unwrap_or_default());
    };
    let started = table.table().entries.iter().filter(|entry| entry.has_started);
    (table.epoch().number(), started.map(|entry| entry.machine.clone()).collect())
}

/// Returns the number of this proposer's machine, and the file for its tickets. Returns `None` on
/// other nodes, and where a key or a certificate identifies a new member.
fn own_number_and_file(shared: &Shared) -> Option<(u64, PathBuf)> {
    let config = shared.config();
    let has_no_credentials = config.api.node_key_file.is_empty() && config.tls.ca_file.is_empty();
    let needs_tickets = has_no_credentials || config.has_derived_node_key();
    let machine = config.sharing_machine(&shared.me.name)?;
    let file = config.member_table_file(&machine.name).with_extension("tickets");
    (needs_tickets && shared.me.role == Role::Proposer).then_some((machine.number(), file))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_of_an_earlier_epoch_counts_only_until_the_new_one_is_delivered() {
        let mut book = book_in(1, 4, 40);
        book.enter(4, &[2], Proof(41));
        assert!(book.accepts(Proof(40)) && !book.accepts(Proof(41)));
        book.enter(5, &[2], Proof(50));
        book.enter(6, &[2], Proof(60));
        assert_eq!([40, 50, 60].map(|it| book.accepts(Proof(it))), [true, false, true]);
        // Alone, it has nobody to wait for.
        book.enter(7, &[], Proof(70));
        assert_eq!([40, 60, 70].map(|it| book.accepts(Proof(it))), [false, false, true]);
    }

    #[test]
    fn a_machine_takes_no_ticket_of_an_epoch_that_it_has_not_reached() {
        let mut book = book_in(1, 4, 40);
        assert!(!book.merge(4, &book_in(2, 5, 50)));
        assert_eq!(book, book_in(1, 4, 40));
    }

    #[test]
    fn only_its_owner_replaces_a_ticket_within_an_epoch() {
        let mut book = book_in(1, 4, 40);
        let mut relay = book_in(3, 4, 30);
        assert!(relay.merge(4, &book_in(2, 4, 20)) && relay.merge(4, &book_in(1, 4, 10)));
        assert!(book.merge(4, &relay));
        assert_eq!(book.tickets[&2].secret, 20);
        assert!(book.merge(4, &book_in(2, 4, 21)) && book.merge(4, &relay));
        assert_eq!([1, 2, 3].map(|number| book.tickets[&number].secret), [40, 21, 30]);
        assert!(!book.accepts(Proof(21)));
    }

    fn book_in(owner: u64, epoch: u64, secret: u128) -> TicketBook {
        let mut book = TicketBook { owner, ..TicketBook::default() };
        book.enter(epoch, &[1, 2, 3], Proof(secret));
        book
    }
}
