//! Calls the Kubernetes API as the pod's service account.

use std::time::Duration;

use hyper::header::{HeaderValue, USER_AGENT};
use k8s_openapi::api::core::v1::Pod;
use kube::Config;
use kube::api::{
    AttachParams, DeleteParams, GetParams, ListParams, Patch, PatchParams, PostParams,
    Preconditions,
};
use kube::core::{Request, request};
use paxosd_http::client::with_causes;
use serde_json::Value;
use tokio::io::AsyncReadExt as _;
use tokio::time::timeout;

use crate::api::{ApiError, Call, Kubernetes, api_version_of, collection_path};
use crate::json::{array_at_mut, kind_of, name_of, set, text_at, version_of};

/// How long a read may take.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a write may take. An admission webhook that is down delays it by up to 30 seconds.
const WRITE_TIMEOUT: Duration = Duration::from_secs(40);

/// How long a command in a pod may take, including its start on a busy machine.
const EXEC_TIMEOUT: Duration = Duration::from_secs(15);

/// The maximum length of the output of such a command, in bytes.
const OUTPUT_BYTES_MAX: u64 = 4 << 20;

const OWN_USER_AGENT: &str = concat!("paxosd-controller/", env!("CARGO_PKG_VERSION"));

/// The controller does not run in a pod with a service account.
#[derive(Debug, thiserror::Error)]
#[error("cannot find the Kubernetes API: {0}")]
pub struct ConnectError(String);

/// A client of the Kubernetes API.
pub(super) struct Client(pub(super) kube::Client);

impl Client {
    /// Finds the API server and the credentials that Kubernetes gives to a pod.
    pub(super) fn in_cluster() -> Result<Self, ConnectError> {
        let mut config = Config::incluster().map_err(|error| ConnectError(error.to_string()))?;
        // A late write would rest on an old observation. The next round observes again instead.
        config.default_retry = false;
        // Kubernetes also records this name as the manager of each field that the controller sets.
        config.headers.push((USER_AGENT, HeaderValue::from_static(OWN_USER_AGENT)));
        kube::Client::try_from(config).map(Self).map_err(|error| ConnectError(error.to_string()))
    }

    pub(super) fn namespace(&self) -> &str {
        self.0.default_namespace()
    }

    /// Runs `command` in `container` of `pod`. Returns its standard output, or why it has failed.
    pub(super) async fn exec(
        &self,
        pod: &str,
        container: &str,
        command: [&str; 4],
    ) -> Result<String, String> {
        let pods = kube::Api::<Pod>::default_namespaced(self.0.clone());
        let options = AttachParams::default().container(container).stderr(false);
        let run = async {
            let mut process =
                pods.exec(pod, command, &options).await.map_err(|it| with_causes(&it))?;
            let (stdout, status) =
                process.stdout().zip(process.take_status()).ok_or("no output")?;
            let mut output = String::new();
            let read = stdout.take(OUTPUT_BYTES_MAX).read_to_string(&mut output).await;
            read.map_err(|error| error.to_string())?;
            let status = status.await.unwrap_or_default();
            let is_success = status.status.as_deref() == Some("Success");
            is_success.then_some(output).ok_or(status.message.unwrap_or("it was cut off".into()))
        };
        timeout(EXEC_TIMEOUT, run).await.map_err(|_| "it takes too long")?
    }

    /// Builds the request for the objects of `kind` in `call`.
    fn request(
        &self,
        call: Call<'_>,
        kind: &str,
    ) -> Result<hyper::Request<Vec<u8>>, request::Error> {
        let collection = Request::new(collection_path(kind, self.namespace()));
        match call {
            Call::Get(_, name) => collection.get(name, &GetParams::default()),
            Call::List(_, selector) => collection.list(&ListParams::default().labels(selector)),
            Call::Write(object) if version_of(object).is_empty() => {
                collection.create(&PostParams::default(), object.to_string().into())
            }
            Call::Write(object) => collection.replace(
                name_of(object),
                &PostParams::default(),
                object.to_string().into(),
            ),
            Call::Patch(_, name, patch) => {
                collection.patch(name, &PatchParams::default(), &Patch::Merge(patch))
            }
            // The decision to delete rests on this version of the object.
            Call::Delete(object) => {
                let options = DeleteParams::background().preconditions(Preconditions {
                    uid: Some(text_at(object, "/metadata/uid").to_owned()),
                    resource_version: Some(version_of(object).to_owned()),
                });
                collection.delete(name_of(object), &options)
            }
        }
    }

    /// Makes `call` for the objects of `kind`. Returns null for an object that need not exist.
    async fn send(&self, call: Call<'_>, kind: &str) -> Result<Value, ApiError> {
        let request =
            self.request(call, kind).map_err(|error| call.error("", &error.to_string()))?;
        let wait_max = if request.method().is_safe() { READ_TIMEOUT } else { WRITE_TIMEOUT };
        let may_be_missing = matches!(call, Call::Get(..) | Call::Delete(_));
        match timeout(wait_max, self.0.request(request)).await {
            Ok(Ok(object)) => Ok(object),
            Ok(Err(kube::Error::Api(status))) if may_be_missing && status.code == 404 => {
                Ok(Value::Null)
            }
            Ok(Err(kube::Error::Api(status))) => Err(call.error(&status.reason, &status.message)),
            Ok(Err(error)) => Err(call.error("", &with_causes(&error))),
            Err(_) => Err(ApiError::silence(&call.act())),
        }
    }
}

impl Kubernetes for Client {
    async fn call(&self, call: Call<'_>) -> Result<Vec<Value>, ApiError> {
        let kind = match call {
            Call::Get(kind, _) | Call::Patch(kind, ..) => kind,
            Call::Write(object) | Call::Delete(object) => kind_of(object),
            Call::List(kinds, _) => {
                let mut objects = Vec::new();
                for kind in kinds {
                    for item in array_at_mut(&mut self.send(call, kind).await?, "/items") {
                        set(item, &["kind"], *kind);
                        set(item, &["apiVersion"], api_version_of(kind));
                        objects.push(item.take());
                    }
                }
                return Ok(objects);
            }
        };
        Ok([self.send(call, kind).await?].into_iter().filter(Value::is_object).collect())
    }
}
