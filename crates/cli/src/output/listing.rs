//! Prints a listing that arrives in pages, with only one page in memory.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use super::exit::{Exit, Failure};
use super::{
    Format, print_bytes_unless_pipe_closed, print_response_body, print_untrusted_unless_pipe_closed,
};

/// One page of a listing.
#[derive(Debug)]
pub(crate) struct Page {
    /// The lines to print, already escaped. For `Format::Json`, the JSON object of the page.
    pub(crate) content: Vec<u8>,
    /// Whether the cluster has more items after this page.
    pub(crate) has_more: bool,
}

/// Prints the pages that `next_page` returns, until it returns `None` or the reader closes the
/// pipe. Returns whether text was cut off by a limit, which the caller must report.
///
/// For `Format::Json`, it prints one object that looks like a single page, with all items in the
/// array `items_field`. If a later page fails, the object stays unclosed, so that no parser takes
/// it for the whole listing.
pub(crate) async fn print_listing(
    format: Format,
    items_field: &'static str,
    mut next_page: impl AsyncFnMut() -> Result<Option<Page>, Failure>,
) -> Result<bool, Failure> {
    let mut json = (format == Format::Json).then(|| MergedPages::new(items_field));
    let mut has_more = false;
    loop {
        let page = match next_page().await {
            Ok(Some(page)) => page,
            Ok(None) => break,
            Err(failure) if has_more => {
                return Err(failure.with_headline("the list is not complete"));
            }
            Err(failure) if json.is_some() => {
                return print_response_body(Err(failure)).map(|()| false);
            }
            Err(failure) => return Err(failure),
        };
        has_more = page.has_more;
        let is_pipe_open = match &mut json {
            Some(json) => {
                let text = json.add(&page.content).map_err(|error| {
                    Failure::new(Exit::Error, format!("the response is not valid: {error}"))
                })?;
                print_untrusted_unless_pipe_closed(text.as_bytes())?
            }
            None => print_bytes_unless_pipe_closed(&page.content)?,
        };
        if !is_pipe_open {
            return Ok(false);
        }
    }
    let Some(json) = json else { return Ok(has_more) };
    print_untrusted_unless_pipe_closed(json.end().as_bytes()).map(|_| false)
}

/// Turns the JSON objects of several pages into the pieces of one object.
struct MergedPages {
    items_field: &'static str,
    /// The fields other than the items: `revision` of the first page, and the rest of the last
    /// page. `None` before the first page.
    other_fields: Option<BTreeMap<String, Box<RawValue>>>,
    has_items: bool,
}

impl MergedPages {
    const fn new(items_field: &'static str) -> Self {
        Self { items_field, other_fields: None, has_items: false }
    }

    /// Returns the text to print for `page`.
    fn add(&mut self, page: &[u8]) -> serde_json::Result<String> {
        let mut fields: BTreeMap<String, Box<RawValue>> = serde_json::from_slice(page)?;
        fields.remove("ok");
        let items = fields.remove(self.items_field);
        let items: Vec<&RawValue> =
            serde_json::from_str(items.as_deref().map_or("", RawValue::get))?;
        let mut text = match self.other_fields.take() {
            None => format!(r#"{{"ok":true,"{}":["#, self.items_field),
            Some(mut earlier) => {
                fields.extend(earlier.remove_entry("revision"));
                String::new()
            }
        };
        self.other_fields = Some(fields);
        for item in items {
            if self.has_items {
                text.push(',');
            }
            text.push_str(item.get());
            self.has_items = true;
        }
        Ok(text)
    }

    /// Returns the text that closes the object.
    fn end(self) -> String {
        let fields = self.other_fields.into_iter().flatten();
        let fields: Vec<String> =
            fields.map(|(name, value)| format!(",{name:?}:{value}")).collect();
        format!("]{}}}\n", fields.concat())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_become_one_object_with_the_first_revision_and_the_last_has_more() {
        let mut merged = MergedPages::new("locks");
        let pieces = [
            r#"{"ok":true,"has_more":true,"locks":[1,2],"revision":7}"#,
            r#"{"ok":true,"has_more":true,"locks":[3],"revision":8}"#,
            r#"{"ok":true,"has_more":false,"locks":[],"revision":9}"#,
        ]
        .map(|page| merged.add(page.as_bytes()).unwrap());
        assert_eq!(
            pieces.concat() + &merged.end(),
            "{\"ok\":true,\"locks\":[1,2,3],\"has_more\":false,\"revision\":7}\n"
        );
    }
}
