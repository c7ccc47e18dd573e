//! Follows docs/operate/security.md: a running cluster gets tokens and TLS, and all callers get in
//! as the page shows. Only addresses, users and directories are those of the test.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_yaml::{Mapping, Value};
use testkit::documents::read;
use testkit::layout::apart;
use testkit::secured::without_tls;

use crate::Cluster;
use crate::support::raw;

/// A Python with `requests`. Default: python3.
const PYTHON: &str = "PAXOSD_PYTHON";

/// The page, the cluster, and the machine of somebody who follows the page.
struct Reader {
    page: String,
    cluster: Cluster,
    home: PathBuf,
    /// Those that the page has told to set.
    variables: Vec<(&'static str, String)>,
    /// How often the configuration was changed.
    changes: usize,
}

impl Reader {
    fn new() -> Self {
        without_tls("it begins without");
        let cluster = Cluster::ten();
        let home = cluster.data_dir().join("home");
        fs::create_dir_all(home.join("etc")).unwrap();
        fs::create_dir(home.join("config")).unwrap();
        for dir in ["etc", "config"] {
            let link = home.join(dir).join("cluster.yaml");
            std::os::unix::fs::symlink(cluster.config_file(), link).unwrap();
        }
        let page = read("docs/operate/security.md");
        Self { page, cluster, home, variables: Vec::new(), changes: 0 }
    }

    /// The blocks of `language` below `heading`.
    fn blocks(&self, heading: &str, language: &str) -> Vec<String> {
        let (_, section) = self.page.split_once(&format!("\n{heading}\n")).expect(heading);
        let end = section.find("\n##").unwrap_or(section.len());
        let mut blocks = Vec::new();
        let mut lines = section[..end].lines();
        while let Some(line) = lines.next() {
            if line.trim() == format!("```{language}") {
                let indent = line.len() - line.trim_start().len();
                let block = lines.by_ref().take_while(|line| line.trim() != "```");
                let block: Vec<&str> =
                    block.map(|line| line.get(indent..).unwrap_or_default()).collect();
                blocks.push(block.join("\n"));
            }
        }
        assert!(!blocks.is_empty(), "no {language} below {heading}");
        blocks
    }

    /// What the page shows, for this test.
    fn here(&self, text: &str) -> String {
        let port = self.cluster.node("client1").api_port;
        text.replace("/etc/paxosd", &self.home.join("etc").display().to_string())
            .replace("10.0.0.1:6001", &format!("127.0.0.1:{port}"))
            .replace("sudo -u paxosd ", "")
            .replace("sudo ", "")
            .replace("-o paxosd ", "")
    }

