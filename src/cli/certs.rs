//! `paxosd certs`: makes the certificates of a cluster.

use std::collections::BTreeSet;
use std::fs::DirBuilder;
use std::io::Write as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use x509_parser::parse_x509_certificate;

use super::args::CertsArgs;
use super::backup::Replacement;
use super::endpoint::cluster;
use super::exit::{Exit, Failure};
use super::output;
use crate::config::{self, Config, Env, TlsMode};
use crate::http::access::is_name;
use crate::http::tls::pem::{Content, alternative_names};
use crate::http::tls::{Expiry, Position};
use crate::node::access::NamedFile;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// How long the authority is valid.
const CA_DAYS: u32 = 10 * 365;

pub(super) const CA_FILE: &str = "ca.crt";
const CA_KEY_FILE: &str = "ca.key";

/// Each certificate is valid for these.
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Makes a certificate for each node or for some callers, and a CA if there is none yet.
pub(super) fn certs(args: &CertsArgs, env: &Env) -> Result<(), Failure> {
    let config = cluster(args.config.as_deref(), env)?;
    if !args.callers.is_empty() {
        return for_callers(args, &config);
    }
    let mut nodes = chosen(&config, &args.nodes);
    let mut kept = BTreeSet::new();
    for node in nodes.iter_mut().filter(|_| !args.forget_hosts) {
        // A former host may be the name of a node by now.
        node.earlier = earlier_hosts(&args.dir, node.name);
        node.earlier.retain(|host| config.named(host).is_none());
        kept.extend(node.earlier.iter().filter(|host| !args.hosts.contains(host)).cloned());
    }
    make(&args.dir, &config, &nodes, args.days, &args.hosts)?;
    let count = nodes.len();
    let owner = if nodes.iter().all(|it| it.nodes.is_empty()) { "node" } else { "machine" };
    output::line(&format!(
        "{} has new certificates for {count} {}, valid for {} days.\n\
         Copy {CA_FILE}, NAME.crt and NAME.key to the machine of each node. Keep {CA_KEY_FILE} in \
         a safe place: who has it can play any node.",
        args.dir.display(),
        if count == 1 { owner.to_owned() } else { format!("{owner}s") },
        args.days
    ))?;
    if !kept.is_empty() {
        let kept = Vec::from_iter(kept).join(", ");
        output::line(&format!(
            "They keep their earlier hosts: {kept}. --forget-hosts drops them."
        ))?;
    }
    if let Some(warning) = nodes.first().and_then(|node| ca_warning(&args.dir, node.name)) {
        output::complain(&warning);
    }
    Ok(())
}

/// Makes certificates that are valid only for clients, so that none can be taken for a node's.
fn for_callers(args: &CertsArgs, config: &Config) -> Result<(), Failure> {
    let CertsArgs { dir, callers, days, .. } = args;
    for name in callers {
        if !is_name(name) {
            let message = format!("`{name}` is not the name of a caller");
            return Err(Failure::new(Exit::Usage, message)
                .hint("write 1 to 63 letters, digits and any of `-_.@`"));
        }
        let old = text_of(dir, &format!("{name}.crt"), Content::Certificates).unwrap_or_default();
        let is_listed = config.named(name).is_some() || config.machine(name).is_some();
        if name == "ca" || is_listed || !alternative_names(&old).is_empty() {
            let message = format!("{name}.crt and {name}.key are the files of a node or of the CA");
            return Err(Failure::new(Exit::Refused, message).hint("give the caller another name"));
        }
    }
    let ca = authority(dir, &config.cluster.name)?;
    for name in callers {
        let mut params = CertificateParams::default();
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        issue(dir, name, params, *days, &ca)?;
    }
    output::line(&format!(
        "{} has new certificates for {}, valid for {days} days.\n\
         Give each caller its NAME.crt and NAME.key. The nodes need {CA_FILE} as \
         tls.client_ca_file, unless it is their own CA.",
        dir.display(),
        callers.join(", ")
    ))?;
    if let Some(warning) = callers.first().and_then(|name| ca_warning(dir, name)) {
        output::complain(&warning);
    }
    Ok(())
}

