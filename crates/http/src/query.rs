//! Parses the query string of a URL, the part after the question mark.

use std::fmt::Display;
use std::str::FromStr;

use bytes::Bytes;
use hyper::Uri;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};

use super::problem::Problem;

/// The characters that the canonical form of a query percent-encodes.
const CHARS_ESCAPED_IN_CANONICAL_FORM: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~')
    .remove(b'/')
    .remove(b':')
    .remove(b',');

/// The query of a request: `name=value` pairs, and names without a value.
///
/// This type parses a query as all older releases do: names are not decoded, and `+` is a literal
/// plus. To support standard URL encoding all the same, the port that receives a request first
/// rewrites its query into a canonical form. The permission check, the handler and the learner that
/// the request is forwarded to then all see the same bytes, whatever their versions (ADR 0050).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Query<'a>(&'a str);

impl<'a> Query<'a> {
    /// Returns the query of `uri`, which is empty if there is none.
    #[must_use]
    pub fn of(uri: &'a Uri) -> Self {
        Self(uri.query().unwrap_or_default())
    }

    /// Returns the value of `name`, still percent-encoded. If the name occurs several times, the
    /// first value is returned. A name without a value yields an empty string.
    #[must_use]
    pub fn get(self, name: &str) -> Option<&'a str> {
        self.options().find_map(|(found, value)| (found == name).then_some(value))
    }

    /// Returns the percent-decoded value of `name`.
    #[must_use]
    pub fn bytes(self, name: &str) -> Option<Bytes> {
        Some(percent_decode_str(self.get(name)?).collect())
    }

    /// Iterates over all names and values, still percent-encoded. Skips empty names.
    pub fn options(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let pairs = self.0.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        pairs.filter(|(name, _)| !name.is_empty())
    }

    /// Decodes the query of `uri` by the URL standard, and encodes it again without `+` and without
    /// unnecessary escapes.
    ///
    /// # Errors
    /// 400 if the URL becomes too long.
    pub fn make_canonical(uri: &mut Uri) -> Result<(), Problem> {
        let query = Query::of(uri);
        if !query.0.contains(['+', '%']) {
            return Ok(());
        }
        // The crate `form_urlencoded` decodes in the same way, but returns strings, which would
        // corrupt keys that are not UTF-8.
        let recode = |text: &str| {
            let bytes: Vec<u8> = percent_decode_str(&text.replace('+', " ")).collect();
            percent_encode(&bytes, CHARS_ESCAPED_IN_CANONICAL_FORM).to_string()
        };
        let pair = |(name, value)| format!("{}={}", recode(name), recode(value));
        let pairs: Vec<String> = query.options().map(pair).collect();
        let too_long = || {
            Problem::bad_request("Bad query")
                .detail("the URL has more than 64 KiB when its query is escaped")
                .hint("put long keys into the body of POST /txn")
        };
        let target = format!("{}?{}", uri.path(), pairs.join("&"));
        let mut parts = uri.clone().into_parts();
        parts.path_and_query = Some(target.try_into().map_err(|_| too_long())?);
        *uri = Uri::from_parts(parts).map_err(|_| too_long())?;
        Ok(())
    }

    /// Parses the value of `name` as a `T`. Returns `None` if the name is absent.
    ///
    /// # Errors
    /// 400, which names the option, if the value cannot be parsed.
    pub fn parse<T>(self, name: &'static str) -> Result<Option<T>, Problem>
    where
        T: FromStr,
        T::Err: Display,
    {
        let Some(value) = self.get(name) else { return Ok(None) };
        value.parse().map(Some).map_err(|error| {
            Problem::bad_request("Bad query").detail(format!("{name}={value}: {error}"))
        })
    }

    /// Parses a boolean option: `?name` and `?name=true` are true, and `?name=false` is false.
    /// Returns `default` if the name is absent.
    ///
    /// # Errors
    /// 400 for another value.
    pub fn flag(self, name: &'static str, default: bool) -> Result<bool, Problem> {
        match self.get(name) {
            Some("") => Ok(true),
            Some(_) => Ok(self.parse(name)?.unwrap_or(default)),
            None => Ok(default),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn canonical(query: &str) -> Uri {
        let mut uri = format!("/keys/a+b?{query}").parse().unwrap();
        Query::make_canonical(&mut uri).unwrap();
        uri
    }

    #[test]
    fn a_canonical_query_has_no_plus_and_no_escaped_names() {
        let uri = canonical("%70refix=a+b%2B%ff%&limit=%31&raw");
        assert_eq!(uri, "/keys/a+b?prefix=a%20b%2B%FF%25&limit=1&raw=");
        assert_eq!(Query::of(&uri).bytes("prefix").unwrap(), &b"a b+\xff%"[..]);
        let mut long = format!("/?a={}", "+".repeat(30_000)).parse().unwrap();
        assert_eq!(Query::make_canonical(&mut long).unwrap_err().status(), 400);
    }

    proptest! {
        #[test]
        fn any_bytes_come_back_from_a_standard_encoder(bytes in any::<Vec<u8>>()) {
            let written: String = form_urlencoded::byte_serialize(&bytes).collect();
            let uri = canonical(&format!("after={written}&limit=1"));
            prop_assert_eq!(Query::of(&uri).bytes("after").unwrap(), bytes);
        }

        #[test]
        fn any_query_means_what_the_standard_says(query in "[ab=&+%20-9F]{0,12}") {
            let uri = canonical(&query);
            let ours = Query::of(&uri).bytes("a");
            let theirs = form_urlencoded::parse(query.as_bytes()).find(|(name, _)| name == "a");
            prop_assert_eq!(ours.as_deref().map(String::from_utf8_lossy), theirs.map(|it| it.1));
        }
    }

    #[test]
    fn an_option_is_parsed_as_its_type() {
        let uri = "/get-values?from=17&consistency=stale&from=18".parse().unwrap();
        let query = Query::of(&uri);
        assert_eq!(query.parse::<u64>("from").unwrap(), Some(17));
        assert_eq!(query.get("consistency"), Some("stale"));
        assert_eq!(query.parse::<u64>("limit").unwrap(), None);
        assert_eq!(Query::of(&"/".parse().unwrap()), Query::default());
    }

    #[test]
    fn a_bad_option_is_400_and_named() {
        let uri = "/?limit=many&wait=maybe".parse().unwrap();
        let problem = Query::of(&uri).parse::<u64>("limit").unwrap_err();
        assert_eq!(problem.to_string(), "400 limit=many: invalid digit found in string");
        assert_eq!(Query::of(&uri).flag("wait", true).unwrap_err().status(), 400);
    }

    #[test]
    fn a_flag_without_a_value_is_true() {
        let uri = "/?verbose&forward=false&follow=true".parse().unwrap();
        let query = Query::of(&uri);
        assert!(query.flag("verbose", false).unwrap());
        assert!(!query.flag("forward", true).unwrap());
        assert!(query.flag("follow", false).unwrap());
        assert!(query.flag("wait", true).unwrap());
    }
}
