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
    /// Reads documents and lists. An object replaces an earlier one of the same kind and name.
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
        self.of_kind("Deployment")
            .map(|it| Pod { name: name(it), template: at(it, "/spec/template") })
    }

    pub(super) fn pod(&self, name: &str) -> Option<Pod<'_>> {
        self.pods().find(|pod| pod.name == name)
    }

    /// The configuration as `pod` reads it, if there is a file.
    pub(super) fn read_as(&self, pod: Pod<'_>) -> Option<Result<Config, ConfigErrors>> {
        let map = self.of_kind("ConfigMap").find(|it| name(it) == "paxos-config")?;
        let file = at(map, "/data/cluster.yaml").as_str()?.to_owned();
        Some(Config::parse("cluster.yaml".to_owned(), file, &pod.env()))
    }

    /// The same, unless it has a mistake.
    pub(super) fn config_of(&self, pod: Pod<'_>) -> Option<Config> {
        self.read_as(pod)?.ok()
    }

    pub(super) fn has_secret(&self, secret: &str) -> bool {
        self.of_kind("Secret").any(|it| name(it) == secret)
    }

    /// The nodes of `role` that have a volume claim.
    pub(super) fn claimants(&self, role: &str) -> Vec<&str> {
        let claims = self.of_kind("PersistentVolumeClaim");
        let claims = claims.filter(|it| text(it, "/metadata/labels/role") == role);
        claims.filter_map(|it| name(it).strip_suffix("-data")).collect()
    }

    /// Whether an Ingress, or a Service of the type `way`, leads into the namespace.
    pub(super) fn publishes(&self, way: &str) -> bool {
        self.0.iter().any(|it| kind(it) == way || text(it, "/spec/type") == way)
    }

    fn of_kind(&self, wanted: &'static str) -> impl Iterator<Item = &Value> {
        self.0.iter().filter(move |it| kind(it) == wanted)
    }
}

impl<'o> Pod<'o> {
    /// Whether the address of `node` is the Service of this pod.
    pub(super) fn runs(self, node: &NodeConfig) -> bool {
        node.host.split('.').next() == Some(self.name)
    }

    /// Its variables. Of those whose values only Kubernetes knows, a file counts as set.
    pub(super) fn env(self) -> Env {
        let pair = |it| {
            let (name, value) = (text(it, "/name"), text(it, "/value"));
            let is_known = at(it, "/valueFrom").is_null() && !value.contains("$(");
            let value = if is_known { value } else { name.ends_with("_FILE").then_some(name)? };
            Some((name.to_owned(), value.to_owned()))
        };
        list(self.container(), "/env").iter().filter_map(pair).collect()
    }

    /// Whether it takes more variables from a Secret or a `ConfigMap`.
    pub(super) fn has_hidden_variables(self) -> bool {
        !list(self.container(), "/envFrom").is_empty()
    }

    /// The port to which the Services pass the calls for `name`.
    pub(super) fn port(self, name: &str) -> Option<u64> {
        let port = list(self.container(), "/ports").iter().find(|it| text(it, "/name") == name)?;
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

    /// The Secrets without which it cannot start.
    pub(super) fn secrets(self) -> impl Iterator<Item = &'o str> {
        let volumes = list(self.template, "/spec/volumes").iter();
        let needed = volumes.filter(|it| at(it, "/secret/optional") != true);
        needed.filter_map(|it| at(it, "/secret/secretName").as_str())
    }

    /// The fields that differ in `other`. Kubernetes replaces the pod if there is one.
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
        all.iter().find(|it| text(it, "/name") == "paxosd").or(all.first()).unwrap_or(&Value::Null)
    }
}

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
