//! Reads Kubernetes objects, as `kubectl` prints them in YAML or JSON.

use bytesize::ByteSize;
use paxosd_config::{Config, ConfigErrors, Env, NodeConfig};
use serde::Deserialize as _;
use serde_json::Value;

/// The objects of one namespace.
#[derive(Debug)]
pub(super) struct Objects(Vec<Value>);

/// The pod of a Deployment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pod<'o> {
    /// The name of the Deployment.
    pub name: &'o str,
    template: &'o Value,
}

impl Objects {
    /// Parses YAML documents, each an object or a list of objects. An object replaces an earlier
    /// one of the same kind and name.
    pub(super) fn parse(text: &str) -> Result<Self, serde_yaml::Error> {
        let mut all: Vec<Value> = Vec::new();
        for document in serde_yaml::Deserializer::from_str(text) {
            let document = Value::deserialize(document)?;
            let items = document.get("items").and_then(Value::as_array).cloned();
            for new in items.unwrap_or_else(|| vec![document]) {
                all.retain(|old| (kind(old), name(old)) != (kind(&new), name(&new)));
                all.push(new);
            }
        }
        Ok(Self(all))
    }

    pub(super) fn pods(&self) -> impl Iterator<Item = Pod<'_>> {
        self.of_kind("Deployment").map(|deployment| Pod {
            name: name(deployment),
            template: at(deployment, "/spec/template"),
        })
    }

    pub(super) fn pod(&self, name: &str) -> Option<Pod<'_>> {
        self.pods().find(|pod| pod.name == name)
    }

    /// Parses the configuration in the `ConfigMap` with the variables of `pod`. Returns `None` if
    /// there is no such file.
    pub(super) fn read_as(&self, pod: Pod<'_>) -> Option<Result<Config, ConfigErrors>> {
        let map = self.of_kind("ConfigMap").find(|object| name(object) == "paxos-config")?;
        let file = at(map, "/data/cluster.yaml").as_str()?.to_owned();
        Some(Config::parse("cluster.yaml".to_owned(), file, &pod.env()))
    }

    /// Returns the configuration as `pod` reads it, or `None` if it is missing or invalid.
    pub(super) fn config_of(&self, pod: Pod<'_>) -> Option<Config> {
        self.read_as(pod)?.ok()
    }

    pub(super) fn has_secret(&self, secret: &str) -> bool {
        self.of_kind("Secret").any(|object| name(object) == secret)
    }

    /// Returns the names of the nodes of `role` that have a `PersistentVolumeClaim`.
    pub(super) fn nodes_with_claims(&self, role: &str) -> Vec<&str> {
        let claims = self.of_kind("PersistentVolumeClaim");
        let claims = claims.filter(|object| text(object, "/metadata/labels/role") == role);
        claims.filter_map(|object| name(object).strip_suffix("-data")).collect()
    }

    /// Returns whether an object exposes the namespace by `way`, which is `Ingress` or a type of
    /// Service.
    pub(super) fn publishes(&self, way: &str) -> bool {
        self.0.iter().any(|object| kind(object) == way || text(object, "/spec/type") == way)
    }

    fn of_kind(&self, wanted: &'static str) -> impl Iterator<Item = &Value> {
        self.0.iter().filter(move |object| kind(object) == wanted)
    }
}

impl<'o> Pod<'o> {
    /// Returns whether this pod runs `node`, that is, whether the node's host name is that of the
    /// pod's Service.
    pub(super) fn runs(self, node: &NodeConfig) -> bool {
        node.host.split('.').next() == Some(self.name)
    }

    /// Returns the pod's environment variables. Those whose values only Kubernetes can resolve are
    /// omitted, except that a `*_FILE` variable gets a placeholder, so that it is still set.
    pub(super) fn env(self) -> Env {
        let pair = |entry| {
            let name = text(entry, "/name");
            let value = text(entry, "/value");
            let is_known = at(entry, "/valueFrom").is_null() && !value.contains("$(");
            let value = if is_known { value } else { name.ends_with("_FILE").then_some(name)? };
            Some((name.to_owned(), value.to_owned()))
        };
        list(self.container(), "/env").iter().filter_map(pair).collect()
    }

    /// Returns whether the pod takes more variables from a Secret or a `ConfigMap`, through
    /// `envFrom`.
    pub(super) fn has_env_from(self) -> bool {
        !list(self.container(), "/envFrom").is_empty()
    }

    /// Returns the number of the container port `name`, to which the Services forward.
    pub(super) fn port(self, name: &str) -> Option<u64> {
        let port =
            list(self.container(), "/ports").iter().find(|port| text(port, "/name") == name)?;
        at(port, "/containerPort").as_u64()
    }

    pub(super) fn memory_bytes_max(self) -> Option<u64> {
        let limit = at(self.container(), "/resources/limits/memory");
        let Some(limit) = limit.as_str() else { return limit.as_u64() };
        // Kubernetes writes 1.1Gi in thousandths of a byte.
        match limit.strip_suffix('m') {
            Some(thousandths) => Some(thousandths.parse::<u64>().ok()? / 1000),
            None => Some(limit.parse::<ByteSize>().ok()?.as_u64()),
        }
    }

    /// Returns the names of the Secrets that the pod needs in order to start.
    pub(super) fn secrets(self) -> impl Iterator<Item = &'o str> {
        let volumes = list(self.template, "/spec/volumes").iter();
        let needed = volumes.filter(|volume| at(volume, "/secret/optional") != true);
        needed.filter_map(|volume| at(volume, "/secret/secretName").as_str())
    }

    /// Returns the fields of the pod template that differ in `other`. If there are any, Kubernetes
    /// replaces the pod.
    pub(super) fn changes(self, other: Self) -> Vec<&'o str> {
        let mut fields = differences(self.container(), other.container());
        let is_explained = !fields.is_empty();
        for part in ["/spec", "/metadata"] {
            fields.extend(differences(at(self.template, part), at(other.template, part)));
        }
        fields.retain(|field| !is_explained || *field != "containers");
        fields
    }

    fn container(self) -> &'o Value {
        let all = list(self.template, "/spec/containers");
        all.iter()
            .find(|container| text(container, "/name") == "paxosd")
            .or(all.first())
            .unwrap_or(&Value::Null)
    }
}

/// Returns the keys whose values differ between two JSON objects.
fn differences<'o>(one: &'o Value, other: &'o Value) -> Vec<&'o str> {
    let keys = |object: &'o Value| object.as_object().into_iter().flat_map(|it| it.keys());
    let all = keys(one).chain(keys(other).filter(|key| one.get(key).is_none()));
    all.filter(|key| one.get(key) != other.get(key)).map(String::as_str).collect()
}

fn kind(object: &Value) -> &str {
    text(object, "/kind")
}

fn name(object: &Value) -> &str {
    text(object, "/metadata/name")
}

fn text<'o>(value: &'o Value, pointer: &str) -> &'o str {
    at(value, pointer).as_str().unwrap_or_default()
}

fn list<'o>(value: &'o Value, pointer: &str) -> &'o [Value] {
    at(value, pointer).as_array().map_or(&[], Vec::as_slice)
}

fn at<'o>(value: &'o Value, pointer: &str) -> &'o Value {
    value.pointer(pointer).unwrap_or(&Value::Null)
}
