//! Fills the templates of the manifests.
//!
//! `{{key}}` stands for a value. The lines after `{{if ROLE…}}` are only for these roles, up to the
//! next such line or `{{end}}`.

use std::fmt::Display;

use paxosd_config::{Config, NodeConfig};
use paxosd_core::types::Role;
use paxosd_kubernetes::limits::disruption_budget;

use crate::output::exit::{Exit, Failure};

const ROLES: [Role; 4] = [Role::Proposer, Role::Acceptor, Role::Learner, Role::Client];

/// The Kubernetes node ports for callers outside of Kubernetes. Each item is a role, the node port
/// for its API, and the node port for its monitoring.
const KUBERNETES_NODE_PORTS: [(Role, u16, u16); 3] =
    [(Role::Client, 30601, 30801), (Role::Proposer, 30301, 30811), (Role::Learner, 30501, 30821)];

/// The YAML section that limits the size of the key-value store. It is appended to a configuration
/// that has no `keys` section.
const DEFAULT_KEYS_SECTION: &str = "
# What fits the pods of the learners. A section `keys` in config/cluster.yaml replaces this one.
keys:
  max_bytes: 603979776
";

/// The `ConfigMap` with the text of `config`.
pub(super) fn render_config_map(config: &Config) -> Result<String, Failure> {
    let lines = config.text().trim_start_matches('\u{feff}').lines();
    let lines = lines.flat_map(|line| line.trim_end_matches('\r').split('\r'));
    let mut text: String = lines.flat_map(|line| [line, "\n"]).collect();
    if serde_yaml::from_str::<serde_yaml::Value>(&text).is_ok_and(|yaml| yaml.get("keys").is_none())
    {
        text.push_str(DEFAULT_KEYS_SECTION);
        serde_yaml::from_str::<serde_yaml::Value>(&text).map_err(|_| {
            Failure::new(Exit::Error, "cannot add the limit for keys to this configuration")
                .hint("set keys.max_bytes there; 576MiB fits the pods")
        })?;
    }
    // If the first line is indented, state the indentation of the block explicitly. YAML would
    // otherwise infer it from that line.
    let style = if text.trim_start_matches('\n').starts_with([' ', '\t']) { "|2" } else { "|" };
    let indent = |line| [if str::is_empty(line) { "" } else { "    " }, line, "\n"];
    let text: String = text.lines().flat_map(indent).collect();
    Ok(format!("{}  cluster.yaml: {style}\n{text}", include_str!("templates/configmap.yaml")))
}

/// Returns the path and the text of each file other than the `ConfigMap`. The objects of the nodes
/// in `except` are omitted, because an overlay provides them.
pub(super) fn render_manifest_files(config: &Config, except: &[String]) -> Vec<(String, String)> {
    let mut files = Vec::new();
    for (number, role) in (2..).zip(ROLES) {
        let mut text = fill_template_for_role(include_str!("templates/role.yaml"), role);
        let mut objects =
            config.with_role(role).filter(|it| !except.contains(&it.name)).map(render_node_objects);
        text.extend(objects.next());
        text.extend(objects.map(|objects| without_comments(&objects)));
        files.push((format!("base/0{number}-{role}s.yaml"), text));
    }
    let for_all =
        |template| config.nodes.iter().map(|it| fill_template_for_node(template, it)).collect();
    let paths: String = for_all(include_str!("templates/ingress-path.yaml"));
    let ingress = include_str!("templates/ingress.yaml").to_owned()
        + &fill_placeholders(&paths, &[("prefix", &""), ("port", &"api")])
        + &fill_placeholders(&paths, &[("prefix", &"/monitor"), ("port", &"monitor")]);
    let node_ports = KUBERNETES_NODE_PORTS.into_iter().filter_map(|(role, api, monitor)| {
        let first = config.with_role(role).min_by_key(|node| node.id)?;
        let service = fill_template_for_node(include_str!("templates/node-port.yaml"), first);
        Some(fill_placeholders(
            &service,
            &[("api_node_port", &api), ("monitor_node_port", &monitor)],
        ))
    });
    let budgets = ROLES.map(|role| {
        let available_min = disruption_budget(role, config.with_role(role).count());
        let budget = fill_template_for_role(include_str!("templates/budget.yaml"), role);
        fill_placeholders(&budget, &[("available_min", &available_min)])
    });
    let tls = include_str!("templates/tls.yaml").to_owned()
        + &for_all(include_str!("templates/tls-node.yaml"));
    files.extend([
        ("base/06-ingress.yaml".to_owned(), ingress),
        ("base/07-nodeport-services.yaml".to_owned(), node_ports.collect()),
        ("base/08-disruption-budgets.yaml".to_owned(), budgets.concat()),
        ("tls/nodes/kustomization.yaml".to_owned(), tls),
    ]);
    files
}

/// Returns the YAML for the `Service`, the `PersistentVolumeClaim` and the `Deployment` of `node`.
fn render_node_objects(node: &NodeConfig) -> String {
    let (cpu, memory, memory_max, startup_s) = match node.role {
        Role::Proposer => ("50m", "64Mi", "1Gi", 120),
        Role::Acceptor => ("100m", "128Mi", "1536Mi", 600),
        Role::Learner => ("100m", "128Mi", "2304Mi", 1800),
        Role::Client => ("50m", "64Mi", "1280Mi", 120),
    };
    fill_placeholders(
        &fill_template_for_node(include_str!("templates/node.yaml"), node),
        &[
            ("cpu", &cpu),
            ("memory", &memory),
            ("memory_max", &memory_max),
            ("startup_probes", &(startup_s / 2)),
            ("progress_s", &(startup_s + 300)),
        ],
    )
}

/// Fills `template` with the values of `node`.
fn fill_template_for_node(template: &str, node: &NodeConfig) -> String {
    let NodeConfig { name, id, role, api_port, monitor_port, host: _ } = node;
    fill_placeholders(
        &fill_template_for_role(template, *role),
        &[("name", name), ("id", id), ("api_port", api_port), ("monitor_port", monitor_port)],
    )
}

/// Keeps the lines of `template` that apply to `role`, and fills in the role.
fn fill_template_for_role(template: &str, role: Role) -> String {
    let mut text = String::new();
    let mut is_wanted = true;
    for line in template.lines() {
        if let Some(roles) = line.strip_prefix("{{if ") {
            is_wanted = roles.contains(role.as_str());
        } else if line == "{{end}}" {
            is_wanted = true;
        } else if is_wanted {
            text.extend([line, "\n"]);
        }
    }
    fill_placeholders(&text, &[("role", &role)])
}

fn fill_placeholders(template: &str, values: &[(&str, &dyn Display)]) -> String {
    values.iter().fold(template.to_owned(), |text, (key, value)| {
        text.replace(&["{{", key, "}}"].concat(), &value.to_string())
    })
}

fn without_comments(text: &str) -> String {
    text.split_inclusive('\n').filter(|line| !line.trim_start().starts_with('#')).collect()
}
