//! Decides how the administrator's configuration file follows the cluster's table of machines.
//!
//! If the file and the table differ, either the cluster has changed, or the user has edited the
//! file and not installed it yet. A third version tells the two apart: the [`Baseline`], which is
//! the table as the file last followed it. The file takes the changes of the table since then, and
//! keeps the changes of the user.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use paxosd_config::{Config, Env};
use paxosd_core::types::machines::{Machine, Table};
use serde::{Deserialize, Serialize};

use super::lines::{ConfigLines, SavedLine};

/// What the commands remember about the administrator's file between their runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Baseline {
    /// The machines that the file would list without any edit of the user.
    machines: Vec<Machine>,
    /// The highest number that a machine had had when the table was read.
    last_number: u64,
    /// The number of the epoch in which the table was read.
    epoch: u64,
    /// By machine number, the lines of the machines that wait to be replaced. A line returns if
    /// the replacement is cancelled.
    saved_lines: BTreeMap<u64, SavedLine>,
    /// The names of the machines whose lines were deleted because they had left the cluster.
    /// `init --replace` accepts each of these names once.
    pub(super) departed: BTreeSet<String>,
}

/// A change of one line, with which the file follows the table.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum LineChange {
    Add(Machine),
    Update(Machine),
    Delete(Machine),
}

/// The result of comparing the file with the table.
#[derive(Debug)]
pub(super) struct Merge {
    /// What must change in the file.
    pub(super) changes: Vec<LineChange>,
    /// The names of the machines for which the file keeps an edit of the user.
    pub(super) edited: Vec<String>,
    /// The baseline to store once the file has the changes.
    pub(super) baseline: Baseline,
    /// The numbers of the machines whose replacement by an edit of the file was cancelled.
    cancelled: Vec<u64>,
    /// The lines that the earlier baseline had saved.
    saved_lines: BTreeMap<u64, SavedLine>,
}

impl Baseline {
    /// Returns the baseline of a file that the user has not edited.
    pub(super) fn of_file(config: &Config) -> Self {
        let machines = config.lines().unwrap_or_default();
        Self { last_number: highest_number(&machines), machines, ..Self::default() }
    }

    /// Guesses the baseline of a file that has none, because version 0.4.0 wrote it. The guess
    /// treats new lines and changed lines as edits of the user. A missing line is put back, because
    /// that removes no machine from the cluster.
    pub(super) fn guess(config: &Config, table: &Table, epoch: u64) -> Self {
        let lines = config.lines().unwrap_or_default();
        let known = lines.iter().filter(|line| line.number <= table.last_number);
        let machines = known
            .map(|line| table.numbered(line.number).map_or(line, |entry| &entry.machine).clone())
            .collect();
        Self { machines, last_number: table.last_number, epoch, ..Self::default() }
    }

    /// Records that `paxosd init` has changed the file from `old` to `new`. Unless the cluster
    /// `has_accepted` that change, it counts as an edit that the user has yet to install.
    pub(super) fn record_init(&mut self, old: &Config, new: &Config, has_accepted: bool) {
        let old_machines = old.lines().unwrap_or_default();
        let new_machines = new.lines().unwrap_or_default();
        for replaced in old_machines.iter().filter(|machine| !new_machines.contains(machine)) {
            let line = ConfigLines::of(old).save(replaced.number);
            self.saved_lines.extend(line.map(|line| (replaced.number, line)));
            if has_accepted {
                self.machines.retain(|machine| machine.number != replaced.number);
            }
        }
        if has_accepted {
            for added in new_machines.iter().filter(|machine| !old_machines.contains(machine)) {
                self.machines.retain(|machine| machine.number != added.number);
                self.machines.push(added.clone());
            }
            self.last_number = self.last_number.max(highest_number(&self.machines));
        }
    }

