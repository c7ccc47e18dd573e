//! The loads on the API server of Kubernetes, and their sizes.

use serde::Serialize;

/// The callers of the loads that measure a throughput.
pub(crate) const CALLERS: u64 = 32;

/// The objects that are there before the first load.
pub(crate) const OBJECTS: u64 = 2048;

/// The size of the text in an object.
pub(crate) const TEXT_BYTES: usize = 4096;

/// What is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Load {
    Restart,
    Event,
    List,
    Get,
    Update,
    Create,
}

/// Creates come last, so that all other loads find as many objects in both stores.
pub(crate) const LOADS: [Load; 6] =
    [Load::Restart, Load::Event, Load::List, Load::Get, Load::Update, Load::Create];
