//! Reads Kubernetes objects, as `kubectl` prints them in YAML or JSON.

use bytesize::ByteSize;
use paxosd_config::{Config, ConfigErrors, Env, NodeConfig};
use paxosd_core::rollout::Names;
use serde::Deserialize as _;
use serde_json::Value;

use crate::json::{array_at, differing_keys, kind_of, name_of, text_at, value_at};
use crate::{CONFIG_MAP, FILE_KEY};

/// The objects of one namespace.
#[derive(Debug, Clone, Default)]
pub(crate) struct Objects(Vec<Value>);

/// The pod template of a Deployment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pod<'o> {
    /// The name of the Deployment.
    pub(crate) name: &'o str,
    /// The Deployment's pod template, as JSON.
    template: &'o Value,
}

impl Objects {
    /// Parses JSON or YAML documents, each an object or a list of objects. An object replaces an
    /// earlier one of the same kind and name.
    pub(crate) fn parse(text: &str) -> Result<Self, serde_yaml::Error> {
        // JSON is YAML too, but its own parser is much faster.
        let documents = match serde_json::from_str(text) {
            Ok(document) => vec![document],
            Err(_) => serde_yaml::Deserializer::from_str(text)
                .map(Value::deserialize)
                .collect::<Result<_, _>>()?,
        };
        let mut objects = Self::default();
        for mut document in documents {
            match document.get_mut("items").map(Value::take) {
                Some(Value::Array(items)) => objects.extend(items),
                Some(_) | None => objects.extend([document]),
            }
        }
        Ok(objects)
    }

    /// Adds `objects`. Each replaces an earlier object of the same kind and name.
    pub(crate) fn extend(&mut self, objects: impl IntoIterator<Item = Value>) {
        for new in objects.into_iter().filter(Value::is_object) {
            self.0.retain(|old| (name_of(old), kind_of(old)) != (name_of(&new), kind_of(&new)));
            self.0.push(new);
        }
    }

    pub(crate) fn into_values(self) -> Vec<Value> {
        self.0
    }

    /// Returns the object of this `kind` and `name`.
    pub(crate) fn get(&self, kind: &str, name: &str) -> Option<&Value> {
        self.0.iter().find(|object| kind_of(object) == kind && name_of(object) == name)
    }

    /// Returns the text of the configuration file in the `ConfigMap`.
    pub(crate) fn file(&self) -> Option<&str> {
        value_at(self.get("ConfigMap", CONFIG_MAP)?, "/data").get(FILE_KEY)?.as_str()
    }

    /// Returns the names of the nodes that have a `PersistentVolumeClaim`.
    pub(crate) fn claimed_nodes(&self) -> Names {
        let claims = self.of_kind("PersistentVolumeClaim");
        claims.filter_map(|claim| Some(name_of(claim).strip_suffix("-data")?.to_owned())).collect()
    }

    /// Returns the names of the nodes whose claims are being deleted.
    pub(crate) fn nodes_with_deleted_claims(&self) -> Names {
        let claims = self.of_kind("PersistentVolumeClaim").filter(|claim| {
            !value_at(claim, "/metadata/deletionTimestamp").is_null()
                && !text_at(claim, "/metadata/labels/role").is_empty()
        });
        let nodes = claims.filter_map(|claim| name_of(claim).strip_suffix("-data"));
        nodes.filter(|node| self.pod(node).is_some()).map(str::to_owned).collect()
    }

    /// Returns the settings that the pods' variables give to all nodes. The file may be valid only
    /// with them.
    pub(crate) fn shared_settings(&self) -> Env {
        let node = self.pods().find(|pod| !pod.role().is_empty());
        let is_shared = |name: &str| {
            name.starts_with("PAXOSD__") && !name.contains("DATA_DIR") && !name.contains("LISTEN")
        };
        node.into_iter().flat_map(Pod::env).filter(|(name, _)| is_shared(name)).collect()
    }

    /// Returns the pod of each Deployment.
    pub(crate) fn pods(&self) -> impl Iterator<Item = Pod<'_>> {
        self.of_kind("Deployment").map(Pod::of)
    }

    /// Returns the pod of the Deployment `name`.
    pub(crate) fn pod(&self, name: &str) -> Option<Pod<'_>> {
        self.get("Deployment", name).map(Pod::of)
    }

    /// Parses the configuration in the `ConfigMap` with the variables of `pod`. Returns `None` if
    /// there is no such file.
    pub(crate) fn parse_config_with_pod_env(
        &self,
        pod: Pod<'_>,
    ) -> Option<Result<Config, ConfigErrors>> {
        Some(Config::parse(FILE_KEY.to_owned(), self.file()?.to_owned(), &pod.env()))
    }

    /// Returns the configuration as `pod` reads it, or `None` if it is missing or invalid.
    pub(crate) fn config_of(&self, pod: Pod<'_>) -> Option<Config> {
        self.parse_config_with_pod_env(pod)?.ok()
    }

    /// Returns the names of the nodes of `role` that have a `PersistentVolumeClaim`.
    pub(crate) fn nodes_with_volume_claims(&self, role: &str) -> Vec<&str> {
        let claims = self.of_kind("PersistentVolumeClaim");
        let claims = claims.filter(|object| text_at(object, "/metadata/labels/role") == role);
        claims.filter_map(|object| name_of(object).strip_suffix("-data")).collect()
    }

    /// Returns whether an object exposes the namespace by `way`, which is `Ingress` or a type of
    /// Service.
    pub(crate) fn is_exposed_by(&self, way: &str) -> bool {
        self.0.iter().any(|object| kind_of(object) == way || text_at(object, "/spec/type") == way)
    }

    /// Returns the objects whose Kubernetes `kind` is `wanted`.
    pub(crate) fn of_kind(&self, wanted: &'static str) -> impl Iterator<Item = &Value> {
        self.0.iter().filter(move |object| kind_of(object) == wanted)
    }
}

