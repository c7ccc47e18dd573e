//! Tracks the members of a cluster that runs with etcd's flags, and maps each member to a machine.
//!
//! As in etcd, `--initial-cluster` defines the members only at the first start, so that list is
//! stored. Later starts take only changed addresses from the flags. Once the cluster keeps a table
//! of machines in its log, the local copy of that table replaces the stored list.

use std::collections::BTreeMap;

use paxosd_config::{MachineConfig, Url, dns_label_error};
use paxosd_core::paxos::machines::{LocalMemberTable, NamedAddress};
use paxosd_core::types::Role;
use paxosd_core::types::machines::{self, PeerAddress};
use paxosd_core::types::xxh3::xxh3_64;
use paxosd_etcd::wal::RestoredMember;
use paxosd_storage::member_table;
use serde::{Deserialize, Serialize};

use super::restored::RestoredSnapshot;
use super::{DataDir, Flags, usage_error};
use crate::output::exit::Failure;

/// Where etcd listens for its peers, unless a flag says otherwise.
pub(super) const DEFAULT_PEER_URL: &str = "http://localhost:2380";

/// This member's view of the cluster. It is stored as `members.yaml` in the data directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Members {
    /// The name of this member.
    pub(super) name: String,
    /// The peer URL of each member by name, as listed when this member first started. The machines
    /// are numbered in the order of these names.
    peer_urls: BTreeMap<String, String>,
    /// The previous value of `--initial-cluster`, to detect which addresses the operator has
    /// changed. Version 0.2.0 did not store it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    last_given: Option<BTreeMap<String, String>>,
    /// The previous value of `--initial-advertise-peer-urls`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    last_advertised: Option<PeerAddress>,
    /// The identity that the cluster assigned to this member in response to its join request. If it
    /// is set, `peer_urls` no longer determines the cluster name or the machines.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    joined: Option<JoinedCluster>,
    /// This member's copy of the table of machines, which is the cluster's membership as the
    /// replicated log records it. If present, the copy is used instead of `peer_urls`. The copy is
    /// stored in a separate file.
    #[serde(skip)]
    pub(super) member_table: Option<LocalMemberTable>,
    /// The addresses that are new in `--initial-cluster` and belong to no known machine.
    #[serde(skip)]
    pub(super) unknown_peers: Vec<PeerAddress>,
    /// The other members in `--initial-cluster`, if the running machine must ask them for their
    /// cluster. That is the case if it is the only member, and is told to join them.
    #[serde(skip)]
    pub(super) peers_to_ask: Vec<PeerAddress>,
}

/// The name of the cluster that this member has joined, and this member's entry in that cluster's
/// table of machines.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct JoinedCluster {
    /// The name of the cluster.
    cluster: String,
    /// This member's entry in the cluster's table of machines.
    own: machines::Machine,
}

/// An etcd member, with the fields that its entry under `machines:` in the generated configuration
/// needs.
pub(super) struct Machine {
    /// The name of the machine in the generated configuration. It differs from etcd's name for the
    /// member if etcd's names are not valid machine names.
    pub(super) name: String,
    /// The name that etcd's flags and API use.
    pub(super) etcd_member_name: String,
    /// The machine's number, such as 2 for the nodes `acceptor2` and `learner2`.
    pub(super) number: u64,
    /// The ids of the machine's four nodes, or `None` if they are derived from `number`.
    pub(super) ids: Option<[u64; 4]>,
    /// The member's peer URL.
    pub(super) url: Url,
}

impl Members {
    /// Returns the members that are stored in `dir`. Before the first start, returns those of the
    /// restored snapshot, or else those of the flags.
    pub(super) fn load_or_derive(flags: &Flags, dir: &DataDir) -> Result<Self, Failure> {
        member_table::check_not_newer(&dir.member_table_file()).map_err(anyhow::Error::new)?;
        let given = Self::from_flags(flags)
            .map(|members| Self { last_given: Some(members.peer_urls.clone()), ..members });
        let Some(mut stored) = dir.read_stored_members()? else {
            let Some(restored) = &dir.restored_snapshot else { return given };
            return Ok(Self::from_restored_snapshot(&restored.members, flags)?
                .merge_with_flags(given.ok(), dir));
        };
        stored.member_table = member_table::load(&dir.member_table_file());
        if !dir.has_data(stored.own_machine_number()) {
            stored.member_table = None;
            // A member without data must join the cluster again, and needs peers to contact. The
            // stored member list may not name those peers, so use the member list in the flags.
            let lists_more =
                stored.is_single_member() && given.as_ref().is_ok_and(|it| !it.is_single_member());
            if stored.joined.is_some() || lists_more {
                return given;
            }
        }
        if let Ok(given) = &given {
            stored.record_unknown_peers(given);
        }
        Ok(stored)
    }

