//! Finds a local cluster that `paxosd dev` runs. Commands use that cluster when none is named.
//!
//! `folder` is the directory of the cluster, and `control` the socket of its supervisor.

pub(crate) mod control;
pub(crate) mod folder;

use std::path::{Path, PathBuf};

use self::control::Request;
use self::folder::Folder;
use crate::args::DATA_DEFAULT;

/// The configuration file of the cluster that runs in the default directory, if one does.
pub(crate) fn running_config() -> Option<PathBuf> {
    let folder = Folder::at(Path::new(DATA_DEFAULT)).ok()?;
    control::tell(&folder, &Request::Status).ok()??;
    Some(folder.config_file())
}
