//! Calls the Kubernetes API for the objects of one namespace, as the pod's service account.

use std::time::Duration;

use hyper::header::{HeaderValue, USER_AGENT};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{
    AttachParams, DeleteParams, GetParams, ListParams, Patch, PatchParams, PostParams,
    Preconditions,
};
use kube::core::{Request, request};
use kube::{Client, Config};
use paxosd_http::client::with_causes;
use serde_json::Value;
use tokio::io::AsyncReadExt as _;
use tokio::time::timeout;

use crate::json::{name_of, set, text_at, version_of};

/// How long a read may take.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a write may take. An admission webhook that is down delays it by up to 30 seconds.
const WRITE_TIMEOUT: Duration = Duration::from_secs(40);

/// How long a command in a pod may take, including its start on a busy machine.
const EXEC_TIMEOUT: Duration = Duration::from_secs(15);

/// The maximum length of the output of such a command, in bytes.
const OUTPUT_BYTES_MAX: u64 = 4 << 20;

const OWN_USER_AGENT: &str = concat!("paxosd-controller/", env!("CARGO_PKG_VERSION"));

const NOT_FOUND: u16 = 404;
const CONFLICT: u16 = 409;

/// A kind of Kubernetes object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Kind {
    name: &'static str,
    api_version: &'static str,
    /// The name of the collection in URLs.
    plural: &'static str,
}

impl Kind {
    pub(super) const BUDGET: Self =
        Self::new("PodDisruptionBudget", "policy/v1", "poddisruptionbudgets");
    pub(super) const CLAIM: Self =
        Self::new("PersistentVolumeClaim", "v1", "persistentvolumeclaims");
    pub(super) const CONFIG_MAP: Self = Self::new("ConfigMap", "v1", "configmaps");
    pub(super) const DEPLOYMENT: Self = Self::new("Deployment", "apps/v1", "deployments");
    pub(super) const EVENT: Self = Self::new("Event", "v1", "events");
    pub(super) const INGRESS: Self = Self::new("Ingress", "networking.k8s.io/v1", "ingresses");
    pub(super) const LEASE: Self = Self::new("Lease", "coordination.k8s.io/v1", "leases");
    pub(super) const POD: Self = Self::new("Pod", "v1", "pods");
    pub(super) const SECRET: Self = Self::new("Secret", "v1", "secrets");
    pub(super) const SERVICE: Self = Self::new("Service", "v1", "services");

    const fn new(name: &'static str, api_version: &'static str, plural: &'static str) -> Self {
        Self { name, api_version, plural }
    }
}

/// The controller does not run in a pod with a service account.
#[derive(Debug, thiserror::Error)]
#[error("cannot find the Kubernetes API: {0}")]
pub struct ConnectError(String);

/// Why a call of the Kubernetes API has failed.
#[derive(Debug, thiserror::Error)]
#[error("cannot {act}: {why}")]
pub(super) struct ApiError {
    /// What was tried, such as `create the Service acceptor4`.
    act: String,
    why: String,
    /// The HTTP status of the response, if there was one.
    status: Option<u16>,
    /// Whether another object has the name of the one to create.
    is_name_taken: bool,
}

impl ApiError {
    /// Returns the error for an object that has changed since it was read.
    pub(super) fn changed(name: &str) -> Self {
        Self { status: Some(CONFLICT), ..Self::new("act", &format!("{name} has changed")) }
    }

    /// Returns whether the object has changed since it was read, so that a retry may succeed.
    pub(super) fn is_conflict(&self) -> bool {
        self.status == Some(CONFLICT) && !self.is_name_taken
    }

    /// Returns the error for a Lease that could not be renewed in time.
    pub(super) fn lease_expired() -> Self {
        Self::new("renew the Lease", &"Kubernetes does not respond")
    }

    fn new(act: &str, why: &impl ToString) -> Self {
        Self { act: act.to_owned(), why: why.to_string(), status: None, is_name_taken: false }
    }
}

/// A client of the Kubernetes API. Objects stay JSON, so that a copy keeps the fields of newer
/// versions of Kubernetes.
pub(super) struct Api {
    pub(super) client: Client,
}

impl Api {
    /// Finds the API server and the credentials that Kubernetes gives to a pod.
    pub(super) fn in_cluster() -> Result<Self, ConnectError> {
        let mut config = Config::incluster().map_err(|error| ConnectError(error.to_string()))?;
        // A late write would rest on an old observation. The next round observes again instead.
        config.default_retry = false;
        // Kubernetes also records this name as the manager of each field that the controller sets.
        config.headers.push((USER_AGENT, HeaderValue::from_static(OWN_USER_AGENT)));
        let client = Client::try_from(config).map_err(|error| ConnectError(error.to_string()))?;
        Ok(Self { client })
    }

    pub(super) fn namespace(&self) -> &str {
        self.client.default_namespace()
    }

    /// Returns the object `name`, or `None` if it does not exist.
    pub(super) async fn get(&self, kind: Kind, name: &str) -> Result<Option<Value>, ApiError> {
        let request = self.collection(kind).get(name, &GetParams::default());
        unless_missing(self.call(&format!("read the {} {name}", kind.name), request).await)
    }

