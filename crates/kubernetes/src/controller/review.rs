//! Checks the file in the `ConfigMap` before the controller follows it.

use paxosd_config::{Config, ConfigError, ConfigErrors, Env, Location};
use paxosd_core::types::Role;
use paxosd_survey::capacity::size;

use crate::accepted::parse_file;
use crate::edit::Edit;
use crate::limits::{has_other_ports, incompatibilities, memory_shortage, unreachable_value};
use crate::objects::{Objects, Pod};
use crate::{CONFIG_MAP, FILE_KEY};

/// The mistake of adding or removing nodes while the nodes apply no edit before their restart.
pub(super) const RESTART_FIRST: &str = "the changed settings work together only after a restart; \
    first change only them and wait until that is applied, and add or remove nodes in another edit";

/// Returns the file in `objects`, or every reason to reject it. `accepted` is the last accepted
/// file, and `env` has the pods' variables.
pub(super) fn review(
    objects: &Objects,
    accepted: Option<&Config>,
    env: &Env,
    namespace: &str,
) -> Result<Config, Vec<ConfigError>> {
    let to_list = |errors: ConfigErrors| errors.iter().cloned().collect::<Vec<_>>();
    let text = objects.file().ok_or_else(|| {
        let place = Location::File { file: FILE_KEY.to_owned() };
        let message = format!("the ConfigMap {CONFIG_MAP} is missing, or lacks this key");
        vec![ConfigError { place, key: String::new(), message }]
    })?;
    let config = parse_file(text, env).map_err(to_list)?;
    let edit = accepted.map(|old| Edit::between(old, &config)).transpose().map_err(to_list)?;
    let mut errors = incompatibilities(&config);
    errors.extend(wrong_ports(objects, &config));
    if let Some((old, edit)) = accepted.zip(edit) {
        errors.extend(unreachable_value(&edit, &config, namespace));
        errors.extend(too_little_memory(objects, old, &config));
        errors.extend(last_client_removed(old, &config));
        errors.extend(mixed_with_restart(&edit, &config));
    }
    if errors.is_empty() { Ok(config) } else { Err(errors) }
}

/// The ports are also in the pods and the Services, which belong to the script.
fn wrong_ports(objects: &Objects, config: &Config) -> Vec<ConfigError> {
    let moved = objects.pods().filter(|pod| has_other_ports(*pod, config));
    let error_of = |pod: Pod<'_>| {
        let port = |name| pod.container_port(name).unwrap_or_default();
        let message = format!(
            "the pod of {} has the ports {} and {}; write them again at once, before a pod \
             restarts, and change ports only with ./deploy-paxos-k8s.sh",
            pod.name,
            port("api"),
            port("monitor")
        );
        config.error_at_node(pod.name, &message)
    };
    moved.map(error_of).collect()
}

/// Callers would lose their way in, and the controller would have no node to copy for an undo.
fn last_client_removed(old: &Config, new: &Config) -> Option<ConfigError> {
    let has_client = |config: &Config| config.with_role(Role::Client).next().is_some();
    let message = "no client node would be left for the callers; keep one, or remove the last one \
                   with ./deploy-paxos-k8s.sh";
    (has_client(old) && !has_client(new)).then(|| new.error_at_setting("nodes", message))
}

fn too_little_memory(objects: &Objects, old: &Config, new: &Config) -> Option<ConfigError> {
    objects.pods().find_map(|pod| {
        let shortage = memory_shortage(Some((pod, old)), pod, new).filter(|it| it.is_worse)?;
        // A new node has had no shortage before, but is no smaller than the others of its role.
        old.named(pod.name)?;
        let message = format!(
            "with a full store, {} may need {} of memory, but its pod has {}; lower this setting, \
             or first raise the limit in your overlay with ./deploy-paxos-k8s.sh",
            pod.name,
            size(shortage.needed_bytes),
            size(shortage.limit_bytes)
        );
        Some(new.error_at_setting("keys.max_bytes", &message))
    })
}

/// The nodes would not see the new members before a restart, and no node restarts before the
/// members have changed.
fn mixed_with_restart(edit: &Edit, config: &Config) -> Option<ConfigError> {
    let key = edit.nodes.iter().flat_map(|node| &node.waiting_keys).next()?;
    (edit.blocks_live_reload && edit.changes_nodes())
        .then(|| config.error_at_setting(key, RESTART_FIRST))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{base_with_file, line, shipped_file, without_node};

    #[test]
    fn each_wrong_edit_is_rejected_with_its_line() {
        for (old, new, expected) in [
            ("heartbeat_ms:", "hartbeat_ms:", "did you mean `heartbeat_ms`"),
            ("name: paxos ", "name: other ", "fixed when the cluster was formed"),
            ("name: acceptor2,", "name: voter,", "cannot become voter"),
            ("host: acceptor2,", "host: aceptor2,", "write `host: acceptor2`"),
            ("host: acceptor2,", "host: acceptor2.paxo,", "no Service has the name"),
            ("api_port: 4002", "api_port: 4102", "acceptor2 has the ports 4002 and 8000"),
            ("# node_key_file", "node_key_file", "the pods have no file"),
            ("# listen_address", "listen_address", "each pod has its own address"),
            ("max_bytes: 603979776", "max_bytes: 2GiB", "learner1 may need 3067 MiB"),
        ] {
            let text = shipped_file().replacen(old, new, 1);
            let errors = judge(&text).unwrap_err();
            let mut lines =
                text.lines().zip(shipped_file().lines().map(str::to_owned).collect::<Vec<_>>());
            let number = 1 + lines.position(|(edited, shipped)| edited != shipped).unwrap();
            assert!(errors.starts_with(&format!("cluster.yaml:{number}:")), "{number}: {errors}");
            assert!(errors.contains(expected), "{errors}");
        }
    }

    #[test]
    fn the_last_client_stays() {
        let with_one = without_node(&shipped_file(), "client1");
        assert_eq!(judge(&with_one), Ok(()));
        assert!(judge(&without_node(&with_one, "client2")).unwrap_err().contains("no client node"));
    }

    #[test]
    fn the_host_of_a_new_node_must_be_its_service() {
        let with_host = |host| line("learner3", 11).replace("host: learner3", host);
        assert_eq!(judge(&(shipped_file() + &with_host("host: learner3.paxos.svc"))), Ok(()));
        let errors = judge(&(shipped_file() + &with_host("host: learner3.example"))).unwrap_err();
        assert!(errors.contains("write `host: learner3`"), "{errors}");
    }

    #[test]
    fn settings_that_all_wait_for_a_restart_must_come_alone() {
        let text = shipped_file().replace(" 8388608", " 20MiB").replace(" 16777216", " 32MiB");
        assert_eq!(judge(&text), Ok(()));
        assert!(judge(&without_node(&text, "client2")).unwrap_err().contains("in another"));
    }

    #[test]
    fn other_nodes_and_a_setting_that_needs_a_restart_are_accepted_together() {
        let text = shipped_file().replace("format: text", "format: json");
        assert_eq!(judge(&(without_node(&text, "learner1") + &line("learner3", 11))), Ok(()));
    }

    fn judge(text: &str) -> Result<(), String> {
        let env = Env::new();
        let accepted = parse_file(&shipped_file(), &env).ok();
        let result = review(&base_with_file(text), accepted.as_ref(), &env, "paxos");
        result.map(drop).map_err(|errors| crate::join(errors.iter().map(ToString::to_string), "\n"))
    }
}