    /// Compares the file `config` with the `table` of the epoch with the number `epoch`.
    pub(super) fn merge(self, config: &Config, table: &Table, epoch: u64) -> Merge {
        let in_file = config.lines().unwrap_or_default();
        let staying = staying_machines(table);
        let has_new_machine = highest_number(&in_file) > table.last_number;
        let has_left_unseen = |line: &Machine| self.has_left_unseen(line.number, table, epoch);
        // The file lists a machine whose addition was cancelled unnoticed. Any missing line may be
        // that of the machine which it was to replace.
        let distrusts_deletions = in_file.iter().any(has_left_unseen);
        let replaced = config.replaced_machines();
        let mut changes = Vec::new();
        let mut edited = Vec::new();
        for machine in &staying {
            let before = find(&self.machines, machine.number);
            let is_deleted_by_user = if replaced.contains(&machine.number) {
                has_new_machine
            } else {
                before.is_some() && !distrusts_deletions
            };
            match find(&in_file, machine.number) {
                Some(line) if line == machine => {}
                Some(line) if Some(line) == before => {
                    changes.push(LineChange::Update(machine.clone()));
                }
                None if !is_deleted_by_user => changes.push(LineChange::Add(machine.clone())),
                Some(_) | None => edited.push(machine.name.clone()),
            }
        }
        for line in in_file.iter().filter(|line| find(&staying, line.number).is_none()) {
            if find(&self.machines, line.number).is_some() || has_left_unseen(line) {
                changes.push(LineChange::Delete(line.clone()));
            } else {
                edited.push(line.name.clone());
            }
        }
        let is_cancelled = |number: &u64| !has_new_machine && find(&staying, *number).is_some();
        let cancelled = replaced.into_iter().filter(is_cancelled).collect();
        let baseline = self.after(&changes, config, table, epoch);
        Merge { changes, edited, baseline, cancelled, saved_lines: self.saved_lines }
    }

    /// Whether the machine `number` has been added to the table and removed again, without ever
    /// being in the baseline. Its line in the file is then no addition that has yet to be
    /// installed.
    fn has_left_unseen(&self, number: u64, table: &Table, epoch: u64) -> bool {
        let was_added_by_call = table.called.as_ref().is_some_and(|range| range.contains(&number));
        let was_just_removed =
            epoch != self.epoch && table.removed.iter().any(|entry| entry.machine.number == number);
        find(&self.machines, number).is_none()
            && table.has_removed(number)
            && (number > self.last_number || was_added_by_call || was_just_removed)
    }

    /// Returns the baseline of the file `config` after the `changes` with which it follows `table`.
    fn after(&self, changes: &[LineChange], config: &Config, table: &Table, epoch: u64) -> Self {
        let mut next = Self {
            machines: staying_machines(table),
            last_number: table.last_number,
            epoch,
            ..self.clone()
        };
        for change in changes {
            let LineChange::Delete(machine) = change else { continue };
            if table.numbered(machine.number).is_some() {
                let line = ConfigLines::of(config).save(machine.number);
                next.saved_lines.extend(line.map(|line| (machine.number, line)));
            } else {
                next.departed.insert(machine.name.clone());
            }
        }
        next.saved_lines.retain(|number, _| table.numbered(*number).is_some());
        next
    }
}

impl Merge {
    /// Whether the text of the file stays as it is.
    pub(super) const fn is_empty(&self) -> bool {
        self.changes.is_empty() && self.cancelled.is_empty()
    }

    /// Returns `config`, the content of `file`, with the changes. The error says why the changes
    /// cannot be made.
    pub(super) fn apply(&self, file: &str, config: &Config) -> Result<Config, String> {
        let mut lines = ConfigLines::of(config);
        // `changes` has the deletions last, so an added line always finds a neighbour.
        for change in &self.changes {
            let done = match change {
                LineChange::Add(machine) => {
                    lines.add(machine, self.saved_lines.get(&machine.number))
                }
                LineChange::Update(machine) => lines.update(machine),
                LineChange::Delete(machine) => lines.delete(machine.number),
            };
            done.ok_or("it does not list each machine in one line")?;
        }
        // With such a comment, the next machine that the user adds would replace the old one.
        for number in &self.cancelled {
            lines.delete_replaced_comment(*number);
        }
        Config::parse(file.to_owned(), lines.text(), &Env::new())
            .map_err(|errors| format!("it would have errors:\n{errors}"))
    }
}