/// The names that `--host` has added to the certificate of the node `name` in `dir`. They come
/// after [`LOOPBACK`]. The host of the configuration comes before, and goes when the node moves.
fn earlier_hosts(dir: &Path, name: &str) -> Vec<String> {
    let text = text_of(dir, &format!("{name}.crt"), Content::Certificates).unwrap_or_default();
    let mut names = alternative_names(&text);
    let is_loopback = |name: &String| LOOPBACK.contains(&name.as_str());
    match names.iter().rposition(is_loopback) {
        Some(last) if names.iter().filter(|it| is_loopback(it)).count() == LOOPBACK.len() => {
            names.split_off(last + 1)
        }
        // Another program has made the certificate.
        Some(_) | None => names.into_iter().filter(|it| it != name && !is_loopback(it)).collect(),
    }
}

/// A warning if the new certificate of the node `name` stops working early, because of its CA.
fn ca_warning(dir: &Path, name: &str) -> Option<String> {
    let text = |file: &str| text_of(dir, file, Content::Certificates).ok();
    let expiry = Expiry::of(&text(&format!("{name}.crt"))?, &text(CA_FILE)?)?;
    let Expiry { at_s, position: position @ Position::Ca(_) } = &expiry else { return None };
    // A new CA lasts as long as the longest certificate.
    let left = (UNIX_EPOCH + Duration::from_secs(*at_s)).duration_since(SystemTime::now());
    (left.unwrap_or_default() < DAY * (CA_DAYS - 1)).then(|| {
        format!(
            "warning: the {position} {}, and the new certificates stop working with it\n  hint: {}",
            expiry.when(),
            position.cure()
        )
    })
}

/// The text of the file `name` in `dir`, which must have this `content`.
fn text_of(dir: &Path, name: &str, content: Content) -> Result<String, Failure> {
    let file = NamedFile::new("", &dir.join(name).display().to_string(), Some(content));
    let text = file.text().map_err(|error| Failure::new(Exit::Error, error))?;
    file.content_fault(&text).map_or(Ok(text), |fault| Err(Failure::new(Exit::Error, fault)))
}

/// The certificates for a cluster on this machine, and the settings that name them.
pub(super) fn for_dev(dir: &Path, config: &Config) -> Result<config::Tls, Failure> {
    make(dir, config, &chosen(config, &[]), 365, &[])?;
    let file = |name: &str| dir.join(name).display().to_string();
    Ok(config::Tls {
        // Commands that know no CA still work.
        mode: TlsMode::Optional,
        ca_file: file(CA_FILE),
        certificate_file: file("{name}.crt"),
        key_file: file("{name}.key"),
        client_ca_file: config.tls.client_ca_file.clone(),
    })
}

/// Makes the certificates of `machines`, and a CA if there is none yet.
pub(super) fn for_machines(
    dir: &Path,
    config: &Config,
    machines: &[String],
) -> Result<(), Failure> {
    make(dir, config, &chosen(config, machines), 365, &[])
}

/// A node or a machine, and the names and addresses at which others call it.
struct Named<'a> {
    name: &'a str,
    /// The nodes of a machine. Its certificate is theirs too.
    nodes: Vec<String>,
    hosts: Vec<&'a str>,
    /// Those that `--host` has added to its last certificate.
    earlier: Vec<String>,
}

/// Those of `only`. Or else all machines of `config`, unless each node has files of its own.
fn chosen<'a>(config: &'a Config, only: &'a [String]) -> Vec<Named<'a>> {
    let find = |name: &'a String| {
        let machine = config.machine(name);
        let host = machine.map(|it| &*it.host).or_else(|| Some(&config.named(name)?.host));
        let nodes = machine.map(|it| it.node_names().into()).unwrap_or_default();
        Named { name, nodes, hosts: host.into_iter().collect(), earlier: Vec::new() }
    };
    if !only.is_empty() {
        only.iter().map(find).collect()
    } else if config.machines.is_empty() || config.tls.certificate_file.contains("{name}") {
        config.nodes.iter().map(|node| find(&node.name)).collect()
    } else {
        config.machines.iter().map(|machine| find(&machine.name)).collect()
    }
}

