//! `paxosd manifests`: writes the Kubernetes objects of the nodes in a configuration.
//!
//! `render` fills the files in `templates/`. This file checks the nodes, and writes the result.

mod render;

use std::fs;
use std::path::Path;

use paxosd_config::{Config, Env};
use paxosd_kubernetes::limits::incompatibilities;

use crate::args::ManifestsArgs;
use crate::connect::config::no_such_node_message;
use crate::output;
use crate::output::exit::{Exit, Failure};

/// The start of the first line of a generated file. The checksum of the other lines follows it.
const GENERATED_HEADER_PREFIX: &str =
    "# Written by `paxosd manifests`. Put your changes into an overlay. Checksum:";

/// Writes the files that are out of date, and prints their paths. If any of them was edited by
/// hand, writes none.
pub(crate) fn manifests(args: &ManifestsArgs, env: &Env) -> Result<(), Failure> {
    let config = Config::load(&args.config, env)?;
    if let Some(name) = args.except.iter().find(|name| config.named(name).is_none()) {
        return Err(Failure::new(Exit::Usage, no_such_node_message(&config, name)));
    }
    let problems: Vec<String> =
        incompatibilities(&config).into_iter().map(|error| error.message).collect();
    if !problems.is_empty() {
        let title = format!("{} cannot run on Kubernetes:", args.config.display());
        return Err(Failure::new(Exit::Error, problems.join("\n  ")).with_headline(&title));
    }
    let file: serde_yaml::Value = serde_yaml::from_str(config.text()).unwrap_or_default();
    if file.get("keys").is_some_and(|keys| keys.get("max_bytes").is_none()) {
        output::print_to_stderr(
            "warning: set keys.max_bytes; 576MiB fits the pods of the learners",
        );
    }
    let mut files =
        vec![(args.dir.join("base/01-configmap.yaml"), render::render_config_map(&config)?)];
    files.retain(|(path, text)| !fs::read_to_string(path).is_ok_and(|old| old == *text));
    for (name, body) in render::render_manifest_files(&config, &args.except) {
        let path = args.dir.join(name);
        let header = header_with_checksum(&body);
        if is_outdated(&path, &header)? {
            files.push((path, format!("{header}\n{body}")));
        }
    }
    for (path, text) in files {
        paxosd_storage::replace_file(&path, text.as_bytes()).map_err(anyhow::Error::new)?;
        output::print_line(&format!("wrote {}", path.display()))?;
    }
    Ok(())
}

fn header_with_checksum(body: &str) -> String {
    format!("{GENERATED_HEADER_PREFIX} {:08x}", crc32c::crc32c(body.as_bytes()))
}

/// Returns whether the file at `path` must be rewritten, because it does not begin with `header`.
/// Manual edits survive while the generated content is unchanged. When it changes, an edited file
/// is an error, so the edits are never lost.
fn is_outdated(path: &Path, header: &str) -> Result<bool, Failure> {
    if !path.exists() {
        return Ok(true);
    }
    let text = fs::read_to_string(path)
        .map_err(|error| Failure::io(format!("read {}", path.display()), &error))?
        .replace("\r\n", "\n");
    match text.trim_start_matches('\u{feff}').split_once('\n') {
        Some((first, _)) if first == header => Ok(false),
        Some((first, body)) if first == header_with_checksum(body) => Ok(true),
        Some(_) | None => {
            let message = format!("{} must change, but was edited by hand", path.display());
            Err(Failure::new(Exit::Refused, message)
                .hint("move your changes into a patch of your overlay, and delete the file"))
        }
    }
}
