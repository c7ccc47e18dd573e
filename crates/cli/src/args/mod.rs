//! Defines the command line: every subcommand with its options, examples and exit codes.
//!
//! To add a subcommand, add a variant to [`Subcommand`], and list it in `groups` and `repeating`.

/// Builds the "Example:" section of a subcommand's help. This is a macro because `concat!` accepts
/// only literals.
macro_rules! example {
    ($($line:literal)+) => {
        concat!("Example:", $("\n  ", $line,)+)
    };
}

pub(crate) mod archive;
mod backup;
mod bench;
mod cluster;
mod command_line;
mod config;
mod credentials;
mod daemon;
mod data;
mod groups;
mod init;
mod keys;
pub mod kubernetes;
mod lock;
pub mod manual;
mod repeating;
pub(crate) mod tips;
pub mod top;
mod units;

pub use self::archive::{ArchiveArgs, MomentArgs};
pub use self::backup::*;
pub use self::bench::{Api, BenchArgs, Work};
pub use self::cluster::*;
pub use self::command_line::{CommandLine, Subcommand};
pub use self::config::{DiffArgs, ManifestsArgs};
pub use self::credentials::*;
pub use self::daemon::*;
pub use self::data::*;
pub use self::init::InitArgs;
pub use self::keys::*;
pub use self::lock::{LockArgs, LockChildArgs};
pub(super) use self::units::InUnit;
pub use crate::output::Format;

/// Whether this is the unoptimised build that the tests and `./run.sh --quick` use.
pub(super) const IS_QUICK_BUILD: bool = cfg!(debug_assertions);

/// Where `paxosd dev` keeps the data of its cluster.
pub(super) const DEFAULT_DEV_DATA_DIR: &str = "./data";

/// The default path of the configuration file, relative to the working directory.
pub(super) const DEFAULT_CONFIG_FILE: &str = "config/cluster.yaml";

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::path::PathBuf;

    use clap::Command;

    use super::*;

    fn parse(args: &[&str]) -> Result<Subcommand, clap::Error> {
        CommandLine::parse_line(["paxosd"].iter().chain(args)).map(|cli| cli.subcommand)
    }

    #[test]
    fn the_definition_is_valid() {
        CommandLine::definition().debug_assert();
    }

    #[test]
    fn every_subcommand_shows_an_example_and_the_exit_codes() {
        let mut command = CommandLine::definition();
        for subcommand in command.get_subcommands_mut() {
            let name = subcommand.get_name().to_owned();
            let help = subcommand.render_long_help().to_string();
            assert!(help.contains(&format!("Example:\n  paxosd {name}")), "{help}");
            assert!(help.contains("Exit codes:\n  0  done"), "{help}");
            let help = subcommand.render_help().to_string();
            assert!(help.contains("Example:") && !help.contains("Exit codes:"), "{help}");
        }
    }

    #[test]
    fn every_help_text_fits_into_80_columns() {
        fn check(command: &mut Command) {
            for help in [command.render_long_help(), command.render_help()] {
                for line in help.to_string().lines() {
                    assert!(line.chars().count() <= 80, "{}: {line}", command.get_name());
                }
            }
            command.get_subcommands_mut().for_each(check);
        }
        check(&mut CommandLine::definition().term_width(80));
    }

    #[test]
    fn options_stand_before_and_after_a_value() {
        for args in [["send", "--key", "k", "x"], ["send", "x", "--key", "k"]] {
            let Subcommand::Send(send) = parse(&args).unwrap() else { panic!("not send") };
            assert_eq!((send.value.as_str(), send.key.as_deref()), ("x", Some("k")));
        }
        let Subcommand::Send(send) = parse(&["send", "-5", "--json"]).unwrap() else {
            panic!("not send")
        };
        assert_eq!((send.value.as_str(), send.json), ("-5", true));
    }

    #[test]
    fn a_value_arrives_as_it_was_typed() {
        for value in ["-", "", "two words", "\"it's\" $(ok)", "größer ✓", "{\"a\":1}"] {
            let Subcommand::Send(send) = parse(&["send", value]).unwrap() else {
                panic!("not send")
            };
            assert_eq!((send.value.as_str(), send.json), (value, false));
        }
        let Subcommand::Send(send) = parse(&["send", "--json", "--", "-5"]).unwrap() else {
            panic!("not send")
        };
        assert_eq!((send.value.as_str(), send.json), ("-5", true));
    }

    #[test]
    fn urls_may_be_given_again_but_not_beside_a_file() {
        let args = ["read", "--url", "http://a:1", "--url", "b:2", "--from", "3", "--stale"];
        let Subcommand::Read(read) = parse(&args).unwrap() else { panic!("not read") };
        let urls: Vec<String> = read.gateways.urls.iter().map(ToString::to_string).collect();
        assert_eq!(urls, ["http://a:1", "http://b:2"]);
        assert_eq!((read.from, read.limit, read.stale), (Some(3), None, true));
        assert!(parse(&["read", "--url", "a:1", "--config", "f"]).is_err());
        assert!(parse(&["read", "--from", "0"]).is_err());
        assert!(parse(&["read", "--node", "client1", "--config", "f"]).is_ok());
        assert!(parse(&["read", "--node", "client1", "--url", "a:1"]).is_ok());
    }

    #[test]
    fn dev_takes_its_directory_before_and_after_a_subcommand() {
        for args in [&["dev", "--data", "d", "kill", "a"][..], &["dev", "kill", "a", "--data", "d"]]
        {
            let Subcommand::Dev(dev) = parse(args).unwrap() else { panic!("not dev") };
            assert_eq!(dev.data, PathBuf::from("d"));
            assert_matches!(dev.order, Some(Order::Kill { name }) if name == "a");
        }
        let Subcommand::Dev(dev) = parse(&["dev", "--nodes", "a,b"]).unwrap() else {
            panic!("not dev")
        };
        assert_eq!(dev.nodes, ["a", "b"]);
    }

    #[test]
    fn an_empty_command_line_prints_the_help() {
        let error = parse(&[]).unwrap_err();
        assert_eq!(error.exit_code(), 2);
        assert!(error.to_string().contains("Usage: paxosd"), "{error}");
    }
}
