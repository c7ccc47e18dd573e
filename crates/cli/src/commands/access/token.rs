//! `paxosd token`: makes a token for a caller, or a key for the nodes, or replaces the
//! administrator's token.

use std::path::{Path, PathBuf};

use paxosd_config::Env;
use paxosd_http::access::Entry;

use crate::args::TokenArgs;
use crate::connect::config::{config_file, load_cluster_config};
use crate::output;
use crate::output::exit::Failure;
use crate::services::init_dir::InitDir;
use crate::services::token::{append_to_token_file, generate_secret};

/// Prints a new token, and adds its hash to the token file if `args` name a caller. A caller that
/// authenticates with a certificate needs no token, so only its entry is added.
pub(crate) fn token(args: &TokenArgs, env: &Env) -> Result<(), Failure> {
    if let Some(dir) = &args.rotate_admin {
        return InitDir::at(dir).rotate_admin_token();
    }
    let secret = generate_secret();
    if let (Some(name), Some(file)) = (&args.name, &args.file) {
        let non_empty = |list: &Vec<String>| (!list.is_empty()).then(|| list.clone());
        let entry = Entry {
            name: name.clone(),
            sha256: args.common_name.is_none().then(|| Entry::hash_of(&secret)),
            common_name: args.common_name.clone(),
            may: args.may.iter().map(|may| may.right()).collect(),
            prefixes: non_empty(&args.prefixes),
            read_prefixes: non_empty(&args.read_prefixes),
        };
        if let Some(dir) = InitDir::of_admin_file(file) {
            dir.replace_copies_with_links();
        }
        let is_new = !file.exists();
        append_to_token_file(file, &entry.line())?;
        if is_new {
            output::print_to_stderr(&new_file_notice(file, env));
        }
    }
    if args.common_name.is_some() { Ok(()) } else { output::print_line(&secret) }
}

/// Returns the notice that the token file `file` was just created. If the cluster seems to have
/// another token file, the notice warns that installing `file` would lock its callers out.
fn new_file_notice(file: &Path, env: &Env) -> String {
    let new = format!("{} is a new token file, with only this caller", file.display());
    // In a directory of `paxosd init`, the original token file is beside the configuration.
    let beside_config = config_file(None, env).with_file_name("tokens.yaml");
    let configured =
        load_cluster_config(None, env).map(|config| PathBuf::from(config.api.tokens_file));
    let is_other =
        |path: &PathBuf| path.is_file() && path.canonicalize().ok() != file.canonicalize().ok();
    let candidates = [Ok(beside_config), configured, Ok("paxosd-cluster/admin/tokens.yaml".into())];
    match candidates.into_iter().flatten().find(is_other) {
        Some(other) => format!(
            "warning: {new}. If you install it, the callers in {} are locked out\n  hint: to add \
             a caller to that file, name it with --file",
            other.display()
        ),
        None => new,
    }
}
