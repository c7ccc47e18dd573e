//! `paxosd token`: makes a token for a caller, or a key for the nodes.

use std::path::{Path, PathBuf};

use paxosd_config::Env;
use paxosd_http::access::Entry;

use crate::args::TokenArgs;
use crate::connect::config::{cluster, config_file};
use crate::output;
use crate::output::exit::Failure;
use crate::services::token::{add, secret};

/// Prints a new token, and adds it to the file if it gets a name. A caller with a certificate gets
/// only its entry.
pub(crate) fn token(args: &TokenArgs, env: &Env) -> Result<(), Failure> {
    let secret = secret();
    if let (Some(name), Some(file)) = (&args.name, &args.file) {
        let given = |list: &Vec<String>| (!list.is_empty()).then(|| list.clone());
        let entry = Entry {
            name: name.clone(),
            sha256: args.common_name.is_none().then(|| Entry::hash_of(&secret)),
            common_name: args.common_name.clone(),
            may: args.may.iter().map(|may| may.right()).collect(),
            prefixes: given(&args.prefixes),
            read_prefixes: given(&args.read_prefixes),
        };
        let is_new = !file.exists();
        add(file, &entry.line())?;
        if is_new {
            output::complain(&about_new_file(file, env));
        }
    }
    if args.common_name.is_some() { Ok(()) } else { output::line(&secret) }
}

/// Says that `file` is new, and where the cluster has its tokens if that is another file.
fn about_new_file(file: &Path, env: &Env) -> String {
    let new = format!("{} is a new token file, with only this caller", file.display());
    // The directory of `paxosd init` has the original beside the configuration.
    let beside = config_file(None, env).with_file_name("tokens.yaml");
    let named = cluster(None, env).map(|config| PathBuf::from(config.api.tokens_file));
    let is_other =
        |it: &PathBuf| it.is_file() && it.canonicalize().ok() != file.canonicalize().ok();
    let candidates = [Ok(beside), named, Ok("paxosd-cluster/admin/tokens.yaml".into())];
    match candidates.into_iter().flatten().find(is_other) {
        Some(other) => format!(
            "warning: {new}. If you install it, the callers in {} are locked out\n  hint: to add \
             a caller to that file, name it with --file",
            other.display()
        ),
        None => new,
    }
}
