//! Finds the keys in a sequence of JSON documents, without holding a whole document in memory.
//!
//! A document is one key, an array of keys, or a page: an object with an array `keys` (paxosd) or
//! `kvs` (etcd). White space does not matter, so a document may be one line or many.

use std::fmt;
use std::io::Read;
use std::ops::ControlFlow;

use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

use super::entry::{FORMATS_HINT, ParsedKey, Place, Rejection, parse_key};
use crate::output::exit::{Exit, Failure};

/// Passes each key of `input` to `visit`, until `visit` breaks or the input ends.
pub(super) fn for_each_key(
    input: impl Read,
    visit: &mut dyn FnMut(ParsedKey) -> ControlFlow<()>,
) -> Result<(), Failure> {
    let mut json = serde_json::Deserializer::from_reader(input);
    let mut sink = Sink { visit, hint: None };
    // `end` fails, and consumes only white space, if another document follows.
    while json.end().is_err() {
        let item = Item { sink: &mut sink, place: Place::TopLevel };
        if let Err(error) = item.deserialize(&mut json) {
            let usual_hint =
                if error.is_eof() { "the input is cut off; export it again" } else { FORMATS_HINT };
            let failure = Failure::new(Exit::Error, error.to_string());
            return Err(failure.hint(sink.hint.unwrap_or(usual_hint)));
        }
    }
    Ok(())
}

/// Receives what the parser finds.
struct Sink<'a> {
    visit: &'a mut dyn FnMut(ParsedKey) -> ControlFlow<()>,
    /// The hint of the rejection that has stopped the parser. Serde's errors carry only a message.
    hint: Option<&'static str>,
}

impl Sink<'_> {
    fn reject<E: de::Error>(&mut self, rejection: Rejection) -> E {
        self.hint = Some(rejection.hint);
        E::custom(rejection.why)
    }
}

/// Parses one JSON value: a key, or at the top level also an array or a page.
struct Item<'a, 'b> {
    sink: &'a mut Sink<'b>,
    place: Place,
}

impl<'de> DeserializeSeed<'de> for Item<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        if self.place == Place::TopLevel {
            json.deserialize_any(self)
        } else {
            json.deserialize_map(self)
        }
    }
}

impl<'de> Visitor<'de> for Item<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<(), A::Error> {
        Items { sink: self.sink, place: Place::Array }.visit_seq(items)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<(), A::Error> {
        let is_top_level = self.place == Place::TopLevel;
        let mut fields = Map::new();
        let mut is_page = false;
        while let Some(name) = object.next_key::<String>()? {
            if is_top_level && let Some(place) = place_of_items_in(&name) {
                is_page = true;
                object.next_value_seed(Items { sink: self.sink, place })?;
            } else if fields.contains_key(&name) {
                let name = name.escape_debug();
                return Err(de::Error::custom(format!("the field `{name}` appears twice")));
            } else {
                fields.insert(name, object.next_value()?);
            }
        }
        if fields.remove("ok").is_some_and(|ok| ok != true) {
            let why = "it is the response to a failed request";
            return Err(self.sink.reject(Rejection::new(why, "read the keys again")));
        }
        // etcd omits `kvs` if it has found no key.
        if is_page || is_top_level && fields.contains_key("header") {
            return check_page(&fields).map_err(|rejection| self.sink.reject(rejection));
        }
        let key = parse_key(fields, self.place).map_err(|rejection| self.sink.reject(rejection))?;
        match (self.sink.visit)(key) {
            ControlFlow::Continue(()) => Ok(()),
            ControlFlow::Break(()) => Err(de::Error::custom("the import has stopped")),
        }
    }
}

/// Parses an array of keys.
struct Items<'a, 'b> {
    sink: &'a mut Sink<'b>,
    place: Place,
}

impl<'de> DeserializeSeed<'de> for Items<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        json.deserialize_seq(self)
    }
}

impl<'de> Visitor<'de> for Items<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array of keys")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        while items.next_element_seed(Item { sink: self.sink, place: self.place })?.is_some() {}
        Ok(())
    }
}

/// Returns the place of the keys in the field `name` of a page, or `None` for any other field.
fn place_of_items_in(name: &str) -> Option<Place> {
    match name {
        "keys" => Some(Place::Page),
        "kvs" => Some(Place::EtcdPage),
        _ => None,
    }
}

