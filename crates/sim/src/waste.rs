//! Bounds the bytes that a run with slow links sends for each useful byte.

use paxosd_core::paxos::message::{Accepted, Message, ToAcceptor, ToLearner};

use crate::world::World;

/// So many times as many bytes may arrive as were useful. Faults and elections force repeats.
const FACTOR_MAX: usize = 4;

/// Bytes on top of that, for runs in which little is chosen.
const SPARE_BYTES: usize = 256 << 10;

/// Bytes of batches.
#[derive(Debug, Default)]
pub(crate) struct Waste {
    /// In all messages to acceptors and learners.
    arrived: usize,
    /// In all deliveries of all learners.
    pub(crate) delivered: usize,
}

impl Waste {
    pub(crate) fn on_arrival(&mut self, message: &Message) {
        if let Message::Acceptor(ToAcceptor::Accept { batch, .. })
        | Message::Learner(
            ToLearner::Proposed(Accepted { batch, .. }) | ToLearner::Chosen(Accepted { batch, .. }),
        ) = message
        {
            self.arrived += batch.len();
        } else if let Message::Learner(
            ToLearner::Votes { votes: all, .. } | ToLearner::Entries { entries: all, .. },
        ) = message
        {
            self.arrived += all.iter().map(|it| it.batch.len()).sum::<usize>();
        }
    }
}

impl World {
    /// Judges a run that has ended. Each acceptor and each learner needs a batch once.
    pub(crate) fn judge_waste(&mut self) {
        let Waste { arrived, delivered } = self.waste;
        let learners = self.learners().len();
        let useful = delivered * (learners + self.all_acceptors().len()) / learners;
        if self.options.bandwidth.is_some() && arrived > FACTOR_MAX * useful + SPARE_BYTES {
            let detail = format!("{arrived} bytes have arrived for {useful} useful ones");
            self.oracle.accuse("slow links are not flooded", detail);
        }
    }
}
