//! Sends a gateway's reads to the learners, and matches their answers to the reads.
//!
//! Reads that wait for the same learner share a message.

use std::collections::BTreeMap;

use bytes::Bytes;
use paxosd_core::paxos::message::{Question, ReadPage, Subject};
use paxosd_core::types::LearnerId;
use tokio::sync::oneshot;

/// Reads that may wait for answers. Further ones use HTTP.
const WAITING_MAX: usize = 8192;

/// Bytes of the questions in one message. The smallest allowed frame is twice as long. A read with
/// a longer key uses HTTP.
const MESSAGE_BYTES_MAX: usize = 32 << 10;

/// The most bytes that a question needs in a message besides its lookup.
const QUESTION_BYTES: usize = 64;

/// The reads that a gateway has sent or will send at the end of the turn.
#[derive(Debug)]
pub(super) struct Questions {
    newest: u64,
    waiting: BTreeMap<u64, (LearnerId, oneshot::Sender<Option<Bytes>>)>,
    unsent: BTreeMap<LearnerId, Vec<Question>>,
}

impl Questions {
    /// The first number is random. After a restart of the gateway, a learner that was stopped for a
    /// while may still answer an old question, and its number must not match a new one.
    pub(super) fn new(first: u64) -> Self {
        Self { newest: first, waiting: BTreeMap::new(), unsent: BTreeMap::new() }
    }

    /// Asks `learner`. The question is sent at the end of the turn.
    pub(super) fn ask(
        &mut self,
        learner: LearnerId,
        subject: Subject,
        reply: oneshot::Sender<Option<Bytes>>,
    ) {
        if self.waiting.len() >= WAITING_MAX {
            self.waiting.retain(|_, (_, reply)| !reply.is_closed());
        }
        if self.waiting.len() >= WAITING_MAX || bytes_of(&subject) > MESSAGE_BYTES_MAX {
            crate::answer(reply, None);
            return;
        }
        self.newest = self.newest.wrapping_add(1);
        let number = self.newest;
        self.waiting.insert(number, (learner, reply));
        self.unsent.entry(learner).or_default().push(Question { number, subject });
    }

    /// The messages to send now, each with its learner.
    pub(super) fn take(&mut self) -> Vec<(LearnerId, Vec<Question>)> {
        let mut messages = Vec::new();
        for (learner, mut questions) in std::mem::take(&mut self.unsent) {
            while !questions.is_empty() {
                let mut bytes = 0;
                let too_many = questions.iter().position(|question| {
                    bytes += bytes_of(&question.subject);
                    bytes > MESSAGE_BYTES_MAX
                });
                let rest = too_many.map_or_else(Vec::new, |at| questions.split_off(at));
                messages.push((learner, std::mem::replace(&mut questions, rest)));
            }
        }
        messages
    }

    /// Passes an answer to the caller that asked.
    pub(super) fn on_page(&mut self, ReadPage { number, body }: ReadPage) {
        let Some((_, reply)) = self.waiting.remove(&number) else { return };
        crate::answer(reply, body);
    }

    /// The link to `learner` is down, so it will not answer.
    pub(super) fn on_down(&mut self, learner: LearnerId) {
        self.unsent.remove(&learner);
        let (gone, rest) = std::mem::take(&mut self.waiting)
            .into_iter()
            .partition::<BTreeMap<_, _>, _>(|(_, (asked, _))| *asked == learner);
        self.waiting = rest;
        for (_, reply) in gone.into_values() {
            crate::answer(reply, None);
        }
    }
}

fn bytes_of(subject: &Subject) -> usize {
    match subject {
        Subject::Values(_) => QUESTION_BYTES,
        Subject::Keys { lookup, .. } => QUESTION_BYTES + lookup.len(),
    }
}

#[cfg(test)]
mod tests {
    use paxosd_core::paxos::message::Reading;
    use paxosd_core::types::{Index, NodeId};

    use super::*;

    fn learner(id: u64) -> LearnerId {
        LearnerId(NodeId::new(id).unwrap())
    }

    fn ask(questions: &mut Questions, of: LearnerId) -> oneshot::Receiver<Option<Bytes>> {
        let (reply, told) = oneshot::channel();
        let reading = Reading { linearizable: true, after: Index::ZERO, from: None, limit: 1 };
        questions.ask(of, Subject::Values(reading), reply);
        told
    }

    #[test]
    fn a_question_is_sent_once_and_answered_by_its_number() {
        let mut questions = Questions::new(0);
        let mut told = [ask(&mut questions, learner(7)), ask(&mut questions, learner(7))];
        let [(to, sent)] = &questions.take()[..] else { panic!("not one message") };
        assert_eq!(*to, learner(7));
        let numbers: Vec<u64> = sent.iter().map(|it| it.number).collect();
        assert_eq!(numbers, [1, 2]);
        assert!(questions.take().is_empty());
        let body = Bytes::from_static(b"{}");
        questions.on_page(ReadPage { number: 2, body: Some(body.clone()) });
        questions.on_page(ReadPage { number: 2, body: None });
        questions.on_page(ReadPage { number: 9, body: None });
        assert!(told[0].try_recv().is_err());
        assert_eq!(told[1].try_recv().unwrap(), Some(body));
        questions.on_page(ReadPage { number: 1, body: None });
        assert_eq!(told[0].try_recv().unwrap(), None);
    }

    #[test]
    fn an_answer_from_before_a_restart_matches_no_new_question() {
        let mut earlier = Questions::new(3);
        ask(&mut earlier, learner(7));
        let asked: Vec<Question> = earlier.take().into_iter().flat_map(|it| it.1).collect();
        let mut questions = Questions::new(1 << 40);
        let mut told = ask(&mut questions, learner(7));
        for Question { number, .. } in asked {
            questions.on_page(ReadPage { number, body: Some(Bytes::from_static(b"{}")) });
        }
        assert!(told.try_recv().is_err());
    }

    #[test]
    fn questions_with_long_keys_take_several_messages_or_http() {
        let mut questions = Questions::new(0);
        let mut told = [10_000, 10_000, MESSAGE_BYTES_MAX, 20_000, 1].map(|length| {
            let (reply, told) = oneshot::channel();
            let lookup = Bytes::from(vec![0; length]);
            questions.ask(learner(7), Subject::Keys { linearizable: true, lookup }, reply);
            told
        });
        assert_eq!(told[2].try_recv().unwrap(), None);
        assert_eq!(questions.take().iter().map(|it| it.1.len()).collect::<Vec<_>>(), [2, 2]);
    }

    #[test]
    fn questions_to_a_lost_learner_are_returned_at_once() {
        let mut questions = Questions::new(u64::MAX);
        let mut lost = ask(&mut questions, learner(7));
        let mut kept = ask(&mut questions, learner(8));
        questions.on_down(learner(7));
        assert_eq!(lost.try_recv().unwrap(), None);
        assert!(kept.try_recv().is_err());
        assert_eq!(questions.take().iter().map(|it| it.0).collect::<Vec<_>>(), [learner(8)]);
    }

    #[test]
    fn waiting_questions_are_limited_and_abandoned_ones_do_not_count() {
        let mut questions = Questions::new(0);
        let mut told: Vec<_> = (0..WAITING_MAX).map(|_| ask(&mut questions, learner(7))).collect();
        assert_eq!(ask(&mut questions, learner(7)).try_recv().unwrap(), None);
        told.truncate(WAITING_MAX / 2);
        assert!(ask(&mut questions, learner(7)).try_recv().is_err());
        assert_eq!(questions.waiting.len(), WAITING_MAX / 2 + 1);
    }
}
