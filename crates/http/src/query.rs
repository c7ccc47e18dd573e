//! The options in the query of a URL, after the question mark.

use std::fmt::Display;
use std::str::FromStr;

use bytes::Bytes;
use hyper::Uri;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};

use super::problem::Problem;

/// What the canonical form of a query writes with `%`.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~')
    .remove(b'/')
    .remove(b':')
    .remove(b',');

/// The query of a request: `name=value` pairs, and names without a value.
///
/// It reads a query as all older nodes do: names as they are, and `+` as itself. So a port first
/// makes the query of a caller canonical. Then the check of rights, the handler and the learner
/// that it is forwarded to all see the same bytes, whatever their versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Query<'a>(&'a str);

impl<'a> Query<'a> {
    /// The query of `uri`; empty if there is none.
    #[must_use]
    pub fn of(uri: &'a Uri) -> Self {
        Self(uri.query().unwrap_or_default())
    }

    /// The value of `name` as it was sent: the first one if there are several, empty for a name
    /// without a value.
    #[must_use]
    pub fn get(self, name: &str) -> Option<&'a str> {
        self.options().find_map(|(found, value)| (found == name).then_some(value))
    }

    /// The bytes that the value of `name` stands for.
    #[doc(hidden)]
    #[must_use]
    pub fn bytes(self, name: &str) -> Option<Bytes> {
        Some(percent_decode_str(self.get(name)?).collect())
    }

    /// All names with their values, as they were sent. Skips empty names.
    #[doc(hidden)]
    pub fn options(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let pairs = self.0.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        pairs.filter(|(name, _)| !name.is_empty())
    }

    /// Decodes the query of `uri` by the URL standard, and writes it again without `+` and without
    /// needless escapes.
    ///
    /// # Errors
    /// 400 if the URL becomes too long.
    #[doc(hidden)]
    pub fn make_canonical(uri: &mut Uri) -> Result<(), Problem> {
        let query = Query::of(uri);
        if !query.0.contains(['+', '%']) {
            return Ok(());
        }
        // The crate `form_urlencoded` takes the same steps, but then makes text of a key's bytes.
        let recode = |text: &str| {
            let bytes: Vec<u8> = percent_decode_str(&text.replace('+', " ")).collect();
            percent_encode(&bytes, ESCAPED).to_string()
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

    /// The value of `name`, parsed as a `T`.
    ///
    /// # Errors
    /// 400 that names the option, if its value cannot be parsed.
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

    /// Whether `name` is on: `?name` and `?name=true` switch it on, `?name=false` switches it off.
    /// Without it, `default`.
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
    fn an_option_is_read_as_what_it_should_be() {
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
    fn a_bare_name_switches_on() {
        let uri = "/?verbose&forward=false&follow=true".parse().unwrap();
        let query = Query::of(&uri);
        assert!(query.flag("verbose", false).unwrap());
        assert!(!query.flag("forward", true).unwrap());
        assert!(query.flag("follow", false).unwrap());
        assert!(query.flag("wait", true).unwrap());
    }
}
