//! Issues the certificates of nodes, machines and callers, for `certs`, `init` and `dev --tls`.
//!
//! `authority` is the CA. `hosts` finds the additional host names of a certificate.

pub(crate) mod authority;
mod hosts;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use paxosd_config::{Config, TlsMode};
use paxosd_http::tls::pem::{Content, alternative_names};
use paxosd_http::tls::{NODE_MARK, is_role_and_number};
use paxosd_node::access::NamedFile;
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose};

use self::authority::{certificate_error, issue_certificate, load_or_create_ca};
use self::hosts::LOOPBACK_HOSTS;
use crate::output;
use crate::output::exit::{Exit, Failure};

pub(crate) const DAY: Duration = Duration::from_hours(24);

/// How many days the CA's certificate is valid.
pub(crate) const CA_VALIDITY_DAYS: u32 = 10 * 365;

pub(crate) const CA_FILE: &str = "ca.crt";
pub(crate) const CA_KEY_FILE: &str = "ca.key";

/// Issues certificates for `callers`. They are valid only for client authentication, so none can
/// pass as a node's certificate.
pub(crate) fn issue_caller_certificates(
    dir: &Path,
    config: &Config,
    callers: &[String],
    days: u32,
) -> Result<(), Failure> {
    let ca = load_or_create_ca(dir, &config.cluster.name)?;
    callers.iter().try_for_each(|name| {
        let mut params = CertificateParams::default();
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        issue_certificate(dir, name, params, Some(days), &ca)
    })
}

/// Gives each of `nodes` the additional hosts of the earlier certificates in `dir`. Returns the
/// union of these hosts.
pub(crate) fn inherit_extra_hosts(
    dir: &Path,
    config: &Config,
    nodes: &mut [CertificateSubject<'_>],
) -> Vec<String> {
    let mut all = BTreeSet::new();
    for node in nodes {
        node.inherited_hosts = hosts::hosts_to_inherit(dir, config, node.name);
        all.extend(node.inherited_hosts.iter().cloned());
    }
    all.into_iter().collect()
}

/// Returns the subject alternative names in the certificate of `name`. The result is empty for a
/// caller, or if the file is missing.
pub(crate) fn alt_names_in_certificate(dir: &Path, name: &str) -> Vec<String> {
    let text = read_pem_file(dir, &format!("{name}.crt"), Content::Certificates);
    alternative_names(&text.unwrap_or_default())
}

/// The nodes, machines and callers that have a certificate and a key in `dir`.
pub(crate) fn certificate_owners_in(dir: &Path) -> BTreeSet<String> {
    let files = fs::read_dir(dir).into_iter().flatten().flatten();
    let names =
        files.filter_map(|file| Some(file.file_name().to_str()?.strip_suffix(".crt")?.to_owned()));
    names.filter(|name| name != "ca" && dir.join(format!("{name}.key")).exists()).collect()
}

/// Reads the PEM file `name` in `dir`, and checks that it has the expected kind of `content`.
pub(crate) fn read_pem_file(dir: &Path, name: &str, content: Content) -> Result<String, Failure> {
    let file = NamedFile::new("", &dir.join(name).display().to_string(), Some(content));
    let text = file.text().map_err(|error| Failure::new(Exit::Error, error))?;
    file.content_fault(&text).map_or(Ok(text), |fault| Err(Failure::new(Exit::Error, fault)))
}

/// Issues the certificates for `paxosd dev --tls`, and returns the settings that refer to them.
pub(crate) fn issue_for_dev_cluster(
    dir: &Path,
    config: &Config,
) -> Result<paxosd_config::Tls, Failure> {
    issue_node_certificates(dir, config, &certificate_subjects(config, &[]), None, &[])?;
    let file = |name: &str| dir.join(name).display().to_string();
    Ok(paxosd_config::Tls {
        // TLS is optional, so that commands without the CA's certificate still work.
        mode: TlsMode::Optional,
        ca_file: file(CA_FILE),
        certificate_file: file("{name}.crt"),
        key_file: file("{name}.key"),
        ..config.tls.clone()
    })
}

/// Issues the missing certificates for nodes that were added to a local cluster. Does nothing
/// unless the cluster uses the certificates of [`issue_for_dev_cluster`].
pub(crate) fn issue_for_added_dev_nodes(dir: &Path, config: &Config) -> Result<(), Failure> {
    let mut added = certificate_subjects(config, &[]);
    added.retain(|node| !dir.join(format!("{}.crt", node.name)).exists());
    if added.is_empty() || Path::new(&config.tls.certificate_file) != dir.join("{name}.crt") {
        return Ok(());
    }
    issue_node_certificates(dir, config, &added, None, &[])
}

/// Makes the certificates of `machines`, and a CA if there is none yet.
pub(crate) fn issue_for_machines(
    dir: &Path,
    config: &Config,
    machines: &[String],
) -> Result<(), Failure> {
    let mut machines = certificate_subjects(config, machines);
    let shared = inherit_extra_hosts(dir, config, &mut machines).join(", ");
    issue_node_certificates(dir, config, &machines, None, &[])?;
    if shared.is_empty() {
        return Ok(());
    }
    output::print_line(&format!("Like the others, the new certificates are valid for {shared}."))
}

/// The subject of a certificate: a node or a machine, with the names and addresses at which it is
/// reached.
pub(crate) struct CertificateSubject<'a> {
    /// The name of the node or the machine.
    pub(crate) name: &'a str,
    /// The nodes of a machine, which share its certificate. Empty for a single node.
    machine_node_names: Vec<String>,
    /// The DNS names or IP addresses at which the subject is reached.
    hosts: Vec<&'a str>,
    /// The additional hosts that are carried over from earlier certificates, to which `--host`
    /// added them.
    inherited_hosts: Vec<String>,
}

