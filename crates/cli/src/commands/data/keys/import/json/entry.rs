//! Decodes the JSON object of one key.
//!
//! paxosd, etcd and Consul all name their fields `key` and `value`, but paxosd writes text where
//! the others write base64. So the other fields decide how these two are decoded.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use paxosd_etcd::messages::KeyValue;
use serde_json::{Map, Value};

/// The hint for input in no known format.
pub(super) const FORMATS_HINT: &str = "import the unchanged output of `paxosd keys export`, \
    `etcdctl get -w json` or `consul kv export`, or lines such as {\"key\": \"a\", \"value\": \
    \"1\"}, with `key_base64` and `value_base64` for base64";

/// A key of the input.
#[derive(Debug)]
pub(crate) struct ParsedKey {
    pub(crate) key: KeyValue,
    /// The TTL of the key's lease in seconds, if the input has it.
    pub(crate) ttl: Option<i64>,
    pub(crate) source: Source,
}

/// What has written the JSON of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// `paxosd keys export`, or a person. Only this format has the TTLs of leases.
    Export,
    /// `GET /keys`, or a command that prints its response.
    Listing,
    /// etcd's range response, in which an empty value is omitted.
    Etcd { has_value: bool },
    /// `consul kv export`. Consul stores a number with each key, for which paxosd has no place.
    Consul { flags: u64 },
}

/// Where in the input an object stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    TopLevel,
    /// In an array at the top level.
    Array,
    /// In the array `keys` of a page.
    Page,
    /// In the array `kvs` of a page.
    EtcdPage,
}

/// Why the input cannot be imported, and what to do about it.
#[derive(Debug)]
pub(super) struct Rejection {
    pub(super) why: String,
    pub(super) hint: &'static str,
}

impl Rejection {
    pub(super) fn new(why: impl Into<String>, hint: &'static str) -> Self {
        Self { why: why.into(), hint }
    }
}

/// Decodes the key with these `fields`.
pub(super) fn parse_key(fields: Map<String, Value>, place: Place) -> Result<ParsedKey, Rejection> {
    let fields = Fields(fields);
    let parsed = if place == Place::EtcdPage || fields.has_any(&["create_revision", "mod_revision"])
    {
        parse_etcd_key(fields)
    } else if fields.has_any(&["flags"]) {
        parse_consul_key(fields)
    } else {
        parse_paxosd_key(fields, place)
    }?;
    if parsed.key.key.is_empty() {
        return Err(Rejection::new("the key is empty", FORMATS_HINT));
    }
    Ok(parsed)
}

fn parse_paxosd_key(mut fields: Fields, place: Place) -> Result<ParsedKey, Rejection> {
    if fields.has_any(&["folder"]) {
        return Err(Rejection::new("it lists a folder", "`paxosd keys export` prints all keys"));
    }
    // Consul's export is an array too, and may have lost its `flags` on the way.
    if place == Place::Array && !fields.has_any(&["revision", "key_base64", "value_base64"]) {
        return Err(Rejection::new(
            "it is not clear whether the values of this array are text or base64",
            "for text, write the objects one after another, without the array; for base64, rename \
             `value` to `value_base64`",
        ));
    }
    let is_listed = place == Place::Page || fields.has_any(&["time", "caller", "cause"]);
    let key = fields.text_or_base64("key")?;
    let value = fields.text_or_base64("value")?;
    let create_revision = fields.number("created_revision")?.unwrap_or(0);
    let lease = fields.number("lease")?.unwrap_or(0);
    let ttl = fields.number("ttl")?;
    fields.reject_all_but(&["revision", "version", "time", "caller", "cause"])?;
    let value = value.ok_or_else(|| {
        let hint = "each key needs `value` or `value_base64`; `paxosd keys export` and `paxosd \
                    keys list --values -o json` print them";
        Rejection::new("a key has no value", hint)
    })?;
    if ttl.is_some_and(|ttl| ttl < 1 || lease == 0) {
        let why = "`ttl` must be at least 1, and needs the id of a `lease` beside it";
        return Err(Rejection::new(why, FORMATS_HINT));
    }
    let key = key.unwrap_or_default();
    Ok(ParsedKey {
        key: KeyValue { key, create_revision, value, lease, ..KeyValue::default() },
        ttl,
        source: if is_listed { Source::Listing } else { Source::Export },
    })
}