fn make(
    dir: &Path,
    config: &Config,
    nodes: &[Named<'_>],
    days: u32,
    hosts: &[String],
) -> Result<(), Failure> {
    if nodes.iter().any(|it| it.name == "ca") {
        let message =
            format!("no node can be called `ca`: {CA_FILE} and {CA_KEY_FILE} are the CA's");
        return Err(Failure::new(Exit::Refused, message).hint("give the node another name"));
    }
    let ca = authority(dir, &config.cluster.name)?;
    for Named { name, nodes, hosts: own, earlier } in nodes {
        let mut names = vec![*name];
        let more = nodes.iter().map(String::as_str).chain(own.iter().copied()).chain(LOOPBACK);
        for more in more.chain(earlier.iter().chain(hosts).map(String::as_str)) {
            if !names.contains(&more) {
                names.push(more);
            }
        }
        let is_other = |it: &&str| {
            it != name && !nodes.iter().any(|own| own == it) && config.named(it).is_some()
        };
        if let Some(other) = names.iter().copied().find(is_other) {
            return Err(Failure::new(
                Exit::Refused,
                format!("with the host {other}, {name} could play the node {other}"),
            )
            .hint("leave it out of --host, or give the node another name"));
        }
        let names: Vec<String> = names.into_iter().map(str::to_owned).collect();
        let mut params = CertificateParams::new(names).map_err(|error| failed(&error))?;
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        issue(dir, name, params, days, &ca)?;
    }
    Ok(())
}

/// Writes a new key and a certificate with the common name `name`.
fn issue(
    dir: &Path,
    name: &str,
    mut params: CertificateParams,
    days: u32,
    ca: &Issuer<'_, KeyPair>,
) -> Result<(), Failure> {
    params.distinguished_name = called(name);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.use_authority_key_identifier_extension = true;
    last(&mut params, days);
    let key = KeyPair::generate().map_err(|error| failed(&error))?;
    let certificate = params.signed_by(&key, ca).map_err(|error| failed(&error))?;
    write(dir, &format!("{name}.key"), &key.serialize_pem())?;
    write(dir, &format!("{name}.crt"), &certificate.pem())
}

/// The CA in `dir`, which is made if there is none.
fn authority(dir: &Path, cluster: &str) -> Result<Issuer<'static, KeyPair>, Failure> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)
        .map_err(|error| Failure::io(format_args!("make {}", dir.display()), &error))?;
    if !dir.join(CA_FILE).exists() && !dir.join(CA_KEY_FILE).exists() {
        let mut params = CertificateParams::default();
        params.distinguished_name = called(&format!("paxosd CA of {cluster}"));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        last(&mut params, CA_DAYS);
        let key = KeyPair::generate().map_err(|error| failed(&error))?;
        let certificate = params.self_signed(&key).map_err(|error| failed(&error))?;
        write(dir, CA_KEY_FILE, &key.serialize_pem())?;
        write(dir, CA_FILE, &certificate.pem())?;
    }
    let key = text_of(dir, CA_KEY_FILE, Content::Key).map_err(|failure| {
        failure.hint(format!("renewing needs the {CA_KEY_FILE} that was made with {CA_FILE}"))
    })?;
    let key = KeyPair::from_pem(&key).map_err(|error| failed(&error))?;
    // While the authority is replaced, the file has the certificates of two.
    let found =
        CertificateDer::pem_slice_iter(text_of(dir, CA_FILE, Content::Certificates)?.as_bytes())
            .collect::<Result<Vec<_>, _>>()
            .map_err(|error| Failure::new(Exit::Error, format!("{CA_FILE} is damaged: {error}")))?;
    let is_of_key = |it: &&CertificateDer<'_>| {
        parse_x509_certificate(it).is_ok_and(|(_, certificate)| {
            *certificate.public_key().subject_public_key.data == *key.public_key_raw()
        })
    };
    let certificate = found.iter().find(is_of_key).ok_or_else(|| {
        let message = format!("{CA_KEY_FILE} belongs to no certificate in {CA_FILE}");
        Failure::new(Exit::Refused, message)
            .hint(format!("put the right {CA_KEY_FILE} into {}", dir.display()))
            .also_hint("with a new directory, `paxosd certs DIR` makes a new CA")
    })?;
    Issuer::from_ca_cert_der(certificate, key).map_err(|error| failed(&error))
}

