//! Reads and changes the fields of Kubernetes objects. A missing field reads as null or as empty.

use serde_json::{Map, Value};

/// Returns the value at the JSON `pointer`.
pub(crate) fn value_at<'o>(value: &'o Value, pointer: &str) -> &'o Value {
    value.pointer(pointer).unwrap_or(&Value::Null)
}

pub(crate) fn text_at<'o>(value: &'o Value, pointer: &str) -> &'o str {
    value_at(value, pointer).as_str().unwrap_or_default()
}

pub(crate) fn number_at(value: &Value, pointer: &str) -> u64 {
    value_at(value, pointer).as_u64().unwrap_or_default()
}

pub(crate) fn array_at<'o>(value: &'o Value, pointer: &str) -> &'o [Value] {
    value_at(value, pointer).as_array().map_or(&[], Vec::as_slice)
}

pub(crate) fn array_at_mut<'o>(value: &'o mut Value, pointer: &str) -> &'o mut [Value] {
    value.pointer_mut(pointer).and_then(Value::as_array_mut).map_or(&mut [], Vec::as_mut_slice)
}

pub(crate) fn kind_of(object: &Value) -> &str {
    text_at(object, "/kind")
}

pub(crate) fn name_of(object: &Value) -> &str {
    text_at(object, "/metadata/name")
}

/// Returns the `resourceVersion` of `object`, which changes with every write.
pub(crate) fn version_of(object: &Value) -> &str {
    text_at(object, "/metadata/resourceVersion")
}

/// Returns the annotation `key` of `object`, or of a pod template.
pub(crate) fn annotation<'o>(object: &'o Value, key: &str) -> Option<&'o str> {
    value_at(object, "/metadata/annotations").get(key)?.as_str()
}

/// Sets the field at `path`, and creates the objects on the way to it.
pub(crate) fn set(value: &mut Value, path: &[&str], new: impl Into<Value>) {
    let mut field = value;
    for key in path {
        if !field.is_object() {
            *field = Value::Object(Map::new());
        }
        let Value::Object(fields) = field else { return };
        field = fields.entry(*key).or_insert(Value::Null);
    }
    *field = new.into();
}

/// Removes each field of the object at `pointer` whose key `is_unwanted`.
pub(crate) fn remove_fields(value: &mut Value, pointer: &str, is_unwanted: impl Fn(&str) -> bool) {
    if let Some(Value::Object(fields)) = value.pointer_mut(pointer) {
        fields.retain(|key, _| !is_unwanted(key));
    }
}

/// Returns the keys whose values differ between two JSON objects.
pub(crate) fn differing_keys<'o>(one: &'o Value, other: &'o Value) -> Vec<&'o str> {
    let keys = |object: &'o Value| object.as_object().into_iter().flat_map(Map::keys);
    let all = keys(one).chain(keys(other).filter(|key| one.get(key).is_none()));
    all.filter(|key| one.get(key) != other.get(key)).map(String::as_str).collect()
}

/// Returns the path of the first field in which two values differ, such as `.spec.ports[0].port`.
pub(crate) fn first_difference(one: &Value, other: &Value) -> Option<String> {
    if let Some(key) = differing_keys(one, other).first() {
        let field = |value: &Value| value.get(key).cloned().unwrap_or_default();
        let rest = first_difference(&field(one), &field(other)).unwrap_or_default();
        return Some(format!(".{key}{rest}"));
    }
    if let (Value::Array(ones), Value::Array(others)) = (one, other)
        && ones.len() == others.len()
    {
        return ones.iter().zip(others).enumerate().find_map(|(index, (one, other))| {
            Some(format!("[{index}]{}", first_difference(one, other)?))
        });
    }
    (one != other).then(String::new)
}
