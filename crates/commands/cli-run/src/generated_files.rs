//! The files that `run` creates itself: the rendered templates, and the key and certificate.

use crate::{
    CliError,
    certificate::{self, Certificate},
    credentials::Credentials,
    fetcher::Fetcher,
    named_files::NamedFiles,
    output::Format,
    template::{Template, TemplateOption},
    values::Values,
};
use std::{os::unix::ffi::OsStrExt, path::PathBuf};
use zeroize::Zeroizing;

/// What `--template` and `--certificate` add to the program's values.
pub(super) struct GeneratedFiles {
    templates: Vec<(String, Template)>,
    pub certificate: Option<Certificate>,
    /// The path of each of the program's files, by its variable.
    paths: Vec<(String, PathBuf)>,
}

impl GeneratedFiles {
    /// Reads the templates.
    pub(super) fn new(
        templates: &[TemplateOption],
        certificate: Option<Certificate>,
    ) -> Result<Self, CliError> {
        let read = |option: &TemplateOption| Ok((option.variable.clone(), Template::read(&option.path)?));
        Ok(Self {
            templates: templates.iter().map(read).collect::<Result<_, CliError>>()?,
            certificate,
            paths: Vec::new(),
        })
    }

    /// The variables that hold the paths of these files.
    pub(super) fn variables(&self) -> Vec<String> {
        let templates = self.templates.iter().map(|(variable, _)| variable.as_str());
        let certificate = self.certificate.iter().flat_map(|_| certificate::VARIABLES);
        templates.chain(certificate).map(str::to_owned).collect()
    }

    /// Lets the templates refer to these files, and to those of `other_variables`.
    pub(super) fn locate(&mut self, files: &NamedFiles, other_variables: impl Iterator<Item = String>) {
        let variables = self.variables().into_iter().chain(other_variables);
        self.paths = variables
            .map(|variable| (variable.clone(), files.path(&variable)))
            .collect();
    }

    /// Obtains the certificate, and adds the files. The templates come first, so that a mistake in them issues nothing.
    pub(super) async fn add_first(
        &mut self,
        values: Values,
        fetcher: &mut Fetcher<'_>,
        credentials: Option<&mut Credentials>,
        format: Format,
    ) -> Result<Values, CliError> {
        let mut values = self.add_to(values)?;
        if let Some(certificate) = &mut self.certificate {
            let namespace = fetcher.namespace().map(str::to_owned);
            certificate
                .obtain_first(&mut fetcher.session, credentials, namespace.as_deref(), format)
                .await?;
            self.add_certificate(&mut values);
        }
        Ok(values)
    }

    /// Adds or replaces all files, or fails.
    pub(super) fn add_to(&self, mut values: Values) -> Result<Values, CliError> {
        let secrets = values.shadowed.iter().chain(&values.variables);
        let secrets = secrets.map(|(name, value)| (name.as_str(), value.as_slice()));
        let paths = self.paths.iter();
        let paths = paths.map(|(name, path)| (name.as_str(), path.as_os_str().as_bytes()));
        let variables: Vec<_> = secrets.chain(paths).collect();
        for (variable, template) in &self.templates {
            let content = Zeroizing::new(template.render(&variables)?.as_bytes().to_vec());
            values.files.insert(variable.clone(), content);
            values.unmasked.insert(variable.clone());
            values.templated.extend(template.variables.iter().cloned());
        }
        self.add_certificate(&mut values);
        Ok(values)
    }

    /// Whether the certificate was replaced after `values` were completed.
    pub(super) fn has_newer_certificate(&self, values: &Values) -> bool {
        let mut files = self.certificate.iter().flat_map(Certificate::files);
        files.any(|(variable, content)| values.files.get(variable).is_none_or(|old| **old != content))
    }

    fn add_certificate(&self, values: &mut Values) {
        for (variable, content) in self.certificate.iter().flat_map(Certificate::files) {
            values
                .files
                .insert(variable.to_owned(), Zeroizing::new(content.to_vec()));
            if variable != certificate::KEY_VARIABLE {
                values.unmasked.insert(variable.to_owned());
            }
        }
    }
}
