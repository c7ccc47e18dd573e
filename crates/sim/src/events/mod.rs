//! A model of one learner's list, which tests the index of event names and the rule for resuming.
//!
//! The index and that rule are the real code. The list suffers retention, damage, crashes,
//! restores and rollbacks, and every result is compared with a plain scan of the model.
//!
//! - `list`: the values. `index`: the indexer, its files and its searches. `reader`: readers that
//!   resume.

mod index;
mod list;
mod reader;

use rand::RngExt as _;

use self::index::Indexer;
use self::list::List;
use self::reader::Reader;
use crate::rng::SimRng;
use crate::runner;
use crate::seeded::{Coverage, Run};

const STEPS: usize = 200;

/// The state of one run.
struct World {
    rng: SimRng,
    list: List,
    indexer: Indexer,
    readers: [Reader; 2],
    /// Whether the restores of this run skip indices.
    skips_indices: bool,
    coverage: Coverage,
    story: Option<Vec<String>>,
}

/// Runs one seed.
#[must_use]
pub fn run(seed: u64, keeps_story: bool) -> Run {
    let mut world = World::new(seed, keeps_story);
    let violation = runner::catch(|| world.run()).err();
    Run { violation, coverage: world.coverage, story: world.story.unwrap_or_default() }
}

/// Runs the first seeds as a case of the museum, and panics if one breaks a rule.
pub(crate) fn first_seeds_hold() {
    for seed in 0..100 {
        World::new(seed, false).run();
    }
}

impl World {
    fn new(seed: u64, keeps_story: bool) -> Self {
        let mut rng = SimRng::of_seed(seed);
        Self {
            list: List::default(),
            indexer: Indexer::new(&mut rng),
            readers: [Reader::with_cursors(), Reader::with_indices()],
            skips_indices: rng.random(),
            rng,
            coverage: Coverage::new(),
            story: keeps_story.then(Vec::new),
        }
    }

    fn run(&mut self) {
        for _ in 0..STEPS {
            let kind = self.step();
            *self.coverage.entry(kind).or_default() += 1;
            if let Some(story) = &mut self.story {
                story.push(format!("{kind}: {:?}", self.list.state()));
            }
        }
        self.list.repair();
        self.indexer.assert_completes(&self.list);
    }

    /// Takes one random step, and returns its kind.
    fn step(&mut self) -> &'static str {
        let Self { rng, list, indexer, readers: [with_cursors, with_indices], .. } = self;
        match rng.random_range(0..100) {
            0..20 => list.append(rng),
            20..55 => indexer.work(list, rng),
            55..75 => indexer.check_search(list, rng),
            75..80 => indexer.check_time(list, rng),
            80..85 => with_cursors.read(list, rng),
            85..90 => with_indices.read(list, rng),
            90..92 => list.delete_oldest(rng),
            92..94 => list.damage(rng),
            94 => {
                indexer.retry_unreadable();
                list.repair()
            }
            95..97 => indexer.damage_file(rng),
            97..99 => indexer.restart(list),
            _ if !self.skips_indices && rng.random() => {
                // The files of the index go back with the volumes. Only a cursor can show the loss.
                *indexer = Indexer::new(rng);
                *with_indices = Reader::with_indices();
                list.lose_newest(rng);
                "the volumes are put back"
            }
            _ => {
                let kind = list.restore(self.skips_indices, rng);
                indexer.restart(list);
                // Without a gap, an index shows a loss only until the list has grown again.
                if !self.skips_indices {
                    with_indices.read(list, rng);
                }
                kind
            }
        }
    }
}
