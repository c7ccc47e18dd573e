//! Prints the flags with which the members of a restored cluster start.

use paxosd_config::Url;
use paxosd_core::backup::archive::DRILL;

use crate::output::exit::{Exit, Failure};
use crate::services::token;

/// Returns instructions with the flags for each member in `list`, which has the format of
/// `--initial-cluster`. All members get the state `existing`. The restored member starts with its
/// data and the others join it, so without a restore no member forms an empty cluster.
pub(crate) fn restored_member_flags(list: &str, is_drill: bool) -> Result<String, Failure> {
    let token = token::generate_secret();
    let mut lines = vec![
        "Give each member an empty --data-dir, and these flags in place of the old ones.\n\
         The token is a secret. Keep the other flags. But on another host, change\n\
         --advertise-client-urls, the certificates, and the URLs at which it listens."
            .to_owned(),
    ];
    let mut members: Vec<(&str, Url)> = Vec::new();
    for entry in list.split(',') {
        let wrong = |why| Failure::new(Exit::Usage, format!("`{entry}` {why}"));
        let member = entry.split_once('=').filter(|(name, _)| !name.is_empty());
        let member = member.and_then(|(name, url)| Some((name, url.parse::<Url>().ok()?)));
        let (name, url) = member.ok_or_else(|| wrong("is not like m1=https://10.0.0.1:2380"))?;
        if members.iter().any(|it| it.0 == name || it.1 == url) {
            return Err(wrong("has the name or the URL of another member"));
        }
        lines.push(format!(
            "\n{name}:\n  --name={name} --initial-advertise-peer-urls={url}\n  \
             --initial-cluster={list}\n  --initial-cluster-state=existing\n  \
             --initial-cluster-token={token}"
        ));
        members.push((name, url));
    }
    if is_drill {
        lines.push(format!(
            "\nSet this for each member, and for the restore:\n  PAXOSD__CLUSTER__NAME=etcd{DRILL}"
        ));
    }
    lines.push(String::from(
        "\nWith these flags, no member forms an empty cluster. Restore on the first member,\nand \
         then start all. Line 2 of the file has its NAME.\n  \
         paxosd etcd FLAGS --print-config > member.yaml\n  \
         paxosd restore BACKUP --config member.yaml --name NAME",
    ));
    Ok(lines.join("\n"))
}
