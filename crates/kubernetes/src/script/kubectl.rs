//! Reaches Kubernetes and the nodes with the user's kubectl.

use serde_json::Value;

use super::shell;
use crate::api::{ApiError, Call, Kubernetes, collection_path, collections_of};
use crate::json::{kind_of, name_of, version_of};
use crate::objects::Objects;
use crate::observer::{AskNodes, Question};

/// Ends each response in the output of the function `ask_nodes`.
const RESPONSE_END: char = '\u{1e}';

/// Calls kubectl for the objects of this namespace.
#[derive(Debug, Clone, Copy)]
pub(super) struct Kubectl<'n>(pub(super) &'n str);

impl Kubernetes for Kubectl<'_> {
    async fn call(&self, call: Call<'_>) -> Result<Vec<Value>, ApiError> {
        let kubectl = |input: &str, words: &[&str]| {
            let options = ["-n", self.0, "--request-timeout=40s"];
            shell::capture(input, &[&["kubectl"], words, &options].concat())
        };
        let get = |what: &[&str]| {
            kubectl("", &[&["get"], what, &["--ignore-not-found", "-o", "json"]].concat())
        };
        let output = match call {
            Call::Get(kind, name) => get(&[&kind.to_lowercase(), name]),
            Call::List(kinds, selector) => get(&[&collections_of(kinds), "-l", selector]),
            // Without `--raw`, kubectl would record the whole object as its last applied manifest.
            Call::Write(object) => {
                let path = collection_path(kind_of(object), self.0);
                let (verb, path) = match version_of(object) {
                    "" => ("create", path),
                    _ => ("replace", format!("{path}/{}", name_of(object))),
                };
                kubectl(&object.to_string(), &[verb, "-f", "-", "--raw", &path])
            }
            Call::Patch(kind, name, patch) => {
                let (kind, patch) = (kind.to_lowercase(), patch.to_string());
                kubectl("", &["patch", &kind, name, "--type=merge", "--patch", &patch])
            }
            Call::Delete(object) => {
                let kind = kind_of(object).to_lowercase();
                kubectl("", &["delete", &kind, name_of(object), "--ignore-not-found"])
            }
        };
        // An error has the form `Error from server (Conflict): ...`.
        let output =
            output.map_err(|why| call.error(why.split(['(', ')']).nth(1).unwrap_or(""), &why))?;
        let objects =
            Objects::parse(&output).map_err(|error| call.error("", &error.to_string()))?;
        Ok(objects.into_values())
    }
}

impl AskNodes for Kubectl<'_> {
    /// Runs `paxosd get` in each pod. If the script has ended, the next call reports that.
    async fn ask(&self, questions: &[Question<'_>]) -> Vec<Option<String>> {
        let arguments = questions.iter().flat_map(|it| [it.deployment, &it.node.name, it.path]);
        let output = shell::read(&shell::words(&["ask_nodes"], arguments));
        let bodies = output.split_terminator(RESPONSE_END);
        bodies.map(|body| (!body.is_empty()).then(|| body.to_owned())).collect()
    }
}
