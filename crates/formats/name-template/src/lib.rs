//! Vault's `username_template`: Go's template language with Vault's functions.
//!
//! Templates come from API callers, so their size, their output and every intermediate value are bounded, and loops and
//! nested templates are rejected.
//!
//! May depend on no other crate of the workspace.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod functions;
mod go_time;
mod syntax;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, sync::Arc};

use gotmpl::{MissingKey, Template, Value, parse::ListNode};

use crate::functions::Source;

/// The longest template.
pub const MAX_TEMPLATE_BYTES: usize = 4096;
/// The longest output, and the longest result of any function.
pub const MAX_OUTPUT_BYTES: usize = 4096;

const TEMPLATE_NAME: &str = "template";

/// Why a template is invalid or cannot be rendered. The message is meant for the template's author.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TemplateError(String);

impl From<gotmpl::TemplateError> for TemplateError {
    fn from(error: gotmpl::TemplateError) -> Self {
        match error {
            gotmpl::TemplateError::Exec(message) => Self(message),
            error => Self(error.to_string()),
        }
    }
}

/// A checked template.
#[derive(Clone, Debug)]
pub struct NameTemplate {
    tree: ListNode,
    fields: Vec<String>,
}

impl NameTemplate {
    /// Parses a template that may use `fields`, such as `DisplayName`, and renders it once with sample values.
    pub fn parse(source: &str, fields: &[&str]) -> Result<Self, TemplateError> {
        if source.len() > MAX_TEMPLATE_BYTES {
            return Err(TemplateError(format!(
                "the template is longer than {MAX_TEMPLATE_BYTES} bytes"
            )));
        }
        let template = Self {
            tree: syntax::parse(source, fields)?,
            fields: fields.iter().map(|field| (*field).to_owned()).collect(),
        };
        template.render_probe(&[], 0)?;
        Ok(template)
    }

    /// Renders the template with `(field, value)` pairs. The caller checks that the result is a valid name.
    pub fn render(&self, values: &[(&str, &str)]) -> Result<String, TemplateError> {
        self.execute(values.iter().copied(), Source::Live)
    }

    /// The start that generated names share when the `fixed` fields have these values, such as `v-`. It can be empty.
    ///
    /// The prefix is found by rendering with varied inputs, so it misses a branch that only one value of another field
    /// selects. It suits a report, and does not prove who created an account.
    pub fn prefix(&self, fixed: &[(&str, &str)]) -> Result<String, TemplateError> {
        let mut prefix = self.render_probe(fixed, 0)?;
        // With this many probes, their hashes do not share a first digit by chance.
        for probe in 1..8 {
            let name = self.render_probe(fixed, probe)?;
            let pairs = prefix.chars().zip(name.chars());
            prefix = pairs.take_while(|(a, b)| a == b).map(|(a, _)| a).collect();
        }
        Ok(prefix)
    }

    fn render_probe(&self, fixed: &[(&str, &str)], probe: u8) -> Result<String, TemplateError> {
        let sample = char::from(b'a' + probe).to_string().repeat(16);
        let samples = self.fields.iter().map(|field| (field.as_str(), sample.as_str()));
        self.execute(samples.chain(fixed.iter().copied()), Source::Probe(probe))
    }

    fn execute<'a>(
        &self,
        values: impl Iterator<Item = (&'a str, &'a str)>,
        source: Source,
    ) -> Result<String, TemplateError> {
        let values: BTreeMap<Arc<str>, Value> = values
            .map(|(field, value)| (field.into(), Value::String(value.into())))
            .collect();
        let output = Template::new("")
            .missing_key(MissingKey::Error)
            .funcs(functions::all(source))
            .add_parse_tree(TEMPLATE_NAME, self.tree.clone())
            .execute_template_to_string(TEMPLATE_NAME, &Value::Map(Arc::new(values)))?;
        if output.len() > MAX_OUTPUT_BYTES {
            return Err(TemplateError(format!(
                "the template's output is longer than {MAX_OUTPUT_BYTES} bytes"
            )));
        }
        Ok(output)
    }
}
