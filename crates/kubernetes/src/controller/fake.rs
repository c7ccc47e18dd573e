//! A Kubernetes in memory, behind the real client, for the tests of the controller.
//!
//! It checks versions, and panics at a call that the controller's Role does not allow, or at a
//! change without the Lease. A Deployment gets a ready pod at once, whose node has the last valid
//! file.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use hyper::{Method, Request, Response};
use kube::client::Body;
use parking_lot::{Mutex, MutexGuard};
use paxosd_config::{Config, NodeConfig};
use paxosd_core::types::Role;
use serde_json::{Value, json};
use testkit::documents::read;

use super::OWN_POD;
use super::client::Client;
use crate::accepted::{digest_of, parse_file};
use crate::fixture::{base_with_file, shipped_file};
use crate::json::{array_at, kind_of, name_of, set, text_at, value_at, version_of};
use crate::lease::LEASE;
use crate::objects::Objects;
use crate::observer::{AskNodes, MEMBERS_PATH, Question};
use crate::{CONFIG_MAP, CONTROLLER, FILE_KEY};

/// The HTTP status, the reason and the message of an error.
type Status = (u16, &'static str, String);

/// The API server, and the nodes in its pods.
#[derive(Clone)]
pub(super) struct Fake(Arc<Mutex<Namespace>>);

#[derive(Default)]
pub(super) struct Namespace {
    /// The objects, by the name of their collection and their own.
    objects: BTreeMap<(String, String), Value>,
    last_version: u64,
    /// The rules of the controller's Role.
    rules: Vec<Value>,
    /// The last valid file.
    file: Option<Config>,
    /// The file with which each running node has started.
    running: BTreeMap<String, Config>,
    members: Vec<NodeConfig>,
    /// The changes that need the Lease, such as `create services learner3`.
    pub(super) changes: Vec<String>,
    /// How long each of these changes takes.
    pub(super) webhook_delay: Duration,
    /// The calls that fail, such as `list pods`.
    pub(super) failing: Vec<&'static str>,
    /// Whether a quota allows no more pods.
    pub(super) is_full: bool,
}

impl Fake {
    /// Starts the shipped cluster.
    pub(super) fn new() -> Self {
        let controller = Objects::parse(&read("k8s/controller/controller.yaml")).unwrap();
        let rules = array_at(controller.get("Role", CONTROLLER).unwrap(), "/rules").to_vec();
        let mut namespace = Namespace { rules, ..Namespace::default() };
        for object in base_with_file(&shipped_file()).into_values() {
            namespace.store(object);
        }
        namespace.edit(&shipped_file());
        Self(Arc::new(Mutex::new(namespace)))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Namespace> {
        self.0.lock()
    }

    pub(super) fn api(&self) -> Client {
        Client(kube::Client::new(self.clone(), "paxos"))
    }

    async fn respond(self, request: Request<Body>) -> Result<Value, Status> {
        let (head, body) = request.into_parts();
        let body = serde_json::from_slice(&body.collect_bytes().await.unwrap()).unwrap_or_default();
        let (_, path) = head.uri.path().split_once("/namespaces/paxos/").unwrap();
        let (collection, name) = path.split_once('/').unwrap_or((path, name_of(&body)));
        let verb = match head.method {
            Method::GET if name.is_empty() => "list",
            Method::GET => "get",
            Method::POST => "create",
            Method::PUT => "update",
            Method::PATCH => "patch",
            _ => "delete",
        };
        let call = format!("{verb} {collection} {name}");
        assert!(self.lock().allows(verb, collection, name), "the Role forbids: {call}");
        if self.lock().failing.iter().any(|failing| call.starts_with(failing)) {
            return Err((500, "InternalError", "etcd is down".to_owned()));
        }
        let is_report = name == CONTROLLER || ["events", "leases", "pods"].contains(&collection);
        if !head.method.is_safe() && !is_report {
            let delay = self.lock().webhook_delay;
            tokio::time::sleep(delay).await;
            let mut namespace = self.lock();
            let holder = text_at(namespace.get("leases", LEASE), "/spec/holderIdentity");
            assert_eq!(holder, OWN_POD, "without the Lease: {call}");
            namespace.changes.push(call);
        }
        let mut namespace = self.lock();
        if verb == "list" {
            let needs_role = head.uri.query().is_some_and(|it| it.contains("labelSelector=role"));
            let has_role = |it: &&Value| !text_at(it, "/metadata/labels/role").is_empty();
            let items = namespace.list(collection).filter(|it| !needs_role || has_role(it));
            return Ok(json!({"items": items.collect::<Vec<_>>()}));
        }
        namespace.perform(verb, collection, name, &body)
    }
}

impl tower_service::Service<Request<Body>> for Fake {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let fake = self.clone();
        Box::pin(async move {
            let (code, body) = match fake.respond(request).await {
                Ok(object) => (200, object),
                Err((code, reason, message)) => {
                    (code, json!({"code": code, "reason": reason, "message": message}))
                }
            };
            Ok(Response::builder().status(code).body(body.to_string().into_bytes().into()).unwrap())
        })
    }
}

impl AskNodes for Fake {
    async fn ask(&self, questions: &[Question<'_>]) -> Vec<Option<String>> {
        questions.iter().map(|question| self.lock().answer(question)).collect()
    }
}

impl Namespace {
    /// Returns the object, or null.
    pub(super) fn get(&self, collection: &str, name: &str) -> &Value {
        self.objects.get(&(collection.to_owned(), name.to_owned())).unwrap_or(&Value::Null)
    }

    pub(super) fn list(&self, collection: &str) -> impl Iterator<Item = &Value> {
        self.objects.iter().filter(move |((own, _), _)| own == collection).map(|(_, it)| it)
    }

    /// Writes a new version of `object`, as a person with kubectl would.
    pub(super) fn store(&mut self, mut object: Value) -> Value {
        self.last_version += 1;
        set(&mut object, &["metadata", "resourceVersion"], self.last_version.to_string());
        if name_of(&object).is_empty() {
            set(&mut object, &["metadata", "name"], self.last_version.to_string());
        }
        let kind = kind_of(&object).to_lowercase();
        let collection = if kind.ends_with('s') { kind + "es" } else { kind + "s" };
        self.objects.insert((collection, name_of(&object).to_owned()), object.clone());
        object
    }

    /// Sets one field of an object.
    pub(super) fn change(&mut self, collection: &str, name: &str, path: &[&str], new: Value) {
        let mut object = self.get(collection, name).clone();
        set(&mut object, path, new);
        self.store(object);
        self.run_pods();
    }

    pub(super) fn remove(&mut self, collection: &str, name: &str) {
        self.objects.remove(&(collection.to_owned(), name.to_owned()));
        self.run_pods();
    }

    /// Puts `file` into the `ConfigMap`.
    pub(super) fn edit(&mut self, file: &str) {
        let mut objects = Objects::default();
        objects.extend(self.list("deployments").cloned());
        self.file = parse_file(file, &objects.shared_settings()).ok().or(self.file.take());
        self.change("configmaps", CONFIG_MAP, &["data", FILE_KEY], file.into());
    }

    fn allows(&self, verb: &str, collection: &str, name: &str) -> bool {
        self.rules.iter().any(|rule| {
            let has = |list, word: &str| array_at(rule, list).iter().any(|it| it == word);
            has("/verbs", verb)
                && has("/resources", collection)
                && (array_at(rule, "/resourceNames").is_empty() || has("/resourceNames", name))
        })
    }

    fn perform(
        &mut self,
        verb: &str,
        collection: &str,
        name: &str,
        body: &Value,
    ) -> Result<Value, Status> {
        let mut object = self.get(collection, name).clone();
        let error = |code, reason| Err((code, reason, format!("{collection} {name}: {reason}")));
        let read_version = match verb {
            "delete" => text_at(body, "/preconditions/resourceVersion"),
            _ => version_of(body),
        };
        match verb {
            "create" if !object.is_null() => return error(409, "AlreadyExists"),
            "create" => object = self.store(body.clone()),
            _ if object.is_null() => return error(404, "NotFound"),
            "get" => return Ok(object),
            "patch" => {
                for (key, value) in value_at(body, "/metadata/annotations").as_object().unwrap() {
                    set(&mut object, &["metadata", "annotations", key], value.clone());
                }
                return Ok(self.store(object));
            }
            _ if read_version != version_of(&object) => return error(409, "Conflict"),
            "update" => object = self.store(body.clone()),
            _ => self.remove(collection, name),
        }
        self.run_pods();
        Ok(object)
    }

    /// Does the work of Kubernetes' own controllers, and of the leader.
    pub(super) fn run_pods(&mut self) {
        let Some(file) = self.file.clone() else { return };
        for node in self.running.keys().cloned().collect::<Vec<_>>() {
            if pod_name(self.get("deployments", &node)).is_none_or(|it| !self.has_pod(&it)) {
                self.end_pod(&node);
            }
        }
        for mut deployment in self.list("deployments").cloned().collect::<Vec<_>>() {
            let name = name_of(&deployment).to_owned();
            let missing = pod_name(&deployment).filter(|pod| !self.has_pod(pod));
            if let Some(pod_name) = missing.filter(|_| !self.is_full) {
                let mut pod = value_at(&deployment, "/spec/template").clone();
                set(&mut pod, &["kind"], "Pod");
                set(&mut pod, &["metadata", "name"], pod_name);
                self.store(pod);
                self.running.insert(name.clone(), file.clone());
            }
            let status = if self.running.contains_key(&name) {
                json!({"readyReplicas": 1})
            } else {
                json!({"conditions": [{"type": "ReplicaFailure", "message": "exceeded quota"}]})
            };
            set(&mut deployment, &["status"], status);
            self.objects.insert(("deployments".to_owned(), name), deployment);
        }
        let wanted = members_in(&file);
        if wanted.iter().all(|node| self.running.contains_key(&node.name)) {
            self.members = wanted;
        }
    }

    fn has_pod(&self, name: &str) -> bool {
        !self.get("pods", name).is_null()
    }

    /// Ends the pod of `node`, which completes the deletion of its claim.
    fn end_pod(&mut self, node: &str) {
        self.running.remove(node);
        self.objects.retain(|(collection, _), object| {
            let is_deleted = !value_at(object, "/metadata/deletionTimestamp").is_null();
            text_at(object, "/metadata/labels/app") != node || collection != "pods" && !is_deleted
        });
    }

    fn answer(&self, &Question { node, path, .. }: &Question<'_>) -> Option<String> {
        let (started_with, file) = (self.running.get(&node.name)?, self.file.as_ref()?);
        let members = |role| self.members.iter().filter(move |member| member.role == role);
        let has_pending_edit = node.role == Role::Proposer && self.members != members_in(file);
        if path == MEMBERS_PATH {
            let names = |role| members(role).map(|member| &member.name).collect::<Vec<_>>();
            let (acceptors, learners) = (names(Role::Acceptor), names(Role::Learner));
            let mut response = json!({"epoch": 1, "acceptors": acceptors, "learners": learners});
            set(&mut response, &["unused_acceptors"], json!([]));
            if has_pending_edit {
                let mut stopped: Vec<_> = members_in(file).into_iter().map(|it| it.name).collect();
                stopped.retain(|name| !self.running.contains_key(name));
                let edit = json!({"adds": [], "removes": [], "waits_for": stopped});
                set(&mut response, &["file"], edit);
            }
            return Some(response.to_string());
        }
        let waiting = started_with.follow(file, node, node).map_or(0, |it| it.waiting.len());
        let digest = format!("{:016x}", file.digest());
        let metrics = format!(
            "paxosd_config_info{{digest=\"{digest}\"}} 1\npaxosd_config_pending_restart {waiting}"
        );
        let linked = self.running.iter().filter_map(|(name, it)| Some(it.named(name)?.id.get()));
        let state = json!({
            "is_leader": node.name == "proposer1",
            "voters": members(Role::Acceptor).map(|member| member.id.get()).collect::<Vec<_>>(),
            "file": has_pending_edit.then(|| json!({})),
            "accepted_file": digest,
            "linked": linked.collect::<Vec<_>>(),
            "metrics": metrics,
        });
        Some(state.to_string())
    }
}

/// Returns the name of the pod that `deployment` should have. It changes with the template.
fn pod_name(deployment: &Value) -> Option<String> {
    let template = deployment.pointer("/spec/template")?.to_string();
    let is_wanted = *value_at(deployment, "/spec/replicas") != 0;
    is_wanted.then(|| format!("{}-{}", name_of(deployment), digest_of(&template)))
}

fn members_in(file: &Config) -> Vec<NodeConfig> {
    file.with_role(Role::Acceptor).chain(file.with_role(Role::Learner)).cloned().collect()
}
