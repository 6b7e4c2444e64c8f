//! The format of the project file, and the search for it.
//!
//! ```toml
//! default_stage = "dev"
//!
//! [stages.dev]
//! prefixes = ["shop/common/", "shop/dev/"]
//! override = true
//! references = { PGPASSWORD = "shared/db#password" }
//! values = { PORT = 3000 }
//! ```
//!
//! It has no key for an address, a credential or a program, and unknown keys are errors.

use crate::{
    CliError,
    output::is_terminal_control,
    reference::{Assignment, Reference, check_variable_name},
};
use conclave_env::reserved::is_reserved_variable;
use conclave_files::{FileContentError, text};
use rustix::{
    fs::{Mode, OFlags, open},
    io::Errno,
    process::geteuid,
};
use serde::Deserialize;
use std::{
    collections::BTreeMap,
    env,
    fs::File,
    io::{self, Read},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};
use toml::Value;

pub(crate) const FILE_NAME: &str = ".conclave.toml";
pub(super) const BYTES_MAX: u64 = 256 << 10;
/// The limits of a stage, which a person has to review.
const ENTRIES_MAX: usize = 256;
const TEXT_BYTES_MAX: usize = 1024;

/// A valid stage, with the file's defaults.
pub(super) struct Stage {
    pub name: String,
    pub namespace: Option<String>,
    pub mount: Option<String>,
    pub prefixes: Vec<String>,
    pub splits_fields: bool,
    pub fields_of: Vec<String>,
    pub assignments: Vec<Assignment>,
    pub is_overriding: bool,
    pub excluded: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenProject {
    default_stage: Option<String>,
    namespace: Option<String>,
    mount: Option<String>,
    stages: BTreeMap<String, WrittenStage>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct WrittenStage {
    namespace: Option<String>,
    mount: Option<String>,
    prefixes: Vec<String>,
    split_fields: bool,
    fields_of: Vec<String>,
    references: BTreeMap<String, String>,
    values: BTreeMap<String, Value>,
    #[serde(rename = "override")]
    is_overriding: bool,
    exclude: Vec<String>,
}

/// The nearest project file in the working directory or above it. The search ends at the root of a Git repository, so a
/// clone does not inherit the secrets of the directory that contains it. The path's directories are no symbolic links.
pub(super) fn find() -> Result<Option<PathBuf>, CliError> {
    let start = env::current_dir()
        .map_err(|error| CliError::Other(format!("cannot find the working directory: {error}")))?;
    for directory in start.ancestors() {
        let path = directory.join(FILE_NAME);
        if path.symlink_metadata().is_ok() {
            return Ok(Some(path));
        }
        if directory.join(".git").symlink_metadata().is_ok() {
            break;
        }
    }
    Ok(None)
}

/// Reads a file that the user did not name. Another user could have put it into a shared directory, and a repository can
/// contain a link to any file or device.
pub(super) fn read_untrusted(path: &Path) -> Result<String, CliError> {
    let rejected =
        |reason: &str| CliError::Invalid(format!("{path:?} {reason}; to use it, name it with --project"));
    let unreadable = |error: io::Error| CliError::Invalid(format!("{path:?}: {error}"));
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = match open(path, flags, Mode::empty()) {
        Ok(descriptor) => File::from(descriptor),
        Err(Errno::LOOP) => return Err(rejected("is a symbolic link")),
        Err(error) => return Err(unreadable(error.into())),
    };
    let metadata = file.metadata().map_err(unreadable)?;
    let directory = path.parent().unwrap_or(path).metadata().map_err(unreadable)?;
    if !metadata.is_file() {
        return Err(rejected("is not a regular file"));
    }
    if [metadata.uid(), directory.uid()]
        .iter()
        .any(|owner| ![0, geteuid().as_raw()].contains(owner))
    {
        return Err(rejected("or its directory belongs to another user"));
    }
    let mut bytes = Vec::new();
    file.take(BYTES_MAX + 1)
        .read_to_end(&mut bytes)
        .map_err(unreadable)?;
    if bytes.len() as u64 > BYTES_MAX {
        return Err(CliError::Invalid(format!(
            "{path:?} has more than {BYTES_MAX} bytes"
        )));
    }
    text::decode(&bytes).map_err(|error| CliError::Invalid(format!("{path:?}: {error}")))
}

/// Checks every stage, and returns the one named `name`, or otherwise the default one.
pub(super) fn parse(path: &Path, text: &str, name: Option<&str>) -> Result<Stage, CliError> {
    let invalid = |reason: String| CliError::Invalid(format!("{path:?}: {reason}"));
    let project: WrittenProject =
        toml::from_str(text).map_err(|error| invalid(describe_error(text, &error)))?;
    let mut stages = BTreeMap::new();
    for (name, mut stage) in project.stages {
        stage.namespace = stage.namespace.or_else(|| project.namespace.clone());
        stage.mount = stage.mount.or_else(|| project.mount.clone());
        let stage = stage
            .check(&name)
            .map_err(|reason| invalid(format!("stage {name:?}: {reason}")))?;
        stages.insert(name, stage);
    }
    let names = stages.keys().cloned().collect::<Vec<_>>().join(", ");
    let default_name = match project.default_stage {
        _ if stages.is_empty() => return Err(invalid("it has no stage, such as [stages.dev]".to_owned())),
        Some(name) if !stages.contains_key(&name) => {
            return Err(invalid(format!(
                "default_stage is {name:?}, but the stages are {names}"
            )));
        }
        None if stages.len() == 1 => stages.keys().next().cloned(),
        name => name,
    };
    let stage = name
        .or(default_name.as_deref())
        .and_then(|name| stages.remove(name));
    stage.ok_or_else(|| {
        let missing = name.map_or_else(|| "default_stage".to_owned(), |name| format!("stage {name:?}"));
        CliError::Usage(format!(
            "{path:?} has no {missing}; choose one of {names} with --stage"
        ))
    })
}

fn describe_error(text: &str, error: &toml::de::Error) -> String {
    let before = text.bytes().take(error.span().map_or(0, |span| span.start));
    let line = before.filter(|byte| *byte == b'\n').count() + 1;
    let mut reason = error.message().replace(char::is_control, " ");
    if reason.starts_with("unknown field") {
        reason.push_str("; a project file only selects secrets");
    }
    FileContentError::at(line, reason).to_string()
}

impl WrittenStage {
    fn check(self, name: &str) -> Result<Stage, String> {
        let is_name_character = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        if !(1..=64).contains(&name.len()) || !name.bytes().all(is_name_character) {
            return Err("a stage's name has 1 to 64 letters, digits, `-`, `_` or `.`".to_owned());
        }
        let assignments = self.assignments(name)?;
        let selecting_entries = self.prefixes.len() + self.fields_of.len() + assignments.len();
        if selecting_entries == 0 {
            return Err("it selects nothing; add `prefixes`".to_owned());
        }
        if selecting_entries + self.exclude.len() > ENTRIES_MAX {
            return Err(format!("it has more than {ENTRIES_MAX} entries; use a prefix"));
        }
        if [&self.namespace, &self.mount]
            .into_iter()
            .flatten()
            .any(String::is_empty)
        {
            return Err("`namespace` and `mount` must not be empty".to_owned());
        }
        let lists = self.prefixes.iter().chain(&self.fields_of).chain(&self.exclude);
        for text in lists
            .chain(self.references.values())
            .chain(&self.namespace)
            .chain(&self.mount)
        {
            check_text(text)?;
        }
        Ok(Stage {
            name: name.to_owned(),
            namespace: self.namespace,
            mount: self.mount,
            prefixes: self.prefixes,
            splits_fields: self.split_fields,
            fields_of: self.fields_of,
            assignments,
            is_overriding: self.is_overriding,
            excluded: self.exclude,
        })
    }

    fn assignments(&self, stage_name: &str) -> Result<Vec<Assignment>, String> {
        let mut assignments = Vec::new();
        for (variable, value) in &self.values {
            check_variable_name(variable)?;
            let value = match value {
                Value::String(text) => text.clone(),
                Value::Integer(number) => number.to_string(),
                Value::Boolean(flag) => flag.to_string(),
                _ => {
                    return Err(format!(
                        "the value of {variable} must be a string, an integer or a boolean"
                    ));
                }
            };
            check_text(&value)?;
            if self.references.contains_key(variable) {
                return Err(format!("{variable} is in both `references` and `values`"));
            }
            assignments.push(Assignment::Literal {
                variable: variable.clone(),
                value,
                source: format!("stages.{stage_name}.values.{variable}"),
            });
        }
        for (variable, target) in &self.references {
            assignments.push(Assignment::Reference(Reference::new(variable, target)?));
        }
        let variables = assignments.iter().map(Assignment::variable);
        let reserved: Vec<&str> = variables.filter(|name| is_reserved_variable(name)).collect();
        if !reserved.is_empty() {
            return Err(format!(
                "a project file cannot set variables that control what a program loads or trusts: {}",
                reserved.join(", ")
            ));
        }
        Ok(assignments)
    }
}

/// What the user approves must be readable, and must not depend on the environment.
fn check_text(text: &str) -> Result<(), String> {
    if text.len() > TEXT_BYTES_MAX {
        Err(format!("a string has more than {TEXT_BYTES_MAX} bytes"))
    } else if text.contains(|character: char| character.is_control() || is_terminal_control(character)) {
        Err(format!(
            "{text:?} contains a control character or an invisible one"
        ))
    } else if text.contains("${") {
        Err(format!(
            "{text:?}: variables are not expanded in a project file; write a stage for each case"
        ))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stage(text: &str, name: Option<&str>) -> Result<Stage, String> {
        parse(Path::new(FILE_NAME), text, name).map_err(|error| error.to_string())
    }

    #[test]
    fn the_stage_is_the_named_the_default_or_the_only_one() {
        let one = "mount = 'apps'\n[stages.dev]\nprefixes = ['a/']\n";
        let two = format!("{one}[stages.prod]\nmount = 'live'\nprefixes = ['b/']\n");
        let mount = |text: &str, name| stage(text, name).map(|stage| stage.mount.unwrap());
        assert_eq!(mount(one, None).unwrap(), "apps");
        assert_eq!(mount(&two, Some("prod")).unwrap(), "live");
        assert_eq!(
            mount(&format!("default_stage = 'dev'\n{two}"), None).unwrap(),
            "apps"
        );
        for name in [None, Some("test")] {
            assert!(mount(&two, name).unwrap_err().contains("one of dev, prod"));
        }
        assert!(mount(&format!("default_stage = 'x'\n{two}"), Some("dev")).is_err());
    }

    #[test]
    fn a_file_can_only_select_secrets() {
        let long = format!("exclude = ['{}']", "x".repeat(TEXT_BYTES_MAX + 1));
        let many = format!("fields_of = [{}]", "'x',".repeat(ENTRIES_MAX));
        for (line, cause) in [
            ("addresses = ['https://a']", "line 3: unknown field `addresses`"),
            ("command = 'sh'", "unknown field"),
            ("allow = ['PATH']", "unknown field"),
            (
                "values = { PATH = '.' }\nreferences = { ld_preload = 'a/b' }",
                "PATH, ld_preload",
            ),
            ("values = { A = 1 }\nreferences = { A = 'a/b' }", "both"),
            ("values = { 'A B' = 1 }", "not a variable name"),
            ("values = { A = [1] }", "must be a string"),
            ("fields_of = ['a/${STAGE}']", "not expanded"),
            (r#"mount = "a\u001b[2K""#, "control character"),
            (r#"values = { A = "a\u202eb" }"#, "invisible"),
            (r#""a\u001b\nb" = 1"#, "unknown field"),
            ("namespace = ''", "must not be empty"),
            ("[stages.empty]", "selects nothing"),
            ("[stages.'a b']", "a stage's name"),
            (long.as_str(), "more than 1024 bytes"),
            (many.as_str(), "more than 256 entries"),
        ] {
            let text = format!("[stages.dev]\nprefixes = ['a/']\n{line}");
            let error = stage(&text, Some("dev")).err().expect(line);
            assert!(
                error.contains(cause) && !error.contains(char::is_control),
                "{error}"
            );
        }
    }
}
