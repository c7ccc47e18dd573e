//! `paxosd certs`: makes and renews the certificates of a cluster.
//!
//! - `directory`: where the files are, and how they get to the machines.
//! - `new_ca`: the steps that replace the CA.

mod directory;
mod new_ca;

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use paxosd_config::{Config, Env, variable};
use paxosd_http::access::is_name;
use paxosd_http::tls::pem::Content;
use paxosd_http::tls::{Expiry, Position};

use self::directory::{CertsDirectory, ChangedFiles};
use self::new_ca::CaReplacementRun;
use crate::args::CertsArgs;
use crate::connect::config::{has_cluster_file, load_cluster_config_as_written};
use crate::connect::credentials::PAXOSD_CA_FILE;
use crate::output::exit::{Exit, Failure};
use crate::output::{self, count_with_noun, shell_quoted};
use crate::process::block_on;
use crate::services::certs::authority::has_ca_files;
use crate::services::certs::{
    CA_FILE, CA_KEY_FILE, CA_VALIDITY_DAYS, DAY, alt_names_in_certificate, certificate_owners_in,
    certificate_subjects, inherit_extra_hosts, issue_caller_certificates, issue_node_certificates,
    read_pem_file,
};

/// For how many days the certificate of a caller is valid, unless `--days` is given.
const CALLER_VALIDITY_DAYS: u32 = 365;

/// Makes a certificate for each node or for some callers, and a CA if there is none yet.
pub(crate) fn certs(args: &CertsArgs, env: &Env) -> Result<(), Failure> {
    let directory = CertsDirectory::resolve(&args.dir)?;
    let file = args.config.clone().or_else(|| directory.config_file());
    let config = load_cluster_config_as_written(file.as_deref(), env)?;
    let dir = &directory.tls_dir;
    if args.new_ca {
        if !has_cluster_file(file.as_deref(), env) {
            return Err(Failure::new(
                Exit::Usage,
                "--new-ca needs the list of the cluster's nodes",
            )
            .hint("name its configuration with --config"));
        }
        return block_on(
            CaReplacementRun { args, directory: &directory, config: &config, env }.run_next_step(),
        );
    }
    let is_new = !has_ca_files(dir);
    let instructions = if args.callers.is_empty() {
        // In a directory that `paxosd init` created, renewing the certificates of all nodes also
        // renews those of the callers.
        let callers = directory.config_file().filter(|_| args.nodes.is_empty());
        let callers = callers.map_or_default(|_| callers_with_certificates(dir));
        issue_for_nodes(args, &directory, &config, &callers)?
    } else {
        issue_for_callers(args, dir, &config)?
    };
    if is_new {
        output::print_line(&format!(
            "{} has a new CA. Only those who get its {CA_FILE} accept its certificates. Keep \
             {CA_KEY_FILE} in a safe place: who has it can play any {}.",
            dir.display(),
            if args.callers.is_empty() { "node" } else { "caller" }
        ))?;
    }
    output::print_line(&instructions)?;
    if is_new && args.callers.is_empty() {
        warn_of_second_ca(dir, &config, env);
    }
    let nodes = certificate_subjects(&config, &args.nodes);
    let first = args.callers.first().map(String::as_str).or_else(|| Some(nodes.first()?.name));
    if let Some(warning) = first.and_then(|name| ca_expiry_warning(dir, name, args.days)) {
        output::print_to_stderr(&warning);
    }
    Ok(())
}

/// Issues certificates for the nodes that `args` select, and for `callers`. Returns the
/// instructions for installing them.
fn issue_for_nodes(
    args: &CertsArgs,
    directory: &CertsDirectory,
    config: &Config,
    callers: &[String],
) -> Result<String, Failure> {
    let dir = &directory.tls_dir;
    let days = args.days;
    let mut nodes = certificate_subjects(config, &args.nodes);
    let mut kept =
        if args.forget_hosts { Vec::new() } else { inherit_extra_hosts(dir, config, &mut nodes) };
    kept.retain(|host| !args.hosts.contains(host));
    issue_node_certificates(dir, config, &nodes, days, &args.hosts)?;
    let machines: Vec<_> = nodes.iter().filter_map(|it| config.machine(it.name)).collect();
    let owner = if machines.is_empty() { "node" } else { "machine" };
    let owners = count_with_noun(u64::try_from(nodes.len()).unwrap_or(u64::MAX), owner);
    let lifetime =
        days.map_or_else(|| format!("as long as {CA_FILE}"), |days| format!("for {days} days"));
    let mut lines =
        vec![format!("{} has new certificates for {owners}, valid {lifetime}.", dir.display())];
    if !kept.is_empty() {
        let kept = kept.join(", ");
        lines.push(format!("They keep the earlier hosts: {kept}. --forget-hosts drops them."));
    }
    if !callers.is_empty() {
        let days = days.unwrap_or(CALLER_VALIDITY_DAYS);
        issue_caller_certificates(dir, config, callers, days)?;
        let callers = callers.join(", ");
        lines.push(format!(
            "Give these callers their new NAME.crt and NAME.key, valid for {days} days: \
             {callers}."
        ));
    }
    lines.push(directory.copy_to_machine_dirs(&machines, ChangedFiles::All)?);
    Ok(lines.join("\n"))
}