    /// Applies the addresses that have changed in the flags since the previous start.
    pub(super) fn apply_changed_addresses(&mut self, flags: &mut Flags) -> Result<(), Failure> {
        if flags.text("initial-cluster").is_some() {
            self.apply_changed_initial_cluster(Self::from_flags(flags).ok(), flags);
        }
        if let Some(new) = flags.advertised_peer_url()?.map(Url::peer_address)
            && self.last_advertised.replace(new.clone()).is_some_and(|old| old != new)
        {
            self.update_own_address(new);
        }
        Ok(())
    }

    /// Applies the changed addresses of `--initial-cluster`. `given` is `None` if that flag is
    /// invalid.
    fn apply_changed_initial_cluster(&mut self, given: Option<Self>, flags: &mut Flags) {
        if self.member_table.is_some() || self.joined.is_some() {
            if let Some(given) = given {
                self.update_table_urls(given, flags);
            }
            return;
        }
        let given = given.filter(|members| self.has_same_member_names(members));
        if let Some(given) = &given {
            self.update_stored_urls(&given.peer_urls, flags);
        }
        if given.is_none_or(|members| members.peer_urls != self.peer_urls) {
            flags.add_warning(
                "--name and --initial-cluster are ignored: those of the first start count",
            );
        }
    }

    /// Whether both member lists have the same names, and give this member the same name.
    fn has_same_member_names(&self, other: &Self) -> bool {
        self.name == other.name && self.peer_urls.keys().eq(other.peer_urls.keys())
    }

    /// Updates `peer_urls` with those URLs in `given` that have changed in the flags since the
    /// previous start. This is safe because quorums do not depend on addresses.
    fn update_stored_urls(&mut self, given: &BTreeMap<String, String>, flags: &mut Flags) {
        let Some(before) = self.last_given.replace(given.clone()) else { return };
        for (name, url) in given.iter().filter(|(name, url)| before.get(*name) != Some(url)) {
            if let Some(old) =
                self.peer_urls.insert(name.clone(), url.clone()).filter(|previous| previous != url)
            {
                flags.add_warning(format!(
                    "by --initial-cluster, {name} has moved from {old} to {url}"
                ));
            }
        }
    }

    /// Applies the changed peer URLs in `given` to the local copy of the table of machines. The
    /// cluster adopts a new URL once the flags of a majority of the machines have that URL.
    fn update_table_urls(&mut self, given: Self, flags: &mut Flags) {
        let Some(member_table) = &mut self.member_table else { return };
        let last = self.last_given.get_or_insert_with(|| given.peer_urls.clone());
        let Some(moved) =
            member_table.on_list(&given.name, &parse_addresses(last), &given.initial_addresses())
        else {
            return flags.add_warning(
                "--initial-cluster is ignored: it gives a member the name or the URL of another",
            );
        };
        let known = member_table.machines();
        for (name, url) in given.peer_urls {
            if moved.iter().any(|machine| machine.etcd_name() == name) {
                flags.add_warning(format!("by --initial-cluster, {name} has moved to {url}"));
            }
            if known.iter().any(|machine| machine.etcd_name() == name) {
                last.insert(name, url);
            }
        }
    }

    /// Records that this member is now at `address`. This is a local change. It reaches the
    /// cluster's table of machines only if the cluster has no other member.
    fn update_own_address(&mut self, address: PeerAddress) {
        if let Some(member_table) = &mut self.member_table {
            member_table.on_own_address(address);
        }
    }

    /// Records that the only member of the cluster now listens at `address`. A loopback address
    /// never replaces an address that other hosts can reach.
    pub(super) fn update_sole_member_address(&mut self, address: PeerAddress) {
        let new = Url::at(&address, false);
        if let [old] = &self.machines(false)[..]
            && old.url != new
            && (old.url.is_loopback() || !new.is_loopback())
        {
            self.update_own_address(address);
        }
    }

    /// Sets `unknown_peers` to the addresses in `given` that are new since the previous start, and
    /// that belong to no known machine.
    fn record_unknown_peers(&mut self, given: &Self) {
        let known = self.machines(false);
        let last = self.last_given.as_ref().unwrap_or(&self.peer_urls);
        let is_new = |new: &Machine| {
            new.etcd_member_name != given.name
                && last.get(&new.etcd_member_name) != Some(&new.url.to_string())
                && known
                    .iter()
                    .all(|old| (&old.url.host, old.url.port) != (&new.url.host, new.url.port))
        };
        self.unknown_peers =
            given.initial_machines().filter(is_new).map(|it| it.url.peer_address()).collect();
    }

