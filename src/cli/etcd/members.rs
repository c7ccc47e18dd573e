//! The members of the first start, and the machines that they become.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::restored::Restored;
use super::{DataDir, Flags, wrong};
use crate::cli::exit::Failure;
use crate::config::{MachineConfig, Url, not_a_label};
use crate::etcd::wal::RestoredMember;
use crate::types::Role;

/// Where etcd listens for its peers, unless a flag says otherwise.
pub(super) const PEER_URL: &str = "http://localhost:2380";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Members {
    /// The name of this member.
    pub(super) name: String,
    /// By the names of the members, whose order gives the machines their numbers.
    peer_urls: BTreeMap<String, String>,
    /// What `--initial-cluster` last said. Version 0.2.0 did not store it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    last_given: Option<BTreeMap<String, String>>,
}

/// One member as a machine.
pub(super) struct Machine<'a> {
    pub(super) name: String,
    pub(super) member: &'a str,
    pub(super) number: u64,
    pub(super) url: Url,
}

impl Members {
    /// The members that `dir` has stored, or else those of the flags.
    pub(super) fn of(flags: &mut Flags, dir: &DataDir) -> Result<Self, Failure> {
        let (given, joins) = (Self::given(flags), flags.joins()?);
        let Some(mut stored) = dir.members()? else {
            if let Some(restored) = &dir.restored {
                return Self::restored(&restored.members, flags)?.beside(given.ok(), flags, dir);
            }
            if joins && given.as_ref().is_ok_and(Self::is_alone) && !dir.is_restored() {
                return Err(wrong(
                    "the state is `existing`, but there is no data and no other member",
                )
                .hint("check --data-dir; for a new cluster, write --initial-cluster-state new"));
            }
            return given.map(|it| Self { last_given: Some(it.peer_urls.clone()), ..it });
        };
        let wants_others = joins && given.as_ref().is_ok_and(|it| !it.is_alone());
        if wants_others && stored.is_alone() {
            return Err(wrong("this member has formed a cluster alone, so it cannot join others")
                .hint("to join, give it an empty --data-dir; to grow, see --print-config"));
        }
        if flags.text("initial-cluster").is_none() {
            return Ok(stored);
        }
        let given = given.ok().filter(|it| it.name == stored.name);
        if let Some(given) =
            given.as_ref().filter(|it| it.peer_urls.keys().eq(stored.peer_urls.keys()))
        {
            stored.move_to(&given.peer_urls, flags);
        }
        if given.is_none_or(|it| it.peer_urls != stored.peer_urls) {
            flags.warn("--name and --initial-cluster are ignored: those of the first start count");
        }
        Ok(stored)
    }

    /// Takes the addresses that somebody has changed in the flags. Addresses decide no quorum.
    fn move_to(&mut self, given: &BTreeMap<String, String>, flags: &mut Flags) {
        let Some(before) = self.last_given.replace(given.clone()) else { return };
        for (name, url) in given.iter().filter(|(name, url)| before.get(*name) != Some(url)) {
            if let Some(old) =
                self.peer_urls.insert(name.clone(), url.clone()).filter(|it| it != url)
            {
                flags.warn(format!("by --initial-cluster, {name} has moved from {old} to {url}"));
            }
        }
    }

    fn given(flags: &Flags) -> Result<Self, Failure> {
        let name = flags.text("name").unwrap_or("default").to_owned();
        let advertised = flags.urls("initial-advertise-peer-urls")?;
        let mut listed = Vec::new();
        for entry in flags.list("initial-cluster") {
            let pair =
                entry.split_once('=').and_then(|(name, url)| Some((name, url.parse().ok()?)));
            listed.push(
                pair.ok_or_else(|| flags.invalid("initial-cluster", "NAME=http://HOST:PORT,…"))?,
            );
        }
        if listed.is_empty() {
            let usual = PEER_URL.parse().map_err(wrong)?;
            listed.push((&name, advertised.first().cloned().unwrap_or(usual)));
        }
        let is_mine = |(its, url): &(&str, Url)| {
            *its == name
                && (advertised.is_empty() || advertised.iter().any(|it| it.port == url.port))
        };
        if !listed.iter().any(is_mine) {
            return Err(wrong(format!("--initial-cluster does not list this member, `{name}`"))
                .hint("it must have --name with the URL of --initial-advertise-peer-urls"));
        }
        Self::new(&name, listed)
    }