/// Returns the machines and nodes that `only` names. If `only` is empty, returns all machines of
/// `config`, or all nodes if each node has its own certificate file.
pub(crate) fn certificate_subjects<'a>(
    config: &'a Config,
    only: &'a [String],
) -> Vec<CertificateSubject<'a>> {
    let find = |name: &'a String| {
        let machine = config.machine(name);
        let host = machine.map(|it| &*it.host).or_else(|| Some(&config.named(name)?.host));
        let nodes = machine.map_or_default(|it| it.node_names().into());
        CertificateSubject {
            name,
            machine_node_names: nodes,
            hosts: host.into_iter().collect(),
            inherited_hosts: Vec::new(),
        }
    };
    if !only.is_empty() {
        only.iter().map(find).collect()
    } else if config.machines.is_empty() || config.tls.certificate_file.contains("{name}") {
        config.nodes.iter().map(|node| find(&node.name)).collect()
    } else {
        config.machines.iter().map(|machine| find(&machine.name)).collect()
    }
}

/// Issues a certificate for each of `nodes`, which is also valid for `hosts`. It lasts for `days`
/// days, or else as long as the CA. Creates the CA if `dir` has none.
pub(crate) fn issue_node_certificates(
    dir: &Path,
    config: &Config,
    nodes: &[CertificateSubject<'_>],
    days: Option<u32>,
    hosts: &[String],
) -> Result<(), Failure> {
    if nodes.iter().any(|node| node.name == "ca") {
        let message =
            format!("no node can be called `ca`: {CA_FILE} and {CA_KEY_FILE} are the CA's");
        return Err(Failure::new(Exit::Refused, message).hint("give the node another name"));
    }
    let ca = load_or_create_ca(dir, &config.cluster.name)?;
    for CertificateSubject { name, machine_node_names: nodes, hosts: own, inherited_hosts } in nodes
    {
        let mut names = vec![*name];
        // Without the mark, other nodes would know such a name only while their files list it.
        if nodes.is_empty() && !is_role_and_number(name) {
            names.push(NODE_MARK);
        }
        let more =
            nodes.iter().map(String::as_str).chain(own.iter().copied()).chain(LOOPBACK_HOSTS);
        for more in more.chain(inherited_hosts.iter().chain(hosts).map(String::as_str)) {
            if !names.contains(&more) {
                names.push(more);
            }
        }
        // A node is identified by the names in its certificate, so no certificate may contain the
        // name of another node.
        let is_other = |host: &&str| {
            host != name && !nodes.iter().any(|own| own == host) && config.named(host).is_some()
        };
        if let Some(other) = names.iter().copied().find(is_other) {
            return Err(Failure::new(
                Exit::Refused,
                format!("with the host {other}, {name} could pose as the node {other}"),
            )
            .hint("leave it out of --host, or give the node another name"));
        }
        let names: Vec<String> = names.into_iter().map(str::to_owned).collect();
        let mut params =
            CertificateParams::new(names).map_err(|error| certificate_error(&error))?;
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        issue_certificate(dir, name, params, days, &ca)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use paxosd_core::types::NodeId;
    use paxosd_node::access::read;

    use super::*;
    use crate::connect::config::built_in_dev_config;

    #[test]
    fn a_key_without_its_certificate_gets_advice_that_works() {
        let dir = tempfile::tempdir().unwrap();
        load_or_create_ca(dir.path(), "a").unwrap();
        fs::remove_file(dir.path().join(CA_FILE)).unwrap();
        let failure = load_or_create_ca(dir.path(), "a").unwrap_err();
        assert!(format!("{failure:?}").contains("delete ca.key"), "{failure:?}");
        fs::remove_file(dir.path().join(CA_KEY_FILE)).unwrap();
        load_or_create_ca(dir.path(), "a").unwrap();
    }

    #[test]
    fn each_node_gets_a_certificate_and_the_authority_stays() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = built_in_dev_config().unwrap();
        config.tls = issue_for_dev_cluster(dir.path(), &config).unwrap();
        let ca = fs::read_to_string(dir.path().join(CA_FILE)).unwrap();
        let found = read(&config, config.named("acceptor1")).unwrap().certificates.unwrap();
        let own = found.own().unwrap();
        assert!(own.is_of("acceptor1") && !own.is_of("acceptor2"), "{own}");
        assert!((3649 * DAY..=3650 * DAY).contains(&own.left()), "{:?}", own.left());
        let key = fs::metadata(dir.path().join("acceptor1.key")).unwrap();
        assert_eq!(std::os::unix::fs::PermissionsExt::mode(&key.permissions()) & 0o777, 0o600);
        issue_for_dev_cluster(dir.path(), &config).unwrap();
        assert_eq!(fs::read_to_string(dir.path().join(CA_FILE)).unwrap(), ca);
        assert_ne!(read(&config, config.named("acceptor1")).unwrap().certificates.unwrap(), found);
        // A node that joins, and a host that is another node.
        let more = ["acceptor4".to_owned()];
        issue_node_certificates(
            dir.path(),
            &config,
            &certificate_subjects(&config, &more),
            None,
            &[],
        )
        .unwrap();
        // While the configuration does not list the new node, the others know it only by its host.
        let mut joined = config.named("acceptor1").unwrap().clone();
        (joined.id, joined.name) = (NodeId::new(11).unwrap(), "acceptor4".to_owned());
        "acceptor4".clone_into(&mut joined.host);
        read(&config, Some(&joined)).unwrap();
        "10.0.0.5".clone_into(&mut joined.host);
        let refused = read(&config, Some(&joined)).unwrap_err();
        assert!(refused.contains("is not valid for 10.0.0.5, but for acceptor4"), "{refused}");
        (joined.name, joined.host) = ("acceptor2".to_owned(), "localhost".to_owned());
        let refused = read(&config, Some(&joined)).unwrap_err();
        assert!(refused.starts_with("tls: the certificate of this node is that of acceptor2 ("));
        let extra = ["extra".to_owned()];
        let subjects = certificate_subjects(&config, &extra);
        issue_node_certificates(dir.path(), &config, &subjects, None, &[]).unwrap();
        "extra".clone_into(&mut joined.name);
        read(&config, Some(&joined)).unwrap();
        let host = ["client1".to_owned()];
        let refused = issue_node_certificates(
            dir.path(),
            &config,
            &certificate_subjects(&config, &more),
            None,
            &host,
        )
        .unwrap_err();
        assert!(refused.message.contains("acceptor4 could pose as the node client1"), "{refused}");
        // A node whose files would be those of the CA.
        let like_ca = ["acceptor4".to_owned(), "ca".to_owned()];
        let new = dir.path().join("new");
        let refused = issue_node_certificates(
            &new,
            &config,
            &certificate_subjects(&config, &like_ca),
            None,
            &[],
        )
        .unwrap_err();
        assert!(refused.message.contains("no node can be called `ca`"), "{refused}");
        assert!(!new.exists());
        // The files of another node.
        let mut other = config.clone();
        other.tls.certificate_file = config.tls.certificate_file.replace("{name}", "acceptor2");
        other.tls.key_file = config.tls.key_file.replace("{name}", "acceptor2");
        let refused = read(&other, other.named("acceptor1")).unwrap_err();
        let why = "tls: the certificate of this node is not valid for acceptor1, but for acceptor2";
        assert!(refused.starts_with(why), "{refused}");
        // The certificate of one node with the key of another.
        config.tls.key_file = config.tls.key_file.replace("{name}", "acceptor2");
        let refused = read(&config, config.named("acceptor1")).unwrap_err();
        assert!(refused.contains("acceptor2.key: the key does not belong to the"), "{refused}");
    }

    #[test]
    fn the_key_of_the_authority_finds_its_certificate() {
        let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let mut config = built_in_dev_config().unwrap();
        config.tls = issue_for_dev_cluster(dir.path(), &config).unwrap();
        load_or_create_ca(other.path(), "another cluster").unwrap();
        let ca = dir.path().join(CA_FILE);
        let own = fs::read_to_string(&ca).unwrap();
        let another = fs::read_to_string(other.path().join(CA_FILE)).unwrap();
        fs::write(&ca, format!("{another}{own}")).unwrap();
        issue_for_dev_cluster(dir.path(), &config).unwrap();
        read(&config, config.named("acceptor1")).unwrap();
        // The key of neither.
        fs::write(&ca, another).unwrap();
        let refused = issue_for_dev_cluster(dir.path(), &config).unwrap_err();
        assert_eq!(refused.message, "ca.key belongs to no certificate in ca.crt");
    }
}
