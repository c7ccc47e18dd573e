//! Pretty-prints JSON: with `?pretty`, each field of a response is on its own line.

use bytes::Bytes;

/// The deepest nesting level that is indented. Deeper levels stay on one line, because callers
/// control the depth of their values, and the total indentation would grow quadratically with it.
const INDENTED_DEPTH_MAX: usize = 16;

/// Returns `json` with each field and element on its own line, indented by two spaces for each
/// level. The order of the fields is preserved. `json` must be valid.
pub(super) fn indented(json: &[u8]) -> Bytes {
    let mut text = Vec::with_capacity(json.len() * 2);
    let mut depth = 0;
    let mut in_string = false;
    let mut is_escaped = false;
    let mut previous_byte = 0;
    for &byte in json {
        if in_string {
            in_string = is_escaped || byte != b'"';
            is_escaped = !is_escaped && byte == b'\\';
            text.push(byte);
            continue;
        }
        let breaks_lines = depth <= INDENTED_DEPTH_MAX;
        match byte {
            // Drop the existing whitespace: stored values keep whatever formatting their writer
            // sent.
            _ if byte.is_ascii_whitespace() => continue,
            b'}' | b']' => {
                depth -= 1;
                if breaks_lines && !matches!(previous_byte, b'{' | b'[') {
                    push_newline_and_indent(&mut text, depth);
                }
            }
            _ if breaks_lines && matches!(previous_byte, b'{' | b'[') => {
                push_newline_and_indent(&mut text, depth);
            }
            _ => {}
        }
        text.push(byte);
        match byte {
            b'"' => in_string = true,
            b'{' | b'[' => depth += 1,
            b',' if breaks_lines => push_newline_and_indent(&mut text, depth),
            b':' => text.push(b' '),
            _ => {}
        }
        previous_byte = byte;
    }
    text.into()
}

fn push_newline_and_indent(text: &mut Vec<u8>, depth: usize) {
    text.push(b'\n');
    text.resize(text.len() + 2 * depth, b' ');
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::Value;

    use super::*;

    fn any_json() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::from),
            any::<i64>().prop_map(Value::from),
            "[a{}\\[\\],: \"\\\\\n\u{e9}]{0,6}".prop_map(Value::from),
        ];
        leaf.prop_recursive(4, 32, 4, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
                prop::collection::btree_map("[a{\",:\\\\]{0,3}", inner, 0..4)
                    .prop_map(|fields| Value::Object(fields.into_iter().collect())),
            ]
        })
    }

    #[test]
    fn deep_levels_take_no_more_space() {
        let added = |depth: usize| {
            let text = format!("{}2{}", "[1,".repeat(depth), "]".repeat(depth));
            let pretty = String::from_utf8(indented(text.as_bytes()).into()).unwrap();
            assert_eq!(pretty.replace([' ', '\n'], ""), text);
            pretty.len() - text.len()
        };
        assert_eq!(added(1000), added(INDENTED_DEPTH_MAX));
    }

    proptest! {
        #[test]
        fn the_output_equals_that_of_serde_json(value in any_json()) {
            let text = serde_json::to_string(&value).unwrap();
            let pretty = serde_json::to_string_pretty(&value).unwrap();
            prop_assert_eq!(indented(text.as_bytes()), pretty.as_bytes());
            prop_assert_eq!(indented(pretty.as_bytes()), pretty.as_bytes());
        }
    }
}