    /// Returns the objects of `kind` that the label `selector` selects. An empty one selects all.
    pub(super) async fn list(&self, kind: Kind, selector: &str) -> Result<Vec<Value>, ApiError> {
        let request = self.collection(kind).list(&ListParams::default().labels(selector));
        let mut list = self.call(&format!("list the {}", kind.plural), request).await?;
        let Some(Value::Array(mut items)) = list.get_mut("items").map(Value::take) else {
            return Ok(Vec::new());
        };
        for item in &mut items {
            set(item, &["kind"], kind.name);
            set(item, &["apiVersion"], kind.api_version);
        }
        Ok(items)
    }

    /// Creates `object` if it has no `resourceVersion`, and otherwise replaces that version.
    /// Returns the stored object.
    pub(super) async fn write(&self, kind: Kind, object: &Value) -> Result<Value, ApiError> {
        let name = name_of(object);
        let body = object.to_string().into_bytes();
        let (verb, request) = if version_of(object).is_empty() {
            ("create", self.collection(kind).create(&PostParams::default(), body))
        } else {
            ("update", self.collection(kind).replace(name, &PostParams::default(), body))
        };
        self.call(&format!("{verb} the {} {name}", kind.name), request).await
    }

    /// Merges `patch` into the object `name`.
    pub(super) async fn patch(
        &self,
        kind: Kind,
        name: &str,
        patch: &Value,
    ) -> Result<(), ApiError> {
        let request =
            self.collection(kind).patch(name, &PatchParams::default(), &Patch::Merge(patch));
        self.call(&format!("update the {} {name}", kind.name), request).await.map(drop)
    }

    /// Deletes `object`, unless it has changed since it was read.
    pub(super) async fn delete(&self, kind: Kind, object: &Value) -> Result<(), ApiError> {
        let name = name_of(object);
        let options = DeleteParams::background().preconditions(Preconditions {
            uid: Some(text_at(object, "/metadata/uid").to_owned()),
            resource_version: Some(version_of(object).to_owned()),
        });
        let request = self.collection(kind).delete(name, &options);
        unless_missing(self.call(&format!("delete the {} {name}", kind.name), request).await)
            .map(drop)
    }

    /// Runs `command` in `container` of `pod`. Returns its standard output if it succeeds.
    pub(super) async fn exec(
        &self,
        pod: &str,
        container: &str,
        command: &[&str],
    ) -> Result<String, ApiError> {
        let act = format!("run a command in the pod {pod}");
        let pods = kube::Api::<Pod>::default_namespaced(self.client.clone());
        let options = AttachParams::default().container(container).stderr(false);
        let run = async {
            let started = pods.exec(pod, command.iter().copied(), &options).await;
            let mut process = started.map_err(|error| ApiError::new(&act, &with_causes(&error)))?;
            let mut output = String::new();
            let (Some(stdout), Some(status)) = (process.stdout(), process.take_status()) else {
                return Err(ApiError::new(&act, &"it has no output"));
            };
            let read = stdout.take(OUTPUT_BYTES_MAX).read_to_string(&mut output).await;
            read.map_err(|error| ApiError::new(&act, &error))?;
            let status = status.await.unwrap_or_default();
            if status.status.as_deref() == Some("Success") {
                Ok(output)
            } else {
                Err(ApiError::new(&act, &status.message.as_deref().unwrap_or("it was cut off")))
            }
        };
        timeout(EXEC_TIMEOUT, run).await.map_err(|_| ApiError::new(&act, &"it takes too long"))?
    }

    /// Returns the builder of the requests for the objects of `kind`.
    fn collection(&self, kind: Kind) -> Request {
        let Kind { api_version, plural, .. } = kind;
        let root = if api_version.contains('/') { "apis" } else { "api" };
        Request::new(format!("/{root}/{api_version}/namespaces/{}/{plural}", self.namespace()))
    }

    async fn call(
        &self,
        act: &str,
        request: Result<hyper::Request<Vec<u8>>, request::Error>,
    ) -> Result<Value, ApiError> {
        let request = request.map_err(|error| ApiError::new(act, &error))?;
        let wait_max = if request.method().is_safe() { READ_TIMEOUT } else { WRITE_TIMEOUT };
        match timeout(wait_max, self.client.request(request)).await {
            Ok(Ok(object)) => Ok(object),
            Ok(Err(kube::Error::Api(status))) => {
                let is_name_taken = status.reason == "AlreadyExists";
                let error = ApiError::new(act, &status.message);
                Err(ApiError { status: Some(status.code), is_name_taken, ..error })
            }
            Ok(Err(error)) => Err(ApiError::new(act, &with_causes(&error))),
            Err(_) => Err(ApiError::new(act, &"Kubernetes does not respond")),
        }
    }
}

/// Turns the error for an object that does not exist into `None`.
fn unless_missing(result: Result<Value, ApiError>) -> Result<Option<Value>, ApiError> {
    match result {
        Err(error) if error.status == Some(NOT_FOUND) => Ok(None),
        result => result.map(Some),
    }
}