impl FromIterator<Value> for Objects {
    fn from_iter<I: IntoIterator<Item = Value>>(objects: I) -> Self {
        Self(objects.into_iter().collect())
    }
}

impl<'o> Pod<'o> {
    /// Returns the pod template of `workload`, which is a Deployment or a `StatefulSet`.
    pub(crate) fn of(workload: &'o Value) -> Self {
        Self { name: name_of(workload), template: value_at(workload, "/spec/template") }
    }

    /// Returns the label `role`, which is empty if the pod runs no node.
    pub(crate) fn role(self) -> &'o str {
        text_at(self.template, "/metadata/labels/role")
    }

    /// Returns the field `key` of the pod's specification.
    pub(crate) fn spec_field(self, key: &str) -> Option<&'o Value> {
        value_at(self.template, "/spec").get(key)
    }

    /// Returns the nodes that this pod runs: those whose host is the pod's Service.
    pub(crate) fn nodes_in(self, config: &Config) -> Vec<NodeConfig> {
        let is_own = |node: &&NodeConfig| node.host.split('.').next() == Some(self.name);
        config.nodes.iter().filter(is_own).cloned().collect()
    }

    /// Returns the pod's environment variables. Those whose values only Kubernetes can resolve are
    /// omitted, except that a `*_FILE` variable gets a placeholder, so that it is still set.
    pub(crate) fn env(self) -> Env {
        let pair = |entry| {
            let name = text_at(entry, "/name");
            let value = text_at(entry, "/value");
            let is_known = value_at(entry, "/valueFrom").is_null() && !value.contains("$(");
            let value = if is_known { value } else { name.ends_with("_FILE").then_some(name)? };
            Some((name.to_owned(), value.to_owned()))
        };
        array_at(self.paxosd_container(), "/env").iter().filter_map(pair).collect()
    }

    /// Returns whether the pod takes more variables from a Secret or a `ConfigMap`, through
    /// `envFrom`.
    pub(crate) fn has_env_from(self) -> bool {
        !array_at(self.paxosd_container(), "/envFrom").is_empty()
    }

    /// Returns the number of the container port `name`, to which the Services forward.
    pub(crate) fn container_port(self, name: &str) -> Option<u64> {
        let port = array_at(self.paxosd_container(), "/ports")
            .iter()
            .find(|port| text_at(port, "/name") == name)?;
        value_at(port, "/containerPort").as_u64()
    }

    pub(crate) fn memory_bytes_max(self) -> Option<u64> {
        let limit = value_at(self.paxosd_container(), "/resources/limits/memory");
        let Some(limit) = limit.as_str() else { return limit.as_u64() };
        // Kubernetes writes 1.1Gi in thousandths of a byte.
        match limit.strip_suffix('m') {
            Some(thousandths) => Some(thousandths.parse::<u64>().ok()? / 1000),
            None => Some(limit.parse::<ByteSize>().ok()?.as_u64()),
        }
    }

    /// Returns whether the pod mounts the volume claim of its node.
    pub(crate) fn has_claim(self) -> bool {
        let claim = format!("{}-data", self.name);
        let mut volumes = array_at(self.template, "/spec/volumes").iter();
        volumes.any(|volume| text_at(volume, "/persistentVolumeClaim/claimName") == claim)
    }

    /// Returns the names of the Secrets that the pod needs in order to start.
    pub(crate) fn required_secrets(self) -> impl Iterator<Item = &'o str> {
        let volumes = array_at(self.template, "/spec/volumes").iter();
        let needed = volumes.filter(|volume| value_at(volume, "/secret/optional") != true);
        needed.filter_map(|volume| value_at(volume, "/secret/secretName").as_str())
    }

    /// Returns the fields of the pod template that differ in `other`. If there are any, Kubernetes
    /// replaces the pod.
    pub(crate) fn changed_template_fields(self, other: Self) -> Vec<&'o str> {
        let mut fields = differing_keys(self.paxosd_container(), other.paxosd_container());
        let is_explained = !fields.is_empty();
        for part in ["/spec", "/metadata"] {
            fields.extend(differing_keys(
                value_at(self.template, part),
                value_at(other.template, part),
            ));
        }
        fields.retain(|field| !is_explained || *field != "containers");
        fields
    }

    pub(crate) fn paxosd_container(self) -> &'o Value {
        paxosd_container(self.template)
    }
}

/// Returns the container that runs paxosd in `pod`, which is a pod or a pod template.
pub(crate) fn paxosd_container(pod: &Value) -> &Value {
    let all = array_at(pod, "/spec/containers");
    let named = all.iter().find(|container| text_at(container, "/name") == "paxosd");
    named.or(all.first()).unwrap_or(&Value::Null)
}
