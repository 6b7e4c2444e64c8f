//! Which secrets a command reads, and the variables that they set unless `--env` or `--file` does.
//!
//! Each prefix, `--fields-of` and references file is a layer. Two layers must not set one variable, unless later ones
//! are allowed to override earlier ones.

use crate::{
    CliError,
    reference::{Assignment, Reference},
    stores::Stores,
};
use conclave_client::{Omission, OmissionReason};
use conclave_env::{
    EnvError,
    names::{self, Objects, Variable},
    reserved::is_reserved_variable,
};
use conclave_types::name::matches_glob;
use std::collections::{BTreeMap, BTreeSet};

/// The values that were read, by the secret's name.
pub(crate) type Secrets<'a> = BTreeMap<&'a str, &'a [u8]>;

/// The secrets that the options and the project file ask for.
#[derive(Default)]
pub(crate) struct Selection {
    pub layers: Vec<Layer>,
    /// Whether a later layer overrides an earlier one.
    pub is_overriding: bool,
    /// Globs of the variables, secrets and directories that the layers leave out.
    pub excluded: Vec<String>,
    /// The reserved variables that the layers may set.
    pub allowed: Vec<String>,
    /// From `--env`.
    pub explicit: Vec<Reference>,
    /// From `--file`.
    pub files: Vec<Reference>,
    /// The variables of `--template` and `--certificate`.
    pub generated: Vec<String>,
    /// Whether `--credentials` or `--certificate` is given, which need no secret.
    pub has_credentials: bool,
    pub stores: Stores,
}

/// One source of variables.
pub(crate) enum Layer {
    /// The prefix is empty or ends with a slash.
    Prefix {
        prefix: String,
        objects: Objects,
    },
    /// The fields of this secret.
    Fields(String),
    Assignments(Vec<Assignment>),
}

/// Each variable with the position of the layer that set it.
type LayeredVariables = BTreeMap<String, (usize, Variable)>;

impl Layer {
    /// The layers of these prefixes, and then those of these secrets' fields.
    pub(crate) fn of(prefixes: &[String], splits_fields: bool, fields_of: &[String]) -> Vec<Self> {
        let objects = if splits_fields {
            Objects::Split
        } else {
            Objects::Whole
        };
        let prefixes = prefixes.iter().map(|prefix| Self::Prefix {
            prefix: names::directory(prefix),
            objects,
        });
        prefixes
            .chain(fields_of.iter().cloned().map(Self::Fields))
            .collect()
    }
}

impl Selection {
    pub(crate) fn has_secrets(&self) -> bool {
        !(self.layers.is_empty() && self.explicit.is_empty() && self.files.is_empty())
    }

    /// Each distinct prefix, with how the secrets below it become variables.
    pub(crate) fn prefixes(&self) -> Vec<(&str, Objects)> {
        let mut prefixes = Vec::new();
        for layer in &self.layers {
            if let Layer::Prefix { prefix, objects } = layer
                && !prefixes.contains(&(prefix.as_str(), *objects))
            {
                prefixes.push((prefix.as_str(), *objects));
            }
        }
        prefixes
    }

    /// The secrets that are selected by name instead of by prefix.
    pub(crate) fn named_secrets(&self) -> BTreeSet<String> {
        let options = self.explicit.iter().chain(&self.files);
        let mut names: BTreeSet<String> = options.map(|reference| reference.secret.clone()).collect();
        for layer in &self.layers {
            match layer {
                Layer::Fields(secret) if !self.is_excluded(secret) => {
                    names.insert(secret.clone());
                }
                Layer::Assignments(assignments) => {
                    for assignment in self.included(assignments) {
                        names.extend(assignment.secret().map(str::to_owned));
                    }
                }
                Layer::Fields(_) | Layer::Prefix { .. } => {}
            }
        }
        names
    }

    /// Whether the name of a secret below this prefix shows that it need not be read.
    pub(crate) fn skips(&self, prefix: &str, objects: Objects, secret: &str) -> bool {
        let variable = secret.strip_prefix(prefix).and_then(names::variable_name);
        self.is_excluded(secret)
            || (objects == Objects::Whole && variable.is_some_and(|variable| self.is_excluded(&variable)))
    }

    /// Whether a file gives the variable its value, which so is no secret.
    pub(crate) fn is_literal(&self, Variable { name, source, .. }: &Variable) -> bool {
        let sets_it = |assignment: &Assignment| match assignment {
            Assignment::Literal {
                variable,
                source: place,
                ..
            } => variable == name && place == source,
            Assignment::Reference(_) => false,
        };
        let mut layers = self.layers.iter();
        layers
            .any(|layer| matches!(layer, Layer::Assignments(assignments) if assignments.iter().any(sets_it)))
    }

    /// Checks that no two options set the same variable.
    pub(crate) fn check_options(&self) -> Result<(), CliError> {
        let mut variable_names = BTreeSet::new();
        let options = match self.generated.is_empty() {
            true => "--env or --file",
            false => "--env, --file, --template or --certificate",
        };
        match self.option_variables().find(|name| !variable_names.insert(*name)) {
            Some(name) => Err(CliError::Usage(format!("more than one {options} sets {name}"))),
            None => Ok(()),
        }
    }

    fn option_variables(&self) -> impl Iterator<Item = &String> {
        let references = self.explicit.iter().chain(&self.files);
        references
            .map(|reference| &reference.variable)
            .chain(&self.generated)
    }

