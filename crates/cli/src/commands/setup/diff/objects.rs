//! Reads Kubernetes objects, as `kubectl` prints them in YAML or JSON.

use bytesize::ByteSize;
use paxosd_config::{Config, ConfigErrors, Env, NodeConfig};
use serde::Deserialize as _;
use serde_json::Value;

/// The objects of one namespace.
#[derive(Debug)]
pub(super) struct KubernetesObjects(Vec<Value>);

/// The pod of a Deployment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pod<'o> {
    /// The name of the Deployment.
    pub name: &'o str,
    /// The Deployment's pod template, as JSON.
    template: &'o Value,
}

impl KubernetesObjects {
    /// Parses YAML documents, each an object or a list of objects. An object replaces an earlier
    /// one of the same kind and name.
    pub(super) fn parse(text: &str) -> Result<Self, serde_yaml::Error> {
        let mut all: Vec<Value> = Vec::new();
        for document in serde_yaml::Deserializer::from_str(text) {
            let document = Value::deserialize(document)?;
            let items = document.get("items").and_then(Value::as_array).cloned();
            for new in items.unwrap_or_else(|| vec![document]) {
                all.retain(|old| {
                    (object_kind(old), object_name(old)) != (object_kind(&new), object_name(&new))
                });
                all.push(new);
            }
        }
        Ok(Self(all))
    }

    /// Returns the pod of each Deployment.
    pub(super) fn pods(&self) -> impl Iterator<Item = Pod<'_>> {
        self.of_kind("Deployment").map(|deployment| Pod {
            name: object_name(deployment),
            template: value_at_pointer(deployment, "/spec/template"),
        })
    }

    /// Returns the pod of the Deployment `name`.
    pub(super) fn pod(&self, name: &str) -> Option<Pod<'_>> {
        self.pods().find(|pod| pod.name == name)
    }

    /// Parses the configuration in the `ConfigMap` with the variables of `pod`. Returns `None` if
    /// there is no such file.
    pub(super) fn parse_config_with_pod_env(
        &self,
        pod: Pod<'_>,
    ) -> Option<Result<Config, ConfigErrors>> {
        let map = self.of_kind("ConfigMap").find(|object| object_name(object) == "paxos-config")?;
        let file = value_at_pointer(map, "/data/cluster.yaml").as_str()?.to_owned();
        Some(Config::parse("cluster.yaml".to_owned(), file, &pod.env()))
    }

    /// Returns the configuration as `pod` reads it, or `None` if it is missing or invalid.
    pub(super) fn config_of(&self, pod: Pod<'_>) -> Option<Config> {
        self.parse_config_with_pod_env(pod)?.ok()
    }

    pub(super) fn has_secret(&self, secret: &str) -> bool {
        self.of_kind("Secret").any(|object| object_name(object) == secret)
    }

    /// Returns the names of the nodes of `role` that have a `PersistentVolumeClaim`.
    pub(super) fn nodes_with_volume_claims(&self, role: &str) -> Vec<&str> {
        let claims = self.of_kind("PersistentVolumeClaim");
        let claims =
            claims.filter(|object| text_at_pointer(object, "/metadata/labels/role") == role);
        claims.filter_map(|object| object_name(object).strip_suffix("-data")).collect()
    }

    /// Returns whether an object exposes the namespace by `way`, which is `Ingress` or a type of
    /// Service.
    pub(super) fn is_exposed_by(&self, way: &str) -> bool {
        self.0.iter().any(|object| {
            object_kind(object) == way || text_at_pointer(object, "/spec/type") == way
        })
    }

    /// Returns the objects whose Kubernetes `kind` is `wanted`.
    fn of_kind(&self, wanted: &'static str) -> impl Iterator<Item = &Value> {
        self.0.iter().filter(move |object| object_kind(object) == wanted)
    }
}

impl<'o> Pod<'o> {
    /// Returns whether this pod runs `node`, that is, whether the node's host name is that of the
    /// pod's Service.
    pub(super) fn runs_node(self, node: &NodeConfig) -> bool {
        node.host.split('.').next() == Some(self.name)
    }