    /// Records the table of machines that the cluster returned for a join request. An existing
    /// local copy of the table is updated instead of replaced, because the copy also holds this
    /// machine's own notes, such as pending changes of addresses.
    pub(super) fn record_joined_table(&mut self, received: LocalMemberTable) {
        self.joined = Some(JoinedCluster {
            cluster: received.epoch().cluster.clone(),
            own: received.own().clone(),
        });
        match &mut self.member_table {
            Some(member_table) => member_table.on_epoch(received.epoch()),
            None => self.member_table = Some(received),
        }
    }

    /// Returns the members as the flags list them, regardless of what is stored.
    pub(super) fn from_flags(flags: &Flags) -> Result<Self, Failure> {
        let name = flags.text("name").unwrap_or("default").to_owned();
        let advertised = flags.urls("initial-advertise-peer-urls")?;
        let mut listed = Vec::new();
        for entry in flags.comma_separated_values("initial-cluster") {
            let pair =
                entry.split_once('=').and_then(|(name, url)| Some((name, url.parse().ok()?)));
            listed.push(pair.ok_or_else(|| {
                flags.invalid_value_failure("initial-cluster", "NAME=http://HOST:PORT,…")
            })?);
        }
        if listed.is_empty() {
            let usual = DEFAULT_PEER_URL.parse().map_err(usage_error)?;
            listed.push((&name, advertised.first().cloned().unwrap_or(usual)));
        }
        let is_mine = |(member, url): &(&str, Url)| {
            *member == name
                && (advertised.is_empty() || advertised.iter().any(|own| own.port == url.port))
        };
        if !listed.iter().any(is_mine) {
            return Err(usage_error(format!(
                "--initial-cluster does not list this member, `{name}`"
            ))
            .hint("it must have --name with the URL of --initial-advertise-peer-urls"));
        }
        Self::new(&name, listed)
    }

    /// Returns the members that a restored snapshot lists. As in etcd, the flags need not list
    /// them.
    fn from_restored_snapshot(all: &[RestoredMember], flags: &Flags) -> Result<Self, Failure> {
        let own = all.iter().find(|it| it.is_own).map_or("default", |it| &it.name);
        // A single member's snapshot is often restored without `--name` and a peer URL, and then
        // lists etcd's defaults. So prefer the name and the URL in the flags.
        if let ([_], Some(url)) = (all, flags.urls("initial-advertise-peer-urls")?.pop()) {
            let name = flags.text("name").unwrap_or(own);
            return Self::new(name, vec![(name, url)]);
        }
        let urls = all.iter().flat_map(|member| {
            member.peer_urls.iter().map(|url| Ok((&*member.name, url.parse()?)))
        });
        Self::new(own, urls.collect::<Result<_, String>>().map_err(usage_error)?)
    }

    /// Returns the `listed` members of an etcd that is taken over, of which this one is `name`.
    /// Later starts apply only what has changed in the flags since then.
    pub(super) fn from_etcd(
        name: &str,
        listed: Vec<(&str, Url)>,
        flags: &Flags,
    ) -> Result<Self, Failure> {
        Ok(Self {
            last_given: Self::from_flags(flags).ok().map(|given| given.peer_urls),
            last_advertised: flags.advertised_peer_url()?.map(Url::peer_address),
            ..Self::new(name, listed)?
        })
    }

    /// Combines the members of a restored snapshot (`self`) with the members `given` by the flags.
    /// The flags are used only if they list the same names.
    fn merge_with_flags(self, given: Option<Self>, dir: &DataDir) -> Self {
        let Some(given) = given
            .filter(|members| !members.is_single_member() && self.has_same_member_names(members))
        else {
            return self;
        };
        // A snapshot that was imported before is read again only if the stored member list was
        // deleted. Members may have changed their addresses since the restore, so trust the flags.
        if RestoredSnapshot::was_imported_into(dir) {
            given
        } else {
            Self { last_given: given.last_given, ..self }
        }
    }

    fn new(name: &str, mut listed: Vec<(&str, Url)>) -> Result<Self, Failure> {
        listed.sort_by_key(|(_, url)| url.rank());
        let peer_urls = listed.iter().map(|(name, url)| ((*name).to_owned(), url.to_string()));
        let members =
            Self { peer_urls: peer_urls.collect(), name: name.to_owned(), ..Self::default() };
        if members.initial_machines().any(|machine| machine.number > MachineConfig::NUMBER_MAX) {
            return Err(usage_error("--initial-cluster has too many members; five are enough"));
        }
        Ok(members)
    }

    /// Whether a stored list is usable: it contains this member, and all its URLs parse.
    pub(super) fn is_valid(&self) -> bool {
        self.peer_urls.contains_key(&self.name)
            && self.initial_machines().count() == self.peer_urls.len()
    }

    pub(super) fn is_single_member(&self) -> bool {
        match &self.member_table {
            Some(member_table) => member_table.machines().len() == 1,
            None => self.peer_urls.len() == 1 && self.joined.is_none(),
        }
    }

