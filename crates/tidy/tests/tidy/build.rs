//! Tests the build: development commands share it, and releases get all sources but no test tools.

use std::collections::BTreeSet;
use std::process::Command;

use testkit::documents::{LAYERS, path, read};

use super::{entries, none};

#[test]
fn all_development_commands_compile_the_same_libraries() {
    let all = libraries("--workspace");
    // `cargo quick`, `cargo costs`, and the tests of each package.
    let mut selections =
        ["--workspace -e no-dev", "-p costs -e no-dev", "-p paxosd"].map(String::from).to_vec();
    let packages = entries(&path("crates"));
    selections.extend(packages.iter().map(|it| format!("--manifest-path crates/{it}/Cargo.toml")));
    let mut wrong = Vec::new();
    for selection in selections {
        for library in libraries(&selection).difference(&all) {
            wrong.push(format!("{selection}: {library} lacks features; see crates/features"));
        }
    }
    none(&wrong);
}

#[test]
fn a_release_has_no_virtual_time() {
    let has_it = |selection| libraries(selection).iter().any(|it| it.contains("test-util"));
    assert!(has_it("--workspace"));
    assert!(!has_it("-e no-dev"));
}

#[test]
fn the_image_is_made_of_all_crates_of_the_binary() {
    let linked = libraries("-p paxosd -e no-dev");
    let linked = linked.iter().filter_map(|it| it.strip_prefix("paxosd-")?.split(' ').next());
    assert_eq!(linked.collect::<BTreeSet<_>>(), LAYERS.into());
    // With a wildcard, Docker's classic builder would not look into the folders.
    let manifests = entries(&path("crates")).into_iter().map(|it| format!("{it}/Cargo.toml"));
    for needed in manifests.chain(LAYERS.map(|it| format!("{it}/src"))) {
        assert!(read(".dockerignore").contains(&format!("!crates/{needed}\n")), "{needed}");
    }
    assert!(read("scripts/lib/image.sh").contains(&format!("crates/{{{}}}/", LAYERS.join(","))));
}

#[test]
fn the_lower_crates_stay_apart() {
    for (layer, expected) in [
        ("core", ""),
        ("client", ""),
        ("config", "core"),
        ("storage", "core"),
        ("etcd", "core"),
        ("http", "core"),
        ("survey", "core config http"),
        ("kubernetes", "core config http survey"),
    ] {
        let manifest = read(&format!("crates/{layer}/Cargo.toml"));
        let used = LAYERS.into_iter().filter(|it| manifest.contains(&format!("\npaxosd-{it}")));
        assert_eq!(used.collect::<Vec<_>>().join(" "), expected, "{layer}");
    }
}

/// The packages that Cargo builds with these options, each with its features.
fn libraries(selection: &str) -> BTreeSet<String> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["tree", "--locked", "--color=never", "--prefix=none", "--format={p} [{f}]"]);
    let output =
        cargo.args(selection.split(' ')).current_dir(path("")).output().expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout);
    text.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}
