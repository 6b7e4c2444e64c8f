//! One table per resource that parses, renders and documents its settings.
//!
//! ```text
//! const SETTINGS: Table<Role> = Table::new(&[
//!     setting!("bind_secret_id", Flag, Role.binds_secret_id, "Whether a login needs a secret ID."),
//!     setting!("comment", Text, Role.comment, "A note for operators.").informational(),
//!     Setting::unstored(field("ocsp_enabled", Kind::Flag, "There is no OCSP client.").rejected()),
//! ]);
//! ```
//!
//! An enforced row cannot be declared without the code that stores its value.

use super::{Class, Field, Fields, Kind, VaultError};
use serde_json::Value;
use std::collections::BTreeMap;

/// The settings of the record type `R`.
pub struct Table<R: 'static>(&'static [Setting<R>]);

/// One row of a [`Table`].
pub struct Setting<R> {
    pub(super) field: Field,
    parse: Parse<R>,
    render: Option<fn(&R) -> Value>,
    when_empty: WhenEmpty,
}

/// Stores the request's value for the named field in the record, if the request sets it.
type Parse<R> = fn(&mut R, &Fields, &'static str) -> Result<(), VaultError>;

/// How an empty string, list or object is rendered. Vault differs from field to field.
#[derive(Clone, Copy)]
enum WhenEmpty {
    Rendered,
    Null,
    Omitted,
}

/// An enforced row that stores a field in a member of the record: `setting!(name, Codec, Record.member, about)`.
#[macro_export]
macro_rules! setting {
    ($name:expr, $codec:ty, $record:ident $(. $member:ident)+, $about:expr $(,)?) => {
        $crate::fields::Setting::<$record>::new(
            $crate::fields::field(
                $name,
                <$codec as $crate::fields::codec::Codec>::KIND,
                $about,
            ),
            |record, fields, name| {
                if let Some(value) = <$codec as $crate::fields::codec::Codec>::parse(fields, name)? {
                    record$(.$member)+ = value;
                }
                Ok(())
            },
            |record| <$codec as $crate::fields::codec::Codec>::render(&record$(.$member)+),
        )
    };
}
pub use setting;

impl<R> Setting<R> {
    /// A row with its own conversions. Prefer [`setting!`].
    pub const fn new(field: Field, parse: Parse<R>, render: fn(&R) -> Value) -> Self {
        Self {
            field,
            parse,
            render: Some(render),
            when_empty: WhenEmpty::Rendered,
        }
    }

    /// A row for an informational or rejected field that is neither stored nor rendered.
    pub const fn unstored(field: Field) -> Self {
        assert!(
            !matches!(field.class, Class::Enforced),
            "an enforced setting must be stored"
        );
        Self {
            field,
            parse: |_, _, _| Ok(()),
            render: None,
            when_empty: WhenEmpty::Rendered,
        }
    }

    /// See [`Field::informational`].
    pub const fn informational(mut self) -> Self {
        self.field = self.field.informational();
        self
    }

    /// See [`Field::without_effect`].
    pub const fn without_effect(mut self) -> Self {
        self.field = self.field.without_effect();
        self
    }

    /// Leaves the setting out of reads: a credential, or a deprecated name for another row.
    pub const fn write_only(mut self) -> Self {
        self.render = None;
        self.field = self.field.write_only();
        self
    }

    /// Renders an empty string, list or object as `null`.
    pub const fn null_if_empty(mut self) -> Self {
        self.when_empty = WhenEmpty::Null;
        self
    }

    /// Leaves an empty string, list or object, or a zero, out of reads.
    pub const fn omitted_if_empty(mut self) -> Self {
        self.when_empty = WhenEmpty::Omitted;
        self
    }

    fn render_entry(&self, record: &R) -> Option<(&'static str, Value)> {
        let value = self.render?(record);
        let is_empty = match &value {
            Value::String(text) => text.is_empty(),
            Value::Array(items) => items.is_empty(),
            Value::Object(members) => members.is_empty(),
            Value::Number(number) => number.as_u64() == Some(0),
            _ => false,
        };
        match self.when_empty {
            WhenEmpty::Null if is_empty => Some((self.field.name, Value::Null)),
            WhenEmpty::Omitted if is_empty => None,
            _ => Some((self.field.name, value)),
        }
    }
}

impl<R: 'static> Table<R> {
    pub const fn new(rows: &'static [Setting<R>]) -> Self {
        Self(rows)
    }

    /// The fields, for the route and for [`Fields::warnings`].
    pub fn fields(&self) -> Vec<Field> {
        self.0.iter().map(|row| row.field).collect()
    }

    /// The fields, for a route whose writes replace the whole record.
    pub fn replaced_fields(&self) -> Vec<Field> {
        self.0.iter().map(|row| row.field.reset_if_omitted()).collect()
    }

    /// Stores what the request sets, in the order of the rows, and leaves the other settings unchanged.
    pub fn update(&self, record: &mut R, fields: &Fields) -> Result<(), VaultError> {
        self.0.iter().try_for_each(|row| {
            fields.check_class(&row.field)?;
            (row.parse)(record, fields, row.field.name)
        })
    }

    /// Stores one setting from the request field `source`, which may be a deprecated name for it.
    pub fn update_one(
        &self,
        record: &mut R,
        setting: &str,
        fields: &Fields,
        source: &'static str,
    ) -> Result<(), VaultError> {
        let mut rows = self.0.iter().filter(|row| row.field.name == setting);
        rows.try_for_each(|row| (row.parse)(record, fields, source))
    }

    /// The record as a read returns it.
    pub fn render(&self, record: &R) -> BTreeMap<&'static str, Value> {
        self.0.iter().filter_map(|row| row.render_entry(record)).collect()
    }

    /// The settings as a write that restores the record sends them. A write ignores `null`, so empty ones have their type's form.
    pub fn writable(&self, record: &R) -> BTreeMap<&'static str, Value> {
        let is_stored = |field: &Field| matches!(field.class, Class::Enforced | Class::Informational);
        let rows = self.0.iter();
        rows.filter(|row| is_stored(&row.field) && !row.field.hints.is_create_only)
            .filter_map(|row| match (row.render?(record), row.field.kind) {
                (Value::Null, Kind::Texts) => Some((row.field.name, Value::Array(Vec::new()))),
                (value, _) => Some((row.field.name, value)),
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::{
            Kind,
            codec::{Count, Flag, Metadata, Millis, Text, Texts},
            field,
        },
        *,
    };
    use serde_json::json;

    #[derive(Default)]
    struct Example {
        label: String,
        names: Vec<String>,
        is_verbose: bool,
        limits: Limits,
        metadata: BTreeMap<String, String>,
    }

    #[derive(Default)]
    struct Limits {
        uses: u32,
        ttl_ms: u64,
    }

    const SETTINGS: Table<Example> = Table::new(&[
        setting!("label", Text, Example.label, "")
            .informational()
            .omitted_if_empty(),
        setting!("names", Texts, Example.names, "").null_if_empty(),
        setting!("verbose", Flag, Example.is_verbose, "").without_effect(),
        setting!("uses", Count, Example.limits.uses, ""),
        setting!("lease", Millis, Example.limits.ttl_ms, "").write_only(),
        setting!("ttl", Millis, Example.limits.ttl_ms, ""),
        setting!("metadata", Metadata, Example.metadata, ""),
        Setting::unstored(field("ocsp", Kind::Flag, "").rejected()),
    ]);

    fn apply_update(example: &mut Example, body: &Value) -> Result<(), VaultError> {
        SETTINGS.update(example, &Fields::read(body.to_string().as_bytes())?)
    }

    #[test]
    fn a_write_changes_only_what_it_sets() {
        let mut example = Example::default();
        let empty = json!({"names": null, "verbose": false, "uses": 0, "ttl": 0, "metadata": {}});
        assert_eq!(json!(SETTINGS.render(&example)), empty);
        let body = json!({"label": "a", "names": "b,c", "uses": "3", "lease": "1h", "metadata": ["k=v,w"]});
        apply_update(&mut example, &body).unwrap();
        apply_update(&mut example, &json!({"verbose": true, "ocsp": false})).unwrap();
        let expected = json!({
            "label": "a", "names": ["b", "c"], "verbose": true, "uses": 3, "ttl": 3600, "metadata": {"k": "v,w"},
        });
        assert_eq!(json!(SETTINGS.render(&example)), expected);
    }

    #[test]
    fn the_later_of_two_rows_for_one_member_wins() {
        let mut example = Example::default();
        apply_update(&mut example, &json!({"ttl": 1, "lease": 2})).unwrap();
        assert_eq!(example.limits.ttl_ms, 1_000);
    }

    #[test]
    fn an_error_names_its_field() {
        for (name, value) in [
            ("uses", json!(-1)),
            ("ttl", json!("-1s")),
            ("metadata", json!({"": "a"})),
            ("ocsp", json!(true)),
        ] {
            let updated = apply_update(&mut Example::default(), &json!({ name: value }));
            assert!(matches!(updated, Err(VaultError::Field { name: named, .. }) if named == name));
        }
    }
}
