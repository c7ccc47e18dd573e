//! The interface to Kubernetes. The controller implements it with the `kube` client, and the deploy
//! script with the user's kubectl.

use serde_json::Value;

use crate::json::{kind_of, name_of, version_of};

/// A call for the objects of one namespace. A kind is written as in a manifest, such as `Service`.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Call<'c> {
    /// Returns the object of this kind and name, if it exists.
    Get(&'c str, &'c str),
    /// Returns the objects of these kinds that a label selector selects. An empty one selects all.
    List(&'c [&'c str], &'c str),
    /// Creates the object if it has no `resourceVersion`, and otherwise replaces that version.
    /// Returns the stored object.
    Write(&'c Value),
    /// Merges a patch into the object of this kind and name.
    Patch(&'c str, &'c str, &'c Value),
    /// Deletes the object, if it exists.
    Delete(&'c Value),
}

/// A way to reach Kubernetes. Objects stay JSON, so that a copy keeps the fields of newer versions.
pub(crate) trait Kubernetes {
    async fn call(&self, call: Call<'_>) -> Result<Vec<Value>, ApiError>;
}

/// Why a call has failed.
#[derive(Debug, thiserror::Error)]
#[error("cannot {act}: {why}")]
pub(crate) struct ApiError {
    /// What was tried, such as `create the Service acceptor4`.
    pub(crate) act: String,
    pub(crate) why: String,
    /// Kubernetes's word for the cause, such as `Forbidden`. Empty if there was no response.
    pub(crate) reason: String,
}

impl Call<'_> {
    /// Says what this call tries to do.
    pub(crate) fn act(self) -> String {
        let named = |verb, object| format!("{verb} the {} {}", kind_of(object), name_of(object));
        match self {
            Self::Get(kind, name) => format!("read the {kind} {name}"),
            Self::List(kinds, _) => format!("list the {}", collections_of(kinds)),
            Self::Write(object) if version_of(object).is_empty() => named("create", object),
            Self::Write(object) => named("update", object),
            Self::Patch(kind, name, _) => format!("update the {kind} {name}"),
            Self::Delete(object) => named("delete", object),
        }
    }

    pub(crate) fn error(self, reason: &str, why: &str) -> ApiError {
        ApiError { act: self.act(), why: why.to_owned(), reason: reason.to_owned() }
    }
}

impl ApiError {
    /// Returns the error for an `act` to which no response has arrived in time.
    pub(crate) fn silence(act: &str) -> Self {
        Self { act: act.into(), why: "Kubernetes does not respond".into(), reason: String::new() }
    }

    /// Returns whether the object has changed since it was read, so that a retry may succeed.
    pub(crate) fn is_conflict(&self) -> bool {
        self.reason == "Conflict"
    }
}

/// Returns the names that URLs and kubectl have for these `kinds`, with commas between them.
pub(crate) fn collections_of(kinds: &[&str]) -> String {
    let plural = |kind: &&str| kind.to_lowercase() + if kind.ends_with('s') { "es" } else { "s" };
    crate::join(kinds.iter().map(plural), ",")
}

/// Returns the path of the URL for the objects of `kind` in `namespace`.
pub(crate) fn collection_path(kind: &str, namespace: &str) -> String {
    let version = api_version_of(kind);
    let root = if version.contains('/') { "apis" } else { "api" };
    format!("/{root}/{version}/namespaces/{namespace}/{}", collections_of(&[kind]))
}

pub(crate) fn api_version_of(kind: &str) -> &'static str {
    match kind {
        "Deployment" => "apps/v1",
        "Ingress" => "networking.k8s.io/v1",
        "Lease" => "coordination.k8s.io/v1",
        "PodDisruptionBudget" => "policy/v1",
        _ => "v1",
    }
}