    /// The variables of the layers. `omissions` is what the read of `secrets` left out.
    pub(crate) fn layered_variables(
        &self,
        secrets: &Secrets<'_>,
        omissions: &BTreeSet<Omission>,
    ) -> Result<Vec<Variable>, CliError> {
        let mut variables = LayeredVariables::new();
        for (position, layer) in self.layers.iter().enumerate() {
            for variable in self.variables_of(layer, secrets)? {
                // A references file may repeat what a prefix provides.
                if let Some((_, earlier)) = variables.get(&variable.name)
                    && earlier.source != variable.source
                    && !self.is_overriding
                {
                    return Err(CliError::Invalid(format!(
                        "{:?} and {:?} would both set the variable {}; rename one of them, or let the later one win with \
                         --override",
                        earlier.source, variable.source, variable.name
                    )));
                }
                variables.insert(variable.name.clone(), (position, variable));
            }
        }
        if self.is_overriding {
            self.check_unreadable_overrides(&variables, omissions)?;
        }
        let variables: Vec<Variable> = variables.into_values().map(|(_, variable)| variable).collect();
        self.check_reserved(&variables)?;
        Ok(variables)
    }

    fn variables_of(&self, layer: &Layer, secrets: &Secrets<'_>) -> Result<Vec<Variable>, CliError> {
        let mut variables = Vec::new();
        match layer {
            Layer::Prefix { prefix, objects } => {
                // A secret is passed as a file to keep it out of the environment, or because it does not fit there.
                let is_file = |secret: &str| self.files.iter().any(|file| file.secret == secret);
                for (&secret, &value) in secrets {
                    if self.stores.is_below(prefix, secret) && !is_file(secret) && !self.is_excluded(secret) {
                        variables.extend(names::variables(prefix, secret, value, *objects).map_err(invalid)?);
                    }
                }
            }
            Layer::Fields(secret) if self.is_excluded(secret) => {}
            Layer::Fields(secret) => {
                let value = value_of(secret, secrets)?;
                variables = names::variables(secret, secret, value, Objects::Split).map_err(invalid)?;
            }
            Layer::Assignments(assignments) => {
                for assignment in self.included(assignments) {
                    variables.push(assignment.resolve(secrets)?);
                }
            }
        }
        variables.retain(|Variable { name, .. }| {
            let mut options = self.explicit.iter().chain(&self.files);
            !self.is_excluded(name) && !options.any(|reference| reference.variable == *name)
        });
        if let Some(Variable { name, source, .. }) = variables
            .iter()
            .find(|variable| self.generated.contains(&variable.name))
        {
            return Err(CliError::Invalid(format!(
                "both {source:?} and --template or --certificate would set {name}; rename one, or add --exclude {name}"
            )));
        }
        names::check_collisions(&variables).map_err(invalid)?;
        Ok(variables)
    }

    /// A missing permission or a disabled version must not give a program the default in place of its own value.
    fn check_unreadable_overrides(
        &self,
        variables: &LayeredVariables,
        omissions: &BTreeSet<Omission>,
    ) -> Result<(), CliError> {
        for omission in omissions
            .iter()
            .filter(|omission| omission.reason != OmissionReason::NoValue)
        {
            for (position, layer) in self.layers.iter().enumerate() {
                let Layer::Prefix { prefix, objects } = layer else {
                    continue;
                };
                let Some(relative) = omission.name.strip_prefix(prefix.as_str()) else {
                    continue;
                };
                let is_directory = omission.reason == OmissionReason::ListDenied;
                let whole_name = names::variable_name(relative);
                let start = match (relative, objects) {
                    ("", _) => Some(String::new()),
                    (_, Objects::Whole) if !is_directory => None,
                    _ => names::variable_name(&names::directory(relative)),
                };
                let may_set = |name: &String| {
                    whole_name.as_ref() == Some(name)
                        || start.as_ref().is_some_and(|start| name.starts_with(start))
                };
                let mut earlier = variables.values().filter(|(layer, _)| *layer < position);
                if let Some((_, Variable { name, source, .. })) =
                    earlier.find(|(_, variable)| may_set(&variable.name))
                {
                    return Err(CliError::Invalid(format!(
                        "{name} would come from {source:?}, but may be overridden by {omission}"
                    )));
                }
            }
        }
        Ok(())
    }

    /// A secret's name must not choose what a program loads or trusts.
    fn check_reserved(&self, variables: &[Variable]) -> Result<(), CliError> {
        let rejections: Vec<String> = variables
            .iter()
            .filter(|Variable { name, .. }| is_reserved_variable(name) && !self.allowed.contains(name))
            .map(|Variable { name, source, .. }| {
                format!("\n  {name} (from {source:?}): add --allow {name} or --exclude {name}")
            })
            .collect();
        if rejections.is_empty() {
            return Ok(());
        }
        Err(CliError::Invalid(format!(
            "these variables control what a program loads or trusts, so allow them only if you trust everyone who can \
             write their sources:{}",
            rejections.concat()
        )))
    }

    fn included<'a>(&'a self, assignments: &'a [Assignment]) -> impl Iterator<Item = &'a Assignment> {
        assignments.iter().filter(|assignment| {
            !self.is_excluded(assignment.variable())
                && !assignment.secret().is_some_and(|name| self.is_excluded(name))
        })
    }

    fn is_excluded(&self, name: &str) -> bool {
        self.excluded.iter().any(|glob| match glob.ends_with('/') {
            true => matches_glob(&format!("{glob}*"), name),
            false => matches_glob(glob, name),
        })
    }
}

pub(crate) fn value_of<'a>(secret: &str, secrets: &Secrets<'a>) -> Result<&'a [u8], CliError> {
    let missing = || CliError::Other(format!("the node's response has no value for {secret:?}"));
    secrets.get(secret).copied().ok_or_else(missing)
}

pub(crate) fn invalid(error: EnvError) -> CliError {
    CliError::Invalid(error.to_string())
}
