//! The templates of `--template`: Go's template language, over the selected variables and nothing else.
//!
//! The library's errors can quote a value and name no line, so they are never shown as they are.

mod functions;
mod syntax;

use crate::{CliError, reference::check_variable_name};
use conclave_files::text;
use functions::Rendering;
use gotmpl::{MissingKey, TemplateError, Value, parse::ListNode};
use std::{
    collections::BTreeSet,
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
};
use zeroize::Zeroizing;

const TEMPLATE_BYTES_MAX: u64 = 1 << 20;
/// The longest output, and the longest result of a function.
const OUTPUT_BYTES_MAX: usize = 4 << 20;
/// For all loops of a rendering together.
const ITERATIONS_MAX: u64 = 100_000;
const TREE_NAME: &str = "template";

/// One `--template` of `run`.
#[derive(Clone, Debug)]
pub(crate) struct TemplateOption {
    pub variable: String,
    pub path: PathBuf,
}

/// A template whose syntax has been checked.
pub(crate) struct Template {
    path: PathBuf,
    tree: ListNode,
    /// The variables that it names.
    pub variables: BTreeSet<String>,
}

/// Bounded text that leaves no plaintext behind when it grows.
#[derive(Default)]
struct Output(Zeroizing<String>);

impl TemplateOption {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let parts = text.split_once('=').filter(|(_, path)| !path.is_empty());
        let (variable, path) = parts.ok_or("expected NAME=FILE, such as CONFIG=app.conf.tmpl")?;
        check_variable_name(variable)?;
        Ok(Self {
            variable: variable.to_owned(),
            path: path.into(),
        })
    }
}

impl Template {
    pub(crate) fn read(path: &Path) -> Result<Self, CliError> {
        let source =
            text::read(path, TEMPLATE_BYTES_MAX).map_err(|error| CliError::Invalid(error.to_string()))?;
        let (tree, variables) =
            syntax::parse(&source).map_err(|(line, reason)| error_at(path, line, &reason))?;
        Ok(Self {
            path: path.to_owned(),
            tree,
            variables,
        })
    }

    /// Of two variables with the same name, the later one applies.
    pub(crate) fn render(&self, variables: &[(&str, &[u8])]) -> Result<Zeroizing<String>, CliError> {
        let rendering = Arc::new(Rendering::new());
        let values = variables
            .iter()
            .map(|(name, value)| (Arc::from(*name), rendering.variable(value)));
        let values = Value::Map(Arc::new(values.collect()));
        let mut output = Output::default();
        let result = gotmpl::Template::new("")
            .missing_key(MissingKey::Error)
            .max_range_iters(ITERATIONS_MAX)
            .funcs(functions::all(&rendering))
            .add_parse_tree(TREE_NAME, self.tree.clone())
            .execute_template_fmt(&mut output, TREE_NAME, &values);
        let Err(error) = result else {
            return Ok(output.0);
        };
        let (line, failure) = rendering.position();
        let reason = failure.unwrap_or_else(|| match error {
            TemplateError::MissingKey { key } => format!("no selected secret sets the variable {key}"),
            TemplateError::UndefinedVariable(name) => format!("{name} is not defined"),
            TemplateError::RangeIterLimit => format!("the loops have more than {ITERATIONS_MAX} iterations"),
            TemplateError::Write => format!("the output has more than {OUTPUT_BYTES_MAX} bytes"),
            _ => "an operand has the wrong type, or a function the wrong arguments".to_owned(),
        });
        Err(error_at(&self.path, line, &reason))
    }
}

impl fmt::Write for Output {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let length = self.0.len() + text.len();
        if length > OUTPUT_BYTES_MAX {
            return Err(fmt::Error);
        }
        if length > self.0.capacity() {
            let mut larger = Zeroizing::new(String::with_capacity(length.next_power_of_two()));
            larger.push_str(&self.0);
            self.0 = larger;
        }
        self.0.push_str(text);
        Ok(())
    }
}

fn error_at(path: &Path, line: usize, reason: &str) -> CliError {
    CliError::Invalid(format!("{}, line {line}: {reason}", path.display()))
}