impl fmt::Display for LineChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (sign, machine) = match self {
            Self::Add(machine) => ('+', machine),
            Self::Update(machine) => ('~', machine),
            Self::Delete(machine) => ('-', machine),
        };
        let Machine { name, address, .. } = machine;
        write!(f, "{sign} {name} at {}, peer port {}", address.host, address.port)
    }
}

/// Returns the machines that a file should list: those of `table`, except the ones that wait to be
/// replaced. A file cannot list those, because the new machine may have the same address.
fn staying_machines(table: &Table) -> Vec<Machine> {
    let is_replaced = |machine: &Machine| {
        table.entries.iter().any(|entry| entry.replaces.contains(&machine.number))
    };
    let machines = table.entries.iter().map(|entry| &entry.machine);
    machines.filter(|machine| !is_replaced(machine)).cloned().collect()
}

fn find(machines: &[Machine], number: u64) -> Option<&Machine> {
    machines.iter().find(|machine| machine.number == number)
}

fn highest_number(machines: &[Machine]) -> u64 {
    machines.iter().map(|machine| machine.number).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use paxosd_config::MachineConfig;

    use super::*;

    const ONE: &str = "  - {name: machine1, host: \"h1\", number: 1}\n";
    const TWO: &str = "  - {name: machine2, host: \"h2\", number: 2}\n";
    const THREE: &str = "  - {name: machine3, host: \"h3\", number: 3}\n";
    const FOUR: &str = "  - {name: machine4, host: \"h4\", number: 4}\n";
    const FIVE: &str = "  - {name: machine5, host: \"h5\", number: 5}\n";

    #[test]
    fn a_cancelled_replacement_gives_the_line_back_with_its_comments_and_urls() {
        let two = "  - {name: machine2, host: h2, number: 2, client_urls: ['http://x:1']} # old\n";
        let first = file(&[ONE, "  # rack 7\n", two, THREE]);
        let replacing = file(&[ONE, "  # rack 7\n", THREE, FOUR]);
        let mut baseline = Baseline::of_file(&first);
        baseline.record_init(&first, &replacing, true);
        let mut waiting = table(&[ONE, TWO, THREE, FOUR], 4);
        waiting.entries[3].replaces = vec![2];

        let merge = baseline.merge(&replacing, &waiting, 2);
        assert!(merge.is_empty() && merge.edited.is_empty(), "{merge:?}");

        let completed = merge.baseline.clone().merge(&replacing, &table(&[ONE, THREE, FOUR], 4), 3);
        assert!(completed.is_empty() && completed.baseline.saved_lines.is_empty());
        let cancelled = table(&[ONE, TWO, THREE], 4);
        assert_eq!(follow(merge.baseline.clone(), &replacing, &cancelled), first.text());
        let deleted_by_hand = file(&[ONE, "  # rack 7\n", THREE]);
        assert_eq!(follow(merge.baseline, &deleted_by_hand, &cancelled), first.text());
    }

    #[test]
    fn changes_from_elsewhere_are_taken_and_edits_of_the_user_are_kept() {
        let baseline = Baseline::of_file(&file(&[ONE, TWO, THREE]));
        let moved = &ONE.replace("h1", "mine");
        let commented = &THREE.replace('\n', " # {old}\n");
        let edited = file(&[moved, commented, FIVE]);
        let three = "  - {name: machine3, host: \"::1\", number: 3, peer_port: 9}";
        let four = "  - {name: \"1\", host: \"h4\", number: 4, ids: [21, 22, 23, 24], port: 5, \
                    monitor_port: 6, member_name: \"d\"}\n";
        let current = table(&[ONE, TWO, three, "\n", four], 4);

        let expected = file(&[moved, three, " # {old}\n", four, FIVE]);
        assert_eq!(follow(baseline.clone(), &edited, &current), expected.text());
        let merge = baseline.merge(&edited, &current, 1);
        assert_eq!(merge.edited, ["machine1", "machine2", "machine5"]);
        assert!(merge.baseline.merge(&expected, &current, 1).is_empty());
    }

    #[test]
    fn a_removed_machine_loses_its_line_until_the_user_lists_it_again() {
        let all = file(&[ONE, TWO, THREE]);
        let mut current = table(&[ONE, TWO, THREE], 3);
        current.removed.extend(current.entries.pop());

        let merge = Baseline::of_file(&all).merge(&all, &current, 1);
        assert_eq!(merge.apply("c", &all).unwrap().text(), file(&[ONE, TWO]).text());
        assert!(merge.baseline.departed.contains("machine3"));

        assert_eq!(merge.baseline.clone().merge(&all, &current, 1).edited, ["machine3"]);
        // In a later epoch, the machine has joined and has been removed again.
        assert!(!merge.baseline.merge(&all, &current, 3).is_empty());
    }

    #[test]
    fn a_replacement_by_an_edit_stays_until_it_is_cancelled() {
        let first = file(&[ONE, TWO, THREE]);
        let comment = &format!("{}3\n", Config::REPLACED);
        let replacing = file(&[ONE, TWO, FOUR, comment]);
        let mut baseline = Baseline::of_file(&first);
        baseline.record_init(&first, &replacing, false);

        let unchanged = table(&[ONE, TWO, THREE], 3);
        assert_eq!(follow(baseline.clone(), &replacing, &unchanged), replacing.text());
        assert_eq!(follow(baseline.clone(), &file(&[ONE, TWO, comment]), &unchanged), first.text());
        let cancelled = table(&[ONE, TWO, THREE], 4);
        assert_eq!(follow(baseline.clone(), &replacing, &cancelled), first.text());
        assert_eq!(follow(baseline, &file(&[ONE, TWO, FOUR]), &cancelled), first.text());
    }

    #[test]
    fn a_file_without_a_baseline_gets_missing_lines_back_and_keeps_new_ones() {
        let moved = &ONE.replace("h1", "mine");
        let old = file(&[moved, TWO, FOUR, FIVE]);
        let current = table(&[ONE, TWO, THREE], 4);
        let followed = follow(Baseline::guess(&old, &current, 1), &old, &current);
        assert_eq!(followed, file(&[moved, TWO, THREE, FIVE]).text());
    }

    #[test]
    fn a_file_that_cannot_take_the_changes_is_an_error() {
        let current = table(&[ONE, TWO], 2);
        let baseline = Baseline::of_file(&file(&[ONE]));
        for (lines, error) in [
            (["  - name: machine1\n", "    host: h1\n    number: 1\n"], "in one line"),
            ([ONE, &FIVE.replace("h5", "h2")], "already uses port"),
        ] {
            let config = file(&lines);
            let why = baseline.clone().merge(&config, &current, 1).apply("c", &config).unwrap_err();
            assert!(why.contains(error), "{why}");
        }
    }

    fn file(lines: &[&str]) -> Config {
        let text = format!("# mine\nmachines:\n{}log: {{level: warn}}\n", lines.concat());
        Config::parse("c".to_owned(), text, &Env::new()).unwrap()
    }

    fn table(lines: &[&str], last_number: u64) -> Table {
        let machines = file(lines).lines().unwrap();
        Table { last_number, ..Table::of_file(&machines, MachineConfig::id_groups()) }
    }

    /// Returns the text of `config` after it has followed `table`.
    fn follow(baseline: Baseline, config: &Config, table: &Table) -> String {
        baseline.merge(config, table, 1).apply("c", config).unwrap().text().to_owned()
    }
}
