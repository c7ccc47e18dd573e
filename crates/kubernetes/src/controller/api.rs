//! Calls the Kubernetes API for the objects of one namespace, as the pod's service account.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE};
use hyper::{Method, Request, StatusCode};
use paxosd_config::{Env, variable};
use paxosd_http::tls::Pem;
use paxosd_http::{Address, Certificates, ClientLimits, HttpClient, Tls, TlsMode};
use serde_json::{Value, json};

use crate::json::{name_of, set, text_at, value_at, version_of};

/// How long one call may take. Several calls must fit into the duration of the Lease.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The limits of the clients for Kubernetes and for the nodes.
pub(super) const CLIENT_LIMITS: ClientLimits = ClientLimits {
    connect_timeout: Duration::from_secs(2),
    idle_timeout: Duration::from_secs(25),
    idle_per_node_max: 2,
    answer_bytes_max: 16 << 20,
};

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

/// Why the controller cannot use the Kubernetes API at all.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The variables that Kubernetes gives to every pod are missing.
    #[error("this is not a pod of Kubernetes, because KUBERNETES_SERVICE_HOST is not set")]
    NotInPod,
    /// A file of the service account cannot be used.
    #[error("cannot use {}: {why}", path.display())]
    Account {
        /// The file.
        path: PathBuf,
        /// What is wrong with the file.
        why: String,
    },
}

/// Why a call of the Kubernetes API has failed.
#[derive(Debug, thiserror::Error)]
#[error("cannot {act}: {why}")]
pub(super) struct ApiError {
    /// What was tried, such as `create the Service acceptor4`.
    act: String,
    why: String,
    /// The status of the response, if there was one.
    status: Option<StatusCode>,
}

impl ApiError {
    pub(super) fn new(act: &str, why: &impl ToString) -> Self {
        Self { act: act.to_owned(), why: why.to_string(), status: None }
    }

    /// Returns the error for an object that has changed since it was read.
    pub(super) fn changed(name: &str) -> Self {
        Self { status: Some(StatusCode::CONFLICT), ..Self::new("act", &format!("{name} changed")) }
    }

    /// Returns whether the object has changed since it was read, or exists already.
    pub(super) fn is_conflict(&self) -> bool {
        self.status == Some(StatusCode::CONFLICT)
    }

    fn is_not_found(&self) -> bool {
        self.status == Some(StatusCode::NOT_FOUND)
    }
}

/// A client of the Kubernetes API.
#[derive(Debug)]
pub(super) struct Api {
    pub(super) client: HttpClient,
    pub(super) server: Address,
    namespace: String,
    /// The kubelet replaces the token in this file about once an hour.
    token_file: PathBuf,
}

impl Api {
    /// Finds the API server and the credentials that Kubernetes gives to a pod.
    pub(super) fn in_cluster(account_dir: PathBuf, env: &Env) -> Result<Self, ConnectError> {
        let host = variable(env, "KUBERNETES_SERVICE_HOST").ok_or(ConnectError::NotInPod)?;
        let port = variable(env, "KUBERNETES_SERVICE_PORT").and_then(|port| port.parse().ok());
        let unusable =
            |name: &str, why| ConnectError::Account { path: account_dir.join(name), why };
        let namespace = fs::read_to_string(account_dir.join("namespace"))
            .map_err(|error| unusable("namespace", error.to_string()))?;
        let tls = trusting(&account_dir.join("ca.crt")).map_err(|why| unusable("ca.crt", why))?;
        Ok(Self {
            client: HttpClient::with_tls(&CLIENT_LIMITS, tls),
            server: Address::new(host, port.unwrap_or(443)),
            namespace: namespace.trim().to_owned(),
            token_file: account_dir.join("token"),
        })
    }

    pub(super) fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Returns the object `name`, or `None` if it does not exist.
    pub(super) async fn get(&self, kind: Kind, name: &str) -> Result<Option<Value>, ApiError> {
        let act = format!("read the {} {name}", kind.name);
        match self.call(&act, Method::GET, &self.path(kind, name), None).await {
            Err(error) if error.is_not_found() => Ok(None),
            result => result.map(Some),
        }
    }