    /// Returns the pod's environment variables. Those whose values only Kubernetes can resolve are
    /// omitted, except that a `*_FILE` variable gets a placeholder, so that it is still set.
    pub(super) fn env(self) -> Env {
        let pair = |entry| {
            let name = text_at_pointer(entry, "/name");
            let value = text_at_pointer(entry, "/value");
            let is_known = value_at_pointer(entry, "/valueFrom").is_null() && !value.contains("$(");
            let value = if is_known { value } else { name.ends_with("_FILE").then_some(name)? };
            Some((name.to_owned(), value.to_owned()))
        };
        array_at_pointer(self.paxosd_container(), "/env").iter().filter_map(pair).collect()
    }

    /// Returns whether the pod takes more variables from a Secret or a `ConfigMap`, through
    /// `envFrom`.
    pub(super) fn has_env_from(self) -> bool {
        !array_at_pointer(self.paxosd_container(), "/envFrom").is_empty()
    }

    /// Returns the number of the container port `name`, to which the Services forward.
    pub(super) fn container_port(self, name: &str) -> Option<u64> {
        let port = array_at_pointer(self.paxosd_container(), "/ports")
            .iter()
            .find(|port| text_at_pointer(port, "/name") == name)?;
        value_at_pointer(port, "/containerPort").as_u64()
    }

    pub(super) fn memory_bytes_max(self) -> Option<u64> {
        let limit = value_at_pointer(self.paxosd_container(), "/resources/limits/memory");
        let Some(limit) = limit.as_str() else { return limit.as_u64() };
        // Kubernetes writes 1.1Gi in thousandths of a byte.
        match limit.strip_suffix('m') {
            Some(thousandths) => Some(thousandths.parse::<u64>().ok()? / 1000),
            None => Some(limit.parse::<ByteSize>().ok()?.as_u64()),
        }
    }

    /// Returns the names of the Secrets that the pod needs in order to start.
    pub(super) fn required_secrets(self) -> impl Iterator<Item = &'o str> {
        let volumes = array_at_pointer(self.template, "/spec/volumes").iter();
        let needed = volumes.filter(|volume| value_at_pointer(volume, "/secret/optional") != true);
        needed.filter_map(|volume| value_at_pointer(volume, "/secret/secretName").as_str())
    }

    /// Returns the fields of the pod template that differ in `other`. If there are any, Kubernetes
    /// replaces the pod.
    pub(super) fn changed_template_fields(self, other: Self) -> Vec<&'o str> {
        let mut fields = differing_keys(self.paxosd_container(), other.paxosd_container());
        let is_explained = !fields.is_empty();
        for part in ["/spec", "/metadata"] {
            fields.extend(differing_keys(
                value_at_pointer(self.template, part),
                value_at_pointer(other.template, part),
            ));
        }
        fields.retain(|field| !is_explained || *field != "containers");
        fields
    }

    fn paxosd_container(self) -> &'o Value {
        let all = array_at_pointer(self.template, "/spec/containers");
        all.iter()
            .find(|container| text_at_pointer(container, "/name") == "paxosd")
            .or(all.first())
            .unwrap_or(&Value::Null)
    }
}

/// Returns the keys whose values differ between two JSON objects.
fn differing_keys<'o>(one: &'o Value, other: &'o Value) -> Vec<&'o str> {
    let keys = |object: &'o Value| object.as_object().into_iter().flat_map(|it| it.keys());
    let all = keys(one).chain(keys(other).filter(|key| one.get(key).is_none()));
    all.filter(|key| one.get(key) != other.get(key)).map(String::as_str).collect()
}

fn object_kind(object: &Value) -> &str {
    text_at_pointer(object, "/kind")
}

fn object_name(object: &Value) -> &str {
    text_at_pointer(object, "/metadata/name")
}

fn text_at_pointer<'o>(value: &'o Value, pointer: &str) -> &'o str {
    value_at_pointer(value, pointer).as_str().unwrap_or_default()
}

fn array_at_pointer<'o>(value: &'o Value, pointer: &str) -> &'o [Value] {
    value_at_pointer(value, pointer).as_array().map_or(&[], Vec::as_slice)
}

fn value_at_pointer<'o>(value: &'o Value, pointer: &str) -> &'o Value {
    value.pointer(pointer).unwrap_or(&Value::Null)
}