/// Checks the `fields` of a page other than its keys. Rejects a page that is not the whole result.
fn check_page(fields: &Map<String, Value>) -> Result<(), Rejection> {
    for (name, value) in fields {
        let hint = match name.as_str() {
            "revision" | "header" | "count" => continue,
            "has_more" | "more" if *value == false => continue,
            "has_more" => {
                "`paxosd keys export PREFIX` prints all keys; to import only this page, remove \
                 its field `has_more`"
            }
            "more" => {
                "read the keys from etcd without a limit; to import only this page, remove its \
                 field `more`"
            }
            _ => {
                let why = format!("a page of keys has no field `{}`", name.escape_debug());
                return Err(Rejection::new(why, FORMATS_HINT));
            }
        };
        return Err(Rejection::new("more keys follow the page that ends", hint));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_format_yields_the_same_key() {
        for text in [
            r#"{"key":"a","value":"blue"}"#,
            "{\r\n  \"key\": \"a\",\r\n  \"value_base64\": \"Ymx1ZQ==\"\r\n}\r\n",
            r#"{"ok":true,"key":"a","value":"blue","revision":2,"caller":"me","time":"now"}"#,
            r#"{"ok":true,"has_more":false,"keys":[{"key":"a","value":"blue"}],"revision":2}"#,
            r#"[{"key":"a","value":"blue","revision":2}]"#,
            r#"{"header":{},"kvs":[{"key":"YQ==","mod_revision":2,"value":"Ymx1ZQ=="}],"count":1}"#,
            r#"{"header":{}} {"kvs":[{"key":"YQ==","create_revision":"2","value":"Ymx1ZQ=="}]}"#,
            r#"{"key":"YQ==","create_revision":2,"mod_revision":2,"value":"Ymx1ZQ=="}"#,
            r#"[{"key":"a","flags":0,"value":"Ymx1ZQ=="}]"#,
            r#"{"key":"a","flags":18446744073709551615,"value":"Ymx1ZQ=="}"#,
        ] {
            let keys = parse(text).unwrap();
            let pairs: Vec<_> = keys.iter().map(|it| [&it.key.key, &it.key.value]).collect();
            assert_eq!(pairs, [["a", "blue"]], "{text}");
        }
    }

    #[test]
    fn a_key_keeps_its_lease() {
        let text = r#"{"key":"a","value":"","lease":7,"ttl":30}
            {"kvs":[{"key":"YQ==","lease":7587869753155676421}]}"#;
        let leases: Vec<_> = parse(text).unwrap().iter().map(|it| (it.key.lease, it.ttl)).collect();
        assert_eq!(leases, [(7, Some(30)), (7_587_869_753_155_676_421, None)]);
    }

    #[test]
    fn input_that_would_write_something_else_is_refused() {
        for (text, why) in [
            (r#"{"key":"a"}"#, "no value"),
            (r#"{"key":"a","value":null}"#, "`value` must be a string"),
            (r#"{"key":"a","value":1}"#, "`value` must be a string"),
            (r#"{"key":"a","value":"1","value":"2"}"#, "appears twice"),
            (r#"{"key":"a","value":"1","value_base64":""}"#, "both `value` and"),
            (r#"{"key":"","value":""}"#, "the key is empty"),
            (r#"{"key":"a","value":"1","ttl":30}"#, "needs the id of a `lease`"),
            (r#"{"key":"a","value":"1","lease":null}"#, "`lease` must be a whole number"),
            (r#"{"key":"a","value":"1","expires":30}"#, "no field `expires`"),
            (r#"{"key":"a","value":"cut"#, "cut off"),
            (r#"{"keys":[{"key":"a","value":"1"}"#, "cut off"),
            (r#"["a",null,"1"]"#, "expected a JSON object"),
            (r#"[{"key":"a","value":"Ymx1ZQ=="}]"#, "text or base64"),
            (r#"[{"key":"a","flags":0,"value":"blue!"}]"#, "not base64"),
            (r#"{"keys":[{"key":"a/","folder":true}]}"#, "a folder"),
            (r#"{"keys":[],"has_more":true}"#, "more keys follow"),
            (r#"{"kvs":[],"more":true}"#, "more keys follow"),
            (r#"{"keys":[],"next":1}"#, "no field `next`"),
            (r#"{"ok":false,"error":"No leader"}"#, "failed request"),
        ] {
            let error = parse(text).unwrap_err().to_string();
            assert!(error.contains(why), "{text}: {error}");
        }
    }

    fn parse(text: &str) -> Result<Vec<ParsedKey>, Failure> {
        let mut keys = Vec::new();
        for_each_key(text.as_bytes(), &mut |key| {
            keys.push(key);
            ControlFlow::Continue(())
        })?;
        Ok(keys)
    }
}