    /// Returns the objects of `kind` that the label `selector` selects. An empty one selects all.
    pub(super) async fn list(&self, kind: Kind, selector: &str) -> Result<Vec<Value>, ApiError> {
        let act = format!("list the {}", kind.plural);
        let path = format!("{}?labelSelector={selector}", self.path(kind, ""));
        let mut list = self.call(&act, Method::GET, &path, None).await?;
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
        let (verb, method, path) = if version_of(object).is_empty() {
            ("create", Method::POST, self.path(kind, ""))
        } else {
            ("update", Method::PUT, self.path(kind, name))
        };
        self.call(&format!("{verb} the {} {name}", kind.name), method, &path, Some(object)).await
    }

    /// Merges `patch` into the object `name`.
    pub(super) async fn patch(
        &self,
        kind: Kind,
        name: &str,
        patch: &Value,
    ) -> Result<(), ApiError> {
        let act = format!("update the {} {name}", kind.name);
        self.call(&act, Method::PATCH, &self.path(kind, name), Some(patch)).await.map(drop)
    }

    /// Deletes `object`, unless it has changed since it was read.
    pub(super) async fn delete(&self, kind: Kind, object: &Value) -> Result<(), ApiError> {
        let name = name_of(object);
        let act = format!("delete the {} {name}", kind.name);
        let options = json!({
            "propagationPolicy": "Background",
            "preconditions": {
                "uid": value_at(object, "/metadata/uid"),
                "resourceVersion": version_of(object),
            },
        });
        match self.call(&act, Method::DELETE, &self.path(kind, name), Some(&options)).await {
            Err(error) if error.is_not_found() => Ok(()),
            result => result.map(drop),
        }
    }

    /// Returns the path of the object `name`, or of the collection if `name` is empty.
    pub(super) fn path(&self, kind: Kind, name: &str) -> String {
        let Kind { api_version, plural, .. } = kind;
        let root = if api_version.contains('/') { "apis" } else { "api" };
        let path = format!("/{root}/{api_version}/namespaces/{}/{plural}/{name}", self.namespace);
        path.trim_end_matches('/').to_owned()
    }

    /// Starts a request with the service account's present token.
    pub(super) fn request(&self, act: &str) -> Result<hyper::http::request::Builder, ApiError> {
        let token = fs::read_to_string(&self.token_file)
            .map_err(|error| ApiError::new(act, &format!("the token cannot be read: {error}")))?;
        Ok(Request::builder().header(AUTHORIZATION, format!("Bearer {}", token.trim())))
    }

    async fn call(
        &self,
        act: &str,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, ApiError> {
        let is_patch = method == Method::PATCH;
        let media_type = if is_patch { "application/merge-patch+json" } else { "application/json" };
        let body = Full::new(Bytes::from(body.map(Value::to_string).unwrap_or_default()));
        let request = self.request(act)?.method(method).header(CONTENT_TYPE, media_type).body(body);
        let request = request.map_err(|error| ApiError::new(act, &error))?;
        let reply = self.client.call(&self.server, path, request, CALL_TIMEOUT).await;
        let reply = reply.map_err(|error| ApiError::new(act, &error))?;
        let document = serde_json::from_slice::<Value>(&reply.body);
        if reply.status.is_success() {
            return document.map_err(|error| ApiError::new(act, &error));
        }
        let why = match &document {
            Ok(status) => text_at(status, "/message").to_owned(),
            Err(_) => format!("Kubernetes responds with {}", reply.status),
        };
        Err(ApiError { status: Some(reply.status), ..ApiError::new(act, &why) })
    }
}

/// Returns TLS settings that trust the CAs in `ca_file`.
pub(super) fn trusting(ca_file: &Path) -> Result<Tls, String> {
    let authorities = fs::read_to_string(ca_file).map_err(|error| error.to_string())?;
    let pem = Pem { mode: TlsMode::Required, authorities, client_authorities: None, own: None };
    let tls = Tls::default();
    tls.set(Some(Arc::new(Certificates::read(pem).map_err(|error| error.to_string())?)));
    Ok(tls)
}
