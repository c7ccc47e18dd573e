//! Does what a finding advises, sentence by sentence.
//!
//! The administrator knows the truth, such as which host is lost. That only answers the conditions
//! in the advice. What the advice does not ask for stays undone.

use std::time::Duration;

use paxosd::survey::cluster::Finding;
use rustix::process::Signal;

use super::Year;
use super::layout::carry_out;

/// How long the advice says to wait before one acts, if it names a time.
pub(super) fn wait(finding: &Finding) -> Option<Duration> {
    let (seconds, _) = finding.advice.split_once("If this lasts ")?.1.split_once(" seconds")?;
    seconds.parse().ok().map(Duration::from_secs)
}

impl Year {
    /// Returns whether the advice has changed anything.
    pub(super) fn follow(&mut self, finding: &Finding) -> bool {
        self.tell(&format!("{}: {} {}", finding.kind, finding.text, finding.advice));
        let mut has_acted = false;
        for sentence in finding.advice.trim_end_matches('.').split(". ") {
            let order = match sentence.strip_prefix("If ").and_then(|it| it.split_once(", ")) {
                Some((condition, order)) if self.holds(condition, finding, has_acted) => order,
                Some(_) => continue,
                // An alternative to the sentence before.
                None if has_acted
                    && ["Or ", "Otherwise "].iter().any(|it| sentence.starts_with(it)) =>
                {
                    continue;
                }
                None => sentence,
            };
            has_acted |= self.obey(order, finding);
        }
        self.last_advice.clone_from(&finding.advice);
        has_acted
    }

    /// Whether the `condition` of a sentence is true. An unknown one is not.
    fn holds(&self, condition: &str, finding: &Finding, has_acted: bool) -> bool {
        let first = |text| self.hosts_in(text).remove(0);
        match condition {
            "it is lost" if finding.kind == "member_waits" => {
                !self.hosts.exists(&first(&finding.text))
            }
            "it is lost" => true,
            _ if condition.starts_with("this lasts") => true,
            "that does not help" => !has_acted || self.last_advice == finding.advice,
            "this file is right" => self.hosts.has_file(&first(&finding.text)),
            "it is an old one" => !self.hosts.has_file(&first(&finding.text)),
            _ if condition.starts_with("you have removed ") => {
                !self.listed("").contains(&first(condition))
            }
            _ if condition.ends_with(" has an old file") => !self.hosts.has_file(&first(condition)),
            _ if condition.starts_with("machine") && condition.ends_with(" is lost") => {
                !self.hosts.exists(&first(condition))
            }
            _ => false,
        }
    }

    fn obey(&mut self, order: &str, finding: &Finding) -> bool {
        let commands: Vec<&str> = order.split('`').skip(1).step_by(2).collect();
        let words: String = order.split('`').step_by(2).collect::<String>().to_lowercase();
        let named = self.hosts_in(&words);
        let meant = if named.is_empty() { self.hosts_in(&finding.nodes.join(" ")) } else { named };
        let mut changes = Vec::new();
        if ["the same file", "the new one"].iter().any(|it| words.contains(it)) {
            changes.push(self.deliver_to_all());
        }
        if words.contains("start those that it lists") {
            changes.extend(self.listed("").iter().map(|name| self.hosts.start(name)));
        }
        if words.starts_with("stop ") {
            changes.extend(meant.iter().map(|name| self.hosts.stop(name, Signal::TERM)));
        }
        if words.starts_with("start ") {
            changes.extend(meant.iter().map(|name| self.hosts.start(name)));
        }
        if words.starts_with("restart ") || words.ends_with(" restart it") {
            self.restart(&meant, Signal::TERM);
            changes.push(true);
        }
        if words.contains("check the network") {
            changes.extend(meant.iter().map(|name| self.hosts.set_blocked(name, None)));
        }
        changes.extend(commands.into_iter().map(|command| self.run_advised(command)));
        changes.contains(&true)
    }

    /// Runs a command of the advice. Returns whether it is one that changes something.
    fn run_advised(&mut self, command: &str) -> bool {
        let Some(line) = command.strip_prefix("paxosd ") else { return false };
        let line = if line.contains("HOST") {
            line.replace("HOST", &self.new_address())
        } else {
            line.to_owned()
        };
        match self.hosts.desk.run(&line) {
            Ok(printed) if line.starts_with("init ") => {
                // The new machine starts first.
                let (for_new, for_others) =
                    printed.split_at(printed.find("Then copy").unwrap_or(printed.len()));
                for name in carry_out(&mut self.hosts, for_new) {
                    self.hosts.start(&name);
                }
                carry_out(&mut self.hosts, for_others);
            }
            Ok(_) => {}
            Err(text) if text.contains("(422 ") || text.contains("is not a member") => {
                panic!("the advice names the wrong nodes: paxosd {line}: {text}")
            }
            // The cluster may be busy with another change.
            Err(text) => self.tell(&format!("paxosd {line} fails: {text}")),
        }
        !line.starts_with("logs")
    }

    /// The hosts of the machines and nodes that `text` names, each once.
    fn hosts_in(&self, text: &str) -> Vec<String> {
        let is_name = |word: &&str| {
            let kind = word.trim_end_matches(char::is_numeric);
            kind != *word
                && ["machine", "proposer", "acceptor", "learner", "client"].contains(&kind)
        };
        let mut hosts = Vec::new();
        for name in text.split(|it: char| !it.is_alphanumeric()).filter(is_name) {
            let host = self.hosts.of_node(name);
            if !hosts.contains(&host) {
                hosts.push(host);
            }
        }
        hosts
    }
}