    /// Returns the current machines. The table of machines stores no URL schemes, so its URLs get
    /// https if `is_https` is set.
    pub(super) fn machines(&self, is_https: bool) -> Vec<Machine> {
        // If this member has joined a cluster but lost its copy of the table of machines, list only
        // this machine. The data of its acceptor and its learner still records the other machines.
        let alone = || Some(vec![self.joined.as_ref()?.own.clone()]);
        let Some(lines) = self.member_table.as_ref().map(LocalMemberTable::machines).or_else(alone)
        else {
            return self.initial_machines().collect();
        };
        let machine = |line: &machines::Machine| Machine {
            name: line.name.clone(),
            etcd_member_name: line.etcd_name().to_owned(),
            number: line.number,
            ids: MachineConfig::ids_for(line),
            url: Url::at(&line.address, is_https),
        };
        lines.iter().map(machine).collect()
    }

    /// Returns the current name and address of this member, and those of all other members,
    /// including members that were added but have not started.
    pub(super) fn own_and_other_addresses(&self) -> (Option<NamedAddress>, Vec<NamedAddress>) {
        let (mut all, number) = (self.machines(false), self.own_machine_number());
        let own = all.extract_if(.., |machine| machine.number == number).next();
        let named = |machine: Machine| (machine.etcd_member_name, machine.url.peer_address());
        let added = self
            .member_table
            .iter()
            .flat_map(|it| &it.table().entries)
            .filter(|it| !it.has_started);
        let added = added.map(|entry| (entry.machine.name.clone(), entry.machine.address.clone()));
        (own.map(named), all.into_iter().map(named).chain(added).collect())
    }

    /// Returns the names and addresses of the members, as listed when this member first started.
    pub(super) fn initial_addresses(&self) -> Vec<NamedAddress> {
        parse_addresses(&self.peer_urls)
    }

    /// Returns this member's peer URL, as listed when it first started.
    pub(super) fn initial_own_peer_url(&self) -> &str {
        self.peer_urls.get(&self.name).map_or("", String::as_str)
    }

    /// Converts the members that were listed at the first start to machines. If any member's name
    /// is not a valid DNS label or looks like a node's name, all machines are named `machineN`.
    fn initial_machines(&self) -> impl Iterator<Item = Machine> {
        let is_a_node =
            |name: &str| name.trim_end_matches(char::is_numeric).parse::<Role>().is_ok();
        let keeps_names =
            self.peer_urls.keys().all(|name| dns_label_error(name).is_none() && !is_a_node(name));
        (1..).zip(&self.peer_urls).filter_map(move |(number, (member, url))| {
            let name = if keeps_names { member.clone() } else { format!("machine{number}") };
            Some(Machine {
                name,
                etcd_member_name: member.clone(),
                number,
                ids: None,
                url: url.parse().ok()?,
            })
        })
    }

    /// Returns this member's machine name in the generated configuration.
    pub(super) fn own_machine_name(&self) -> String {
        let own = self
            .machines(false)
            .into_iter()
            .find(|machine| machine.number == self.own_machine_number());
        own.map_or_default(|it| it.name)
    }

    /// Returns this member's machine number: the number that the cluster assigned, or else the
    /// number that follows from the initial member list.
    pub(super) fn own_machine_number(&self) -> u64 {
        let listed = || {
            Some(
                self.initial_machines()
                    .find(|machine| machine.etcd_member_name == self.name)?
                    .number,
            )
        };
        let assigned = self
            .member_table
            .as_ref()
            .map(LocalMemberTable::own)
            .or(self.joined.as_ref().map(|it| &it.own));
        assigned.map(|it| it.number).or_else(listed).unwrap_or(1)
    }

    /// Returns the name of the cluster: the name received when joining, or else a hash of the
    /// members' names.
    ///
    /// Machines are numbered in the order of the members' names. A member that was given other
    /// names would therefore number the machines differently. The hash gives that member another
    /// cluster name, so that it cannot take the place of a machine in this cluster.
    pub(super) fn cluster_name(&self) -> String {
        if let Some(joined) = &self.joined {
            return joined.cluster.clone();
        }
        let names: Vec<&str> = self.peer_urls.keys().map(String::as_str).collect();
        format!("etcd-{:08x}", xxh3_64(names.join(",").as_bytes()) >> 32)
    }
}

/// Converts the members' peer URLs to addresses, and skips invalid URLs.
fn parse_addresses(urls: &BTreeMap<String, String>) -> Vec<NamedAddress> {
    let address = |url: &String| url.parse().ok().map(Url::peer_address);
    urls.iter().filter_map(|(name, url)| Some((name.clone(), address(url)?))).collect()
}