/// Issues certificates for the callers that `args` name. Returns the instructions for installing
/// them.
fn issue_for_callers(args: &CertsArgs, dir: &Path, config: &Config) -> Result<String, Failure> {
    let callers = &args.callers;
    let days = args.days.unwrap_or(CALLER_VALIDITY_DAYS);
    for name in callers {
        if !is_name(name) {
            let message = format!("`{name}` is not the name of a caller");
            return Err(Failure::new(Exit::Usage, message)
                .hint("write 1 to 63 letters, digits and any of `-_.@`"));
        }
        let is_listed = config.named(name).is_some() || config.machine(name).is_some();
        if name == "ca" || is_listed || !alt_names_in_certificate(dir, name).is_empty() {
            let message = format!("{name}.crt and {name}.key are the files of a node or of the CA");
            return Err(Failure::new(Exit::Refused, message).hint("give the caller another name"));
        }
    }
    issue_caller_certificates(dir, config, callers, days)?;
    Ok(format!(
        "{} has new certificates for {}, valid for {days} days.\n\
         Give each caller its NAME.crt and NAME.key. The nodes need {CA_FILE} as \
         tls.client_ca_file, unless it is their own CA.",
        dir.display(),
        callers.join(", ")
    ))
}

/// Returns the callers that have a certificate in `dir`. Unlike the certificate of a node, that of
/// a caller has no alternative names.
fn callers_with_certificates(dir: &Path) -> Vec<String> {
    certificate_owners_in(dir)
        .into_iter()
        .filter(|name| alt_names_in_certificate(dir, name).is_empty())
        .collect()
}

/// Warns if the cluster already uses a different CA from the one just created in `dir`.
fn warn_of_second_ca(dir: &Path, config: &Config, env: &Env) {
    let file = Path::new(variable(env, PAXOSD_CA_FILE).unwrap_or(&config.tls.ca_file));
    if file.is_file() && file.canonicalize().ok() != dir.join(CA_FILE).canonicalize().ok() {
        let has_key = file.with_file_name(CA_KEY_FILE).exists();
        let ca_dir = file.parent().filter(|dir| has_key && !dir.as_os_str().is_empty());
        output::print_to_stderr(&format!(
            "warning: the cluster has another CA, in {}. If you install the new files, its nodes \
             and callers refuse each other\n  hint: to renew certificates, run `paxosd certs {}` \
             with the directory of that CA",
            file.display(),
            ca_dir.map_or_else(|| "DIR".to_owned(), shell_quoted)
        ));
    }
}

/// Returns a warning if the CA expires within `days`, or by default within a year. The new
/// certificate of `name` would then stop working early.
fn ca_expiry_warning(dir: &Path, name: &str, days: Option<u32>) -> Option<String> {
    let text = |file: &str| read_pem_file(dir, file, Content::Certificates).ok();
    let expiry = Expiry::of(&text(&format!("{name}.crt"))?, &text(CA_FILE)?)?;
    let Expiry { at_s, position: position @ Position::Ca(_) } = &expiry else { return None };
    // Do not warn about a CA that was just created. Such a CA already has the longest validity that
    // a certificate can get.
    let left = (UNIX_EPOCH + Duration::from_secs(*at_s)).duration_since(SystemTime::now());
    let expected_days = days.unwrap_or(CALLER_VALIDITY_DAYS).min(CA_VALIDITY_DAYS - 1);
    (left.unwrap_or_default() < DAY * expected_days).then(|| {
        format!(
            "warning: the {position} {}, and the new certificates stop working with it\n  hint: {}",
            expiry.when(),
            position.cure()
        )
    })
}