fn called(name: &str) -> DistinguishedName {
    let mut names = DistinguishedName::new();
    names.push(DnType::CommonName, name);
    names
}

/// Makes a certificate valid for so many days from now on, and for a day before: clocks differ.
fn last(params: &mut CertificateParams, days: u32) {
    let now = SystemTime::now();
    params.not_before = (now - DAY).into();
    params.not_after = (now + DAY * days).into();
}

fn failed(error: &rcgen::Error) -> Failure {
    Failure::new(Exit::Error, format!("cannot make a certificate: {error}"))
}

/// Writes a file that only its owner may read. A node that reads it at this moment finds the old
/// text or the new one.
pub(super) fn write(dir: &Path, name: &str, text: &str) -> Result<(), Failure> {
    let file = dir.join(name);
    let write = || {
        let mut new = Replacement::of(&file)?;
        new.file.write_all(text.as_bytes())?;
        new.finish()
    };
    write().map_err(|error| Failure::io(format_args!("write {}", file.display()), &error))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::cli::endpoint::shipped_dev;
    use crate::node::access::read;
    use crate::types::NodeId;

    #[test]
    fn each_node_gets_a_certificate_and_the_authority_stays() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = shipped_dev().unwrap();
        config.tls = for_dev(dir.path(), &config).unwrap();
        let ca = fs::read_to_string(dir.path().join(CA_FILE)).unwrap();
        let found = read(&config, config.named("acceptor1")).unwrap().certificates.unwrap();
        let own = found.own().unwrap();
        assert!(own.is_of("acceptor1") && !own.is_of("acceptor2"), "{own}");
        assert!((364 * DAY..=365 * DAY).contains(&own.left()), "{:?}", own.left());
        let key = fs::metadata(dir.path().join("acceptor1.key")).unwrap();
        assert_eq!(std::os::unix::fs::PermissionsExt::mode(&key.permissions()) & 0o777, 0o600);
        for_dev(dir.path(), &config).unwrap();
        assert_eq!(fs::read_to_string(dir.path().join(CA_FILE)).unwrap(), ca);
        assert_ne!(read(&config, config.named("acceptor1")).unwrap().certificates.unwrap(), found);
        // A node that joins, and a host that is another node.
        let more = ["acceptor4".to_owned()];
        make(dir.path(), &config, &chosen(&config, &more), 1, &[]).unwrap();
        // While the configuration does not list it, the others know only its host.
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
        let host = ["client1".to_owned()];
        let refused = make(dir.path(), &config, &chosen(&config, &more), 1, &host).unwrap_err();
        assert!(refused.message.contains("acceptor4 could play the node client1"), "{refused}");
        // A node whose files would be those of the CA.
        let like_ca = ["acceptor4".to_owned(), "ca".to_owned()];
        let new = dir.path().join("new");
        let refused = make(&new, &config, &chosen(&config, &like_ca), 1, &[]).unwrap_err();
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
        let mut config = shipped_dev().unwrap();
        config.tls = for_dev(dir.path(), &config).unwrap();
        authority(other.path(), "another cluster").unwrap();
        let ca = dir.path().join(CA_FILE);
        let own = fs::read_to_string(&ca).unwrap();
        let another = fs::read_to_string(other.path().join(CA_FILE)).unwrap();
        fs::write(&ca, format!("{another}{own}")).unwrap();
        for_dev(dir.path(), &config).unwrap();
        read(&config, config.named("acceptor1")).unwrap();
        // The key of neither.
        fs::write(&ca, another).unwrap();
        let refused = for_dev(dir.path(), &config).unwrap_err();
        assert_eq!(refused.message, "ca.key belongs to no certificate in ca.crt");
    }
}