    /// The members of a restore. As in etcd, the flags need not list them.
    fn restored(all: &[RestoredMember], flags: &Flags) -> Result<Self, Failure> {
        let own = all.iter().find(|it| it.is_own).map_or("default", |it| &it.name);
        // A lone member is often restored with the default name and URL.
        if let ([_], Some(url)) = (all, flags.urls("initial-advertise-peer-urls")?.pop()) {
            let name = flags.text("name").unwrap_or(own);
            return Self::new(name, vec![(name, url)]);
        }
        let urls =
            all.iter().flat_map(|it| it.peer_urls.iter().map(|url| Ok((&*it.name, url.parse()?))));
        Self::new(own, urls.collect::<Result<_, String>>().map_err(wrong)?)
    }

    /// Compares restored members with those that are `given`. A restore without a list, on each
    /// machine, would otherwise make several clusters.
    fn beside(self, given: Option<Self>, flags: &Flags, dir: &DataDir) -> Result<Self, Failure> {
        let given = given.filter(|it| !it.is_alone());
        if given.as_ref().is_some_and(|it| it.peer_urls.keys().ne(self.peer_urls.keys()))
            || !self.is_alone() && flags.text("name").is_some_and(|it| it != self.name)
        {
            return Err(wrong(
                "the restore had other members, or another --name, than these flags",
            )
            .hint("restore on each member with its --name and --initial-* flags"));
        }
        let last_given = given.as_ref().map(|it| it.peer_urls.clone());
        // If the stored list was deleted, members may have moved since the restore.
        Ok(Self { last_given, ..given.filter(|_| Restored::is_recorded_in(dir)).unwrap_or(self) })
    }

    fn new(name: &str, mut listed: Vec<(&str, Url)>) -> Result<Self, Failure> {
        // Of several URLs of a member, all members pick the same.
        listed.sort_by_key(|(_, url)| (!url.is_loopback(), url.clone()));
        let peer_urls = listed.iter().map(|(name, url)| ((*name).to_owned(), url.to_string()));
        let members =
            Self { peer_urls: peer_urls.collect(), name: name.to_owned(), last_given: None };
        if members.machines().any(|machine| machine.number > MachineConfig::NUMBER_MAX) {
            return Err(wrong("--initial-cluster has too many members; five are enough"));
        }
        Ok(members)
    }

    /// Whether a stored list can be used.
    pub(super) fn is_sound(&self) -> bool {
        self.peer_urls.contains_key(&self.name) && self.machines().count() == self.peer_urls.len()
    }

    pub(super) fn is_alone(&self) -> bool {
        self.peer_urls.len() == 1
    }

    pub(super) fn machines(&self) -> impl Iterator<Item = Machine<'_>> {
        let is_a_node =
            |name: &str| name.trim_end_matches(char::is_numeric).parse::<Role>().is_ok();
        let keeps_names =
            self.peer_urls.keys().all(|it| not_a_label(it).is_none() && !is_a_node(it));
        (1..).zip(&self.peer_urls).filter_map(move |(number, (member, url))| {
            let name = if keeps_names { member.clone() } else { format!("machine{number}") };
            Some(Machine { name, member, number, url: url.parse().ok()? })
        })
    }

    pub(super) fn own_machine(&self) -> String {
        self.machines().find(|it| it.member == self.name).map(|it| it.name).unwrap_or_default()
    }

    /// With other names in its list, a member would give the machines other numbers. Then it counts
    /// as a node of another cluster, and cannot take the place of one in this.
    pub(super) fn cluster_name(&self) -> String {
        let names: Vec<&str> = self.peer_urls.keys().map(String::as_str).collect();
        format!("etcd-{:08x}", xxh3_64(names.join(",").as_bytes()) >> 32)
    }
}
