//! The JSON field that shows the name of an event beside its value.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use paxosd_core::kv::Named;
use serde::Serialize;

/// The name of an event, as `key` if it is text, and otherwise as `key_base64`. A value without a
/// name has neither field. Flatten this type into the object that shows the value.
#[derive(Debug, Clone, Default, Serialize)]
pub struct KeyField {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
}

impl KeyField {
    /// Returns the field for `name`.
    #[must_use]
    pub fn of(name: &[u8]) -> Self {
        match str::from_utf8(name) {
            Ok(text) => Self { key: Some(text.to_owned()), key_base64: None },
            Err(_) => Self { key: None, key_base64: Some(STANDARD.encode(name)) },
        }
    }

    /// Returns the field for a value in its stored form, together with the JSON of that value.
    #[must_use]
    pub fn split(stored: &[u8]) -> (Self, &[u8]) {
        Named::split(stored)
            .map_or((Self::default(), stored), |(name, json)| (Self::of(name), json))
    }

    /// Returns whether the value has a name.
    #[must_use]
    pub const fn is_present(&self) -> bool {
        self.key.is_some() || self.key_base64.is_some()
    }

    /// Returns the field as JSON, without the braces of an object.
    pub(super) fn to_json_member(&self) -> String {
        let mut object = serde_json::to_string(self).expect("strings have a JSON form");
        object.pop();
        object.remove(0);
        object
    }
}
