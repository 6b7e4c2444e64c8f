//! Reads a profile from `~/.aws/config` and `~/.aws/credentials`.

use super::Environment;
use crate::CliError;
use conclave_files::text;
use std::{collections::BTreeMap, path::PathBuf};
use zeroize::Zeroizing;

const FILE_BYTES_MAX: u64 = 1 << 20;

/// The settings of one profile, by their names in lowercase.
#[derive(Default)]
pub(super) struct Profile(BTreeMap<String, Zeroizing<String>>);

impl Profile {
    /// `None` if neither file has the profile. The credentials file overrides the config file.
    pub(super) fn read(name: &str, variable: Environment<'_>) -> Result<Option<Self>, CliError> {
        let mut profile = None;
        for (path_variable, file_name) in [
            ("AWS_CONFIG_FILE", "config"),
            ("AWS_SHARED_CREDENTIALS_FILE", "credentials"),
        ] {
            let home = variable("HOME").map(PathBuf::from);
            let path = match variable(path_variable) {
                Some(path) => match (path.strip_prefix("~/"), home) {
                    (Some(rest), Some(home)) => Some(home.join(rest)),
                    _ => Some(path.into()),
                },
                None => home.map(|home| home.join(".aws").join(file_name)),
            };
            // A file that may exist but cannot be read is an error, because the next source has another identity.
            let Some(path) = path.filter(|path| !is_missing(path)) else {
                continue;
            };
            let text =
                text::read(&path, FILE_BYTES_MAX).map_err(|error| CliError::Invalid(error.to_string()))?;
            add_settings(&mut profile, &Zeroizing::new(text), name, file_name == "config");
        }
        Ok(profile)
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        let value = self.0.get(name).map(|value| value.as_str());
        value.filter(|value| !value.is_empty())
    }
}

fn is_missing(path: &std::path::Path) -> bool {
    use std::io::ErrorKind::{NotADirectory, NotFound};
    path.metadata()
        .is_err_and(|error| matches!(error.kind(), NotFound | NotADirectory))
}

/// In the config file, a profile's section is `[profile NAME]` or `[default]`.
fn add_settings(profile: &mut Option<Profile>, text: &str, name: &str, is_config_file: bool) {
    let mut is_in_profile = false;
    // The lines that are indented below a setting without a value, such as `s3 =`, belong to that setting.
    let mut parent_indent = None;
    for raw_line in text.lines() {
        let (line, indent) = (raw_line.trim(), raw_line.len() - raw_line.trim_start().len());
        if line.is_empty()
            || line.starts_with(['#', ';'])
            || parent_indent.is_some_and(|parent| indent > parent)
        {
            continue;
        }
        parent_indent = None;
        if let Some((section, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            is_in_profile = match (section.trim().split_once([' ', '\t']), is_config_file) {
                (Some(("profile", rest)), true) => rest.trim().trim_matches('"') == name,
                (_, true) => section.trim() == "default" && name == "default",
                (_, false) => section.trim() == name,
            };
            if is_in_profile {
                profile.get_or_insert_default();
            }
        } else if is_in_profile
            && let (Some((key, value)), Some(profile)) = (line.split_once(['=', ':']), profile.as_mut())
        {
            parent_indent = value.is_empty().then_some(indent);
            let value = Zeroizing::new(unquote(value.trim()).to_owned());
            profile.0.insert(key.trim().to_ascii_lowercase(), value);
        }
    }
}

/// AWS's SDK for Go removes quotes, so files that work with Terraform or Vault's CLI can have them.
fn unquote(value: &str) -> &str {
    let mut quotes = ['"', '\''].into_iter();
    let inner = quotes.find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
    inner.unwrap_or(value)
}