    /// Runs `program` in the directory `dir`, and returns what it prints.
    fn run(&self, program: &str, arguments: &[&str], dir: &str) -> String {
        let built = Path::new(env!("CARGO_BIN_EXE_paxosd")).parent().unwrap();
        let path = std::env::var("PATH").unwrap();
        let mut command = Command::new(program);
        command
            .args(arguments)
            .current_dir(self.home.join(dir))
            .env("PATH", format!("{}:{path}", built.display()))
            .env("HOME", &self.home)
            .env_remove("PAXOSD_CONFIG")
            .envs(self.variables.iter().map(|(name, value)| (name, value)));
        let output = command.output().unwrap();
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn shell(&self, script: &str, dir: &str) -> String {
        self.run("bash", &["-euo", "pipefail", "-c", &self.here(script)], dir)
    }

    /// Writes the settings of a block into the configuration, and waits until all nodes have them.
    fn configure(&mut self, settings: &str) {
        let file = self.cluster.config_file();
        let mut config: Mapping =
            serde_yaml::from_str(&fs::read_to_string(&file).unwrap()).unwrap();
        let sections: Mapping = serde_yaml::from_str(&self.here(settings)).unwrap();
        for (name, section) in sections {
            let Value::Mapping(section) = section else { panic!("{settings}") };
            let known = config.entry(name).or_insert_with(|| Mapping::new().into());
            known.as_mapping_mut().unwrap().extend(section);
        }
        fs::write(file, serde_yaml::to_string(&config).unwrap()).unwrap();
        self.changes += 1;
        for name in self.cluster.names() {
            self.cluster.poll(&format!("{name} follows"), || {
                let followed = self.cluster.log(&name).matches("takes effect now").count();
                (followed >= self.changes).then_some(())
            });
        }
    }

    /// Reads the value in every way that is shown below `heading`.
    fn read_as_shown(&self, heading: &str) {
        let shown = self.shell(&self.blocks(heading, "bash")[0], "");
        assert_eq!(shown, "\"x\"\n");
        let calls = self.blocks(heading, "bash").into_iter().filter(|it| it.starts_with("curl "));
        let calls: Vec<String> = calls.collect();
        assert_eq!(calls.len(), 1, "{heading}");
        for script in calls {
            let shown = self.shell(&script, "");
            assert!(shown.contains(r#""values":["x"]"#), "{script}: {shown}");
        }
        let python = std::env::var(PYTHON).unwrap_or_else(|_| "python3".to_owned());
        for call in self.blocks(heading, "python") {
            let before = "import os, requests\ntoken = os.environ['PAXOSD_TOKEN']\n";
            let script = self.here(&format!("{before}print({call}.json()['values'])"));
            assert_eq!(self.run(&python, &["-c", &script], ""), "['x']\n", "{script}");
        }
    }

    /// Adds a caller with prefixes and one with a certificate, and lets both use the keys.
    fn add_callers(&mut self) {
        let commands = self.blocks("### Limit a caller to prefixes", "bash");
        let [token, as_team] = &commands[..] else { panic!("{commands:?}") };
        let commands = self.blocks("### Callers with certificates", "bash");
        let [certify, entry, etcdctl, paxosd] = &commands[..] else { panic!("{commands:?}") };
        let token = self.shell(token, "");
        self.shell(&format!("{certify}\n{entry}"), "");
        self.configure(&self.blocks("### Callers with certificates", "yaml")[0]);
        self.variables.retain(|(name, _)| *name != "PAXOSD_TOKEN");
        let prints = |script: &str| self.shell(&format!("({script}) 2>&1 || true"), "");
        self.cluster.poll("client1 knows the CA of the callers", || {
            prints(paxosd).contains("404").then_some(())
        });
        let as_team = format!("PAXOSD_TOKEN={}\n{as_team}", token.trim());
        assert_eq!(self.shell(&as_team, ""), "OK\na/colour\nblue\n");
        let refused = prints(&as_team.replace(" a/", " b/"));
        assert_eq!(refused.matches("Error: etcdserver: permission denied").count(), 2, "{refused}");
        assert_eq!(self.shell(etcdctl, ""), "a/colour\nblue\n");
        assert_eq!(self.shell(paxosd, ""), "blue");
        let (without, _) = etcdctl.split_once('\\').unwrap();
        assert!(prints(&format!("{without} get a/colour")).contains("user name is empty"));
    }
}

#[test]
#[ignore = "needs Python with requests, and etcdctl"]
fn a_cluster_gets_tokens_and_tls_as_the_page_shows() {
    apart("it reads the log of one node");
    let mut reader = Reader::new();
    let port = reader.cluster.node("client1").api_port;
    assert_eq!(reader.cluster.client(1).send("x").unwrap().status, 200);

    let commands = reader.blocks("### Switch them on", "bash");
    let [key, tokens, install] = &commands[..] else { panic!("{commands:?}") };
    reader.shell(key, "");
    let shown = reader.shell(tokens, "");
    let token = shown.split_whitespace().find(|word| word.len() >= 32).expect(&shown).to_owned();
    reader.shell(install, "");
    for settings in reader.blocks("### Switch them on", "yaml") {
        reader.configure(&settings);
    }
    reader
        .cluster
        .poll("a token is needed", || (raw::get(port, "/read").status == 401).then_some(()));
    fs::write(reader.home.join(".paxosd-token"), &token).unwrap();
    reader.variables.push(("PAXOSD_ENDPOINTS", format!("http://127.0.0.1:{port}")));
    reader.variables.push(("PAXOSD_TOKEN", token));
    reader.read_as_shown("### Use a token");
    let status = reader.shell(&reader.blocks("### Use a token", "bash")[1], "");
    assert!(status.contains("10 of 10 nodes healthy"), "{status}");

    let commands = reader.blocks("### Switch TLS on", "bash");
    let [certify, install] = &commands[..] else { panic!("{commands:?}") };
    reader.shell(certify, "");
    // The files of machine 1, and then those of the others.
    for machine in ["1", "2", "3"] {
        let roles = if machine == "3" {
            "{proposer,acceptor}"
        } else {
            "{proposer,acceptor,learner,client}"
        };
        let install =
            install.replace("{proposer,acceptor,learner,client}1", &format!("{roles}{machine}"));
        reader.shell(&install, "tls");
    }
    fs::copy(reader.home.join("tls/ca.crt"), reader.home.join("ca.crt")).unwrap();
    let optional = reader.blocks("### Switch TLS on", "yaml").remove(0);
    reader.configure(&optional);
    reader.cluster.wait_logged("client1", "the tokens, keys and certificates of the files are");
    reader.read_as_shown("### Call nodes with TLS");
    reader.configure("tls: {mode: required}");
    reader.cluster.poll("TLS is needed", || (raw::get(port, "/read").status == 403).then_some(()));
    reader.read_as_shown("### Call nodes with TLS");
    let status = reader.shell(&reader.blocks("### Use a token", "bash")[1], "");
    assert!(status.contains("10 of 10 nodes healthy"), "{status}");
    reader.add_callers();
}
