//! What a form needs to know about a field, in addition to its type and class. The OpenAPI document serves it.
//!
//! Hints only describe what a handler does. They validate nothing.

use super::{Field, Setting};
use serde_json::Value;

/// The hints of one field.
#[derive(Clone, Copy)]
pub struct FormHints {
    default_json: Option<&'static str>,
    choices: &'static [&'static str],
    format: Option<&'static str>,
    replaced_by: Option<&'static str>,
    is_deprecated: bool,
    is_required: bool,
    is_secret: bool,
    is_write_only: bool,
    pub(super) is_create_only: bool,
    is_reset_if_omitted: bool,
}

impl FormHints {
    pub(super) const NONE: Self = Self {
        default_json: None,
        choices: &[],
        format: None,
        replaced_by: None,
        is_deprecated: false,
        is_required: false,
        is_secret: false,
        is_write_only: false,
        is_create_only: false,
        is_reset_if_omitted: false,
    };

    /// Adds the hints to the field's OpenAPI schema. Those of a list's items go into `items`.
    pub fn add_to_schema(&self, schema: &mut Value) {
        if let Some(json) = self.default_json {
            schema["default"] = serde_json::from_str(json).expect("a field's default is JSON");
        }
        if let Some(name) = self.replaced_by {
            schema["x-conclave-replaced-by"] = name.into();
        }
        for (key, is_set) in [
            ("deprecated", self.is_deprecated),
            ("writeOnly", self.is_write_only),
            ("x-conclave-required", self.is_required),
            ("x-conclave-secret", self.is_secret),
            ("x-conclave-create-only", self.is_create_only),
            ("x-conclave-reset-if-omitted", self.is_reset_if_omitted),
        ] {
            if is_set {
                schema[key] = true.into();
            }
        }
        let item = match schema.get("items") {
            Some(_) => &mut schema["items"],
            None => schema,
        };
        if !self.choices.is_empty() {
            item["enum"] = self.choices.into();
        }
        if let Some(format) = self.format {
            item["format"] = format.into();
        }
    }
}

/// Defines each builder method for both [`Field`] and [`Setting`].
macro_rules! hint_setters {
    ($($(#[$documentation:meta])* fn $name:ident($($argument:ident: $kind:ty)?) { $($hint:ident = $value:expr),+ })*) => {
        impl Field {$(
            $(#[$documentation])*
            pub const fn $name(mut self $(, $argument: $kind)?) -> Self {
                $(self.hints.$hint = $value;)+
                self
            }
        )*}

        impl<R> Setting<R> {$(
            $(#[$documentation])*
            pub const fn $name(mut self $(, $argument: $kind)?) -> Self {
                self.field = self.field.$name($($argument)?);
                self
            }
        )*}
    };
}

hint_setters! {
    /// Gives the value that a new record has, as JSON, if that is not the empty value of the field's type.
    fn default_json(json: &'static str) { default_json = Some(json) }

    /// Gives the values to choose from. The handler may also accept other spellings of them.
    fn one_of(choices: &'static [&'static str]) { choices = choices }

    /// Gives the format of a text: `pem` or `duration`.
    fn format(format: &'static str) { format = Some(format) }

    /// Marks a field that new records should not use.
    fn deprecated() { is_deprecated = true }

    /// Marks a deprecated name of another field.
    fn replaced_by(name: &'static str) { is_deprecated = true, replaced_by = Some(name) }

    /// Marks a field that a new record needs.
    fn required() { is_required = true }

    /// Marks a credential. No read returns it.
    fn secret() { is_secret = true, is_write_only = true }

    /// Marks a field that applies only to the write that creates the record.
    fn create_only() { is_create_only = true }

    /// Marks a field that a write without it resets to its default.
    fn reset_if_omitted() { is_reset_if_omitted = true }
}

impl Field {
    /// Marks a field that no read returns.
    pub(super) const fn write_only(mut self) -> Self {
        self.hints.is_write_only = true;
        self
    }
}
