//! Lets an option take a size or a duration with a unit.

use std::ffi::OsStr;

use clap::builder::TypedValueParser;
use clap::{Arg, Command, Error};
use paxosd_config::Unit;

/// A value parser that converts a value such as `15m` into a plain number of the given `Unit`. The
/// inner parser `P` then checks the range of that number.
#[derive(Clone)]
pub(crate) struct InUnit<P>(pub(crate) Unit, pub(crate) P);

impl<P: TypedValueParser> TypedValueParser for InUnit<P> {
    type Value = P::Value;

    fn parse_ref(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        value: &OsStr,
    ) -> Result<P::Value, Error> {
        let unit = self.0;
        let read = move |text: &str| {
            let (name, example) = (unit.name(), unit.example());
            unit.read(text).map_err(|why| format!("{why}; write {name}, or {example}"))
        };
        let number = read.parse_ref(command, arg, value)?;
        self.1.parse_ref(command, arg, number.to_string().as_ref())
    }
}

#[cfg(test)]
mod tests {
    use crate::args::CommandLine;

    fn parsed(line: &str) -> Result<String, String> {
        let cli = CommandLine::parse_line(format!("paxosd {line}").split(' '));
        cli.map(|it| format!("{it:?}")).map_err(|error| error.to_string())
    }

    #[test]
    fn every_size_and_duration_takes_a_unit() {
        for (with_unit, plain) in [
            ("keys get a --timeout-ms 2s", "keys get a --timeout-ms 2000"),
            ("members --timeout-ms 1m", "members --timeout-ms 60000"),
            ("leases grant 15m", "leases grant 900"),
            ("lock a --ttl 1m --wait 1h -- true", "lock a --ttl 60 --wait 3600 -- true"),
            ("bench read --seconds 2m", "bench read --seconds 120"),
            ("bench write --value-bytes 4KiB", "bench write --value-bytes 4096"),
            ("certs tls --days 2w", "certs tls --days 14"),
        ] {
            assert_eq!(parsed(with_unit).unwrap(), parsed(plain).unwrap());
        }
        assert!(parsed("leases grant 1500ms").unwrap_err().contains("whole number of seconds"));
        assert!(parsed("keys get a --timeout-ms 2h").unwrap_err().contains("is not in 1..="));
    }
}
