//! Summarises the data directory and the flags as the input of the core's `Start::decide`, and
//! turns a refusal to start into an error with hints.

use paxosd_config::Url;
use paxosd_core::paxos::machines::{
    Directory, Intent, List, Order, StartRefusal, is_address_of_another,
};
use paxosd_storage::member_table;

use super::{DataDir, Flags, Members, usage_error};
use crate::output::exit::{Exit, Failure};

/// The hint for a member that may not start because it has no data.
const NO_DATA_HINT: &str = "check --data-dir. If the cluster has grown, list today's members in \
    --initial-cluster, and copy node.key from one of them. With the flags of `paxosd init \
    --restore`, restore the backup first";

/// Returns the two inputs of the start decision: the state of the data directory, and what the
/// flags request. Call this before `Members::apply_changed_addresses`, while `members` still has
/// the previous addresses.
pub(super) fn gather_start_inputs(
    flags: &Flags,
    members: &Members,
    dir: &DataDir,
) -> Result<(Directory, Order), Failure> {
    let directory = classify_directory(members, dir);
    let given = Members::from_flags(flags).ok();
    let listed = given.as_ref().filter(|_| flags.text("initial-cluster").is_some());
    let is_alone = if directory.has_data() {
        listed.is_none_or(Members::is_single_member)
    } else {
        members.is_single_member()
    };
    let list = match (is_alone, members.unknown_peers.is_empty()) {
        (true, _) => List::Alone,
        (false, true) => List::Others,
        (false, false) => List::Strangers,
    };
    let (own, others) = members.own_and_other_addresses();
    // After a restore from a snapshot, the flags may not give this member's address. The fallback
    // is then the address that the snapshot lists for `--name`.
    let named = others
        .iter()
        .find(|(name, _)| flags.text("name") == Some(name) && directory == Directory::Restored);
    let address = flags.advertised_peer_url()?.map(Url::peer_address);
    let address = address
        .or_else(|| Some(listed?.own_and_other_addresses().0?.1))
        .or(named.map(|it| it.1.clone()));
    let lines = listed.map_or_default(Members::initial_addresses);
    let has_address_of_another = own
        .zip(address)
        .is_some_and(|(own, it)| is_address_of_another((&own, &others), &it, &lines));
    let intent = if flags.joins_existing_cluster()? { Intent::JoinByCall } else { Intent::New };
    Ok((directory, Order { intent, list, has_address_of_another }))
}

/// Whether this start would form a new cluster alone, with a list that the first member of a grown
/// etcd cluster has too.
pub(super) fn may_be_first_member_of_etcd(flags: &Flags, members: &Members, dir: &DataDir) -> bool {
    flags.text("initial-cluster").is_some()
        && members.is_single_member()
        && dir.is_before_first_start()
        && dir.restored_snapshot.is_none()
        && !dir.has_data(members.own_machine_number())
}

/// Determines what the data directory holds, as input for the decision whether to form, join or
/// resume a cluster.
fn classify_directory(members: &Members, dir: &DataDir) -> Directory {
    let number = members.own_machine_number();
    if dir.restored_snapshot.is_some() && dir.is_before_first_start() {
        if members.is_single_member() { Directory::LoneRestore } else { Directory::Restored }
    } else if dir.has_data(number) {
        match &members.member_table {
            Some(member_table) if member_table.table().has_removed(number) => Directory::Removed,
            None if members.is_single_member() => Directory::LoneMember,
            Some(_) | None => Directory::Member,
        }
    } else if dir.has_begun_to_join() {
        Directory::Joining
    } else if member_table::load(&dir.member_table_file())
        .is_some_and(|table| table.machines().len() > 1)
    {
        Directory::Wiped
    } else {
        Directory::Empty
    }
}

/// Returns the error, with hints, for a start that the core has refused.
pub(super) fn start_refusal_failure(
    why: StartRefusal,
    members: &Members,
    dir: &DataDir,
) -> Failure {
    let path = dir.path().display();
    match why {
        StartRefusal::NobodyToAsk => usage_error(why.to_string()).hint(NO_DATA_HINT).append_hint(
            "only an empty directory with the state `new` begins another, empty cluster",
        ),
        StartRefusal::NotListed => {
            let url = members.initial_own_peer_url();
            Failure::new(Exit::Refused, format!("the cluster has no such member at {url}")).hint(
                format!("run `etcdctl member add NAME --peer-urls {url}`, and use what it prints"),
            )
        }
        StartRefusal::AddressOfAnother => usage_error(why.to_string())
            .hint(format!(
                "{path} is the directory of {}; start it with the flags of that member",
                members.name
            ))
            .append_hint("to move members, write all new URLs into --initial-cluster"),
        StartRefusal::LoneRestore => usage_error(why.to_string()).hint(
            "restore on each member with its --name, and with all members in --initial-cluster",
        ),
    }
}