fn parse_etcd_key(mut fields: Fields) -> Result<ParsedKey, Rejection> {
    let key = fields.base64("key")?.unwrap_or_default();
    let value = fields.base64("value")?;
    let create_revision = fields.number("create_revision")?.unwrap_or(0);
    let lease = fields.number("lease")?.unwrap_or(0);
    fields.reject_all_but(&["mod_revision", "version"])?;
    let source = Source::Etcd { has_value: value.is_some() };
    let value = value.unwrap_or_default();
    let key = KeyValue { key, create_revision, value, lease, ..KeyValue::default() };
    Ok(ParsedKey { key, ttl: None, source })
}

fn parse_consul_key(mut fields: Fields) -> Result<ParsedKey, Rejection> {
    let key = fields.text("key")?.unwrap_or_default().into();
    let value = fields.base64("value")?;
    let flags = fields.number("flags")?.unwrap_or(0);
    fields.reject_all_but(&[])?;
    let value = value.ok_or_else(|| Rejection::new("a key has no value", FORMATS_HINT))?;
    let key = KeyValue { key, value, ..KeyValue::default() };
    Ok(ParsedKey { key, ttl: None, source: Source::Consul { flags } })
}

/// The fields of a key that have not been read yet. Reading a field removes it.
struct Fields(Map<String, Value>);

impl Fields {
    fn has_any(&self, names: &[&str]) -> bool {
        names.iter().any(|name| self.0.contains_key(*name))
    }

    fn text(&mut self, name: &str) -> Result<Option<String>, Rejection> {
        let Some(value) = self.0.remove(name) else { return Ok(None) };
        let Value::String(text) = value else {
            return Err(Rejection::new(format!("`{name}` must be a string"), FORMATS_HINT));
        };
        Ok(Some(text))
    }

    fn base64(&mut self, name: &str) -> Result<Option<Bytes>, Rejection> {
        let decoded = self.text(name)?.map(|text| STANDARD.decode(text).map(Bytes::from));
        decoded.transpose().map_err(|error| {
            Rejection::new(format!("`{name}` is not base64 ({error})"), FORMATS_HINT)
        })
    }

    /// Reads the field `name`, or the field of that name with the suffix `_base64`.
    fn text_or_base64(&mut self, name: &str) -> Result<Option<Bytes>, Rejection> {
        match (self.text(name)?, self.base64(&format!("{name}_base64"))?) {
            (Some(_), Some(_)) => {
                let why = format!("a key has both `{name}` and `{name}_base64`");
                Err(Rejection::new(why, FORMATS_HINT))
            }
            (text, decoded) => Ok(text.map(Bytes::from).or(decoded)),
        }
    }

    /// Reads a whole number. It may be in quotes, as etcd's HTTP API writes it.
    fn number<T: std::str::FromStr>(&mut self, name: &str) -> Result<Option<T>, Rejection> {
        let Some(value) = self.0.remove(name) else { return Ok(None) };
        let digits = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        digits.parse().map(Some).map_err(|_| {
            Rejection::new(format!("`{name}` must be a whole number"), "correct or omit the field")
        })
    }

    /// Rejects any remaining field that is not `ignored`. It may be a misspelled `lease`, and
    /// ignoring that would create a key that never expires.
    fn reject_all_but(&self, ignored: &[&str]) -> Result<(), Rejection> {
        let Some(name) = self.0.keys().find(|name| !ignored.contains(&name.as_str())) else {
            return Ok(());
        };
        Err(Rejection::new(format!("a key has no field `{}`", name.escape_debug()), FORMATS_HINT))
    }
}
