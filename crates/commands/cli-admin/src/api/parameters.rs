//! Turns `KEY=VALUE` arguments into a query or a JSON body.
//!
//! JSON is only checked and never converted, so numbers of any size and the order of fields reach the node as written. No
//! message quotes a value.

use super::secret_fields::{is_secret_in_body, is_secret_in_query};
use crate::text::{file_name, is_standard_input, read_text};
use conclave_cli_io::CliError;
use conclave_types::plaintext;
use serde_json::value::RawValue;
use std::{
    io::{self, IsTerminal},
    path::Path,
};
use zeroize::Zeroizing;

/// One argument.
struct Parameter<'a> {
    key: &'a str,
    is_json: bool,
    source: ValueSource<'a>,
}

enum ValueSource<'a> {
    Argument(&'a str),
    /// `-` is standard input.
    File(&'a Path),
}

/// The parameters of a query.
pub(super) fn query(arguments: &[String]) -> Result<Vec<(&str, Zeroizing<String>)>, CliError> {
    let parameters = parse_all(arguments, None, is_secret_in_query)?;
    let pairs = parameters
        .iter()
        .map(|parameter| Ok((parameter.key, parameter.read()?)));
    pairs.collect()
}

/// The body of a write to `path`: the members of the object in `body_file`, and then the arguments.
pub(crate) fn body(
    path: &str,
    body_file: Option<&Path>,
    arguments: &[String],
) -> Result<Zeroizing<Vec<u8>>, CliError> {
    let parameters = parse_all(arguments, body_file, |key| is_secret_in_body(path, key))?;
    let mut members = Vec::new();
    if let Some(file) = body_file {
        let text = read_text(file)?;
        let object = checked_json(&file_name(file), &text)?;
        let inner = object.strip_prefix('{').and_then(|rest| rest.strip_suffix('}'));
        let inner =
            inner.ok_or_else(|| CliError::Invalid(format!("{} must hold a JSON object", file_name(file))))?;
        if !inner.trim().is_empty() {
            members.push(Zeroizing::new(inner.as_bytes().to_vec()));
        }
    }
    let mut fields: Vec<(&str, Vec<Zeroizing<Vec<u8>>>)> = Vec::new();
    for parameter in &parameters {
        let value = parameter.read_as_json()?;
        match fields.iter_mut().find(|(key, _)| *key == parameter.key) {
            Some((_, values)) => values.push(value),
            None => fields.push((parameter.key, vec![value])),
        }
    }
    for (key, values) in &fields {
        let (open, close) = if values.len() == 1 { ("", "") } else { ("[", "]") };
        let start = format!("{}:{open}", serde_json::Value::from(*key));
        members.push(join(&start, values, close));
    }
    Ok(join("{", &members, "}"))
}

/// Joins JSON texts with commas. The result is allocated once, so that no copy of it is left behind.
fn join(start: &str, items: &[Zeroizing<Vec<u8>>], end: &str) -> Zeroizing<Vec<u8>> {
    let mut parts = vec![start.as_bytes()];
    for (position, item) in items.iter().enumerate() {
        parts.extend((position > 0).then_some(&b","[..]));
        parts.push(item);
    }
    parts.push(end.as_bytes());
    Zeroizing::new(parts.concat())
}

/// Checks all arguments before any value is read.
fn parse_all<'a>(
    arguments: &'a [String],
    body_file: Option<&Path>,
    is_secret: impl Fn(&str) -> bool,
) -> Result<Vec<Parameter<'a>>, CliError> {
    let (mut parameters, mut input_readers) =
        (Vec::new(), usize::from(body_file.is_some_and(is_standard_input)));
    for (position, argument) in arguments.iter().enumerate() {
        let parameter = Parameter::parse(argument).ok_or_else(|| {
            CliError::Usage(format!(
                "parameter {} is not KEY=VALUE, KEY=@FILE or KEY=-; give a whole JSON body with --body",
                position + 1
            ))
        })?;
        match parameter.source {
            ValueSource::Argument(value) if !value.is_empty() && is_secret(parameter.key) => {
                return Err(parameter.secret_error());
            }
            ValueSource::File(path) if is_standard_input(path) => input_readers += 1,
            _ => {}
        }
        parameters.push(parameter);
    }
    if input_readers > 1 && !io::stdin().is_terminal() {
        return Err(CliError::Usage(
            "only one value can come from standard input".to_owned(),
        ));
    }
    Ok(parameters)
}

impl<'a> Parameter<'a> {
    fn parse(argument: &'a str) -> Option<Self> {
        let (name, value) = argument.split_once('=')?;
        let key = name.strip_suffix(':').unwrap_or(name);
        let source = match value.strip_prefix('@') {
            Some(path) => ValueSource::File(Path::new(path)),
            None if value == "-" => ValueSource::File(Path::new(value)),
            None => ValueSource::Argument(value),
        };
        let is_json = key != name;
        (!key.is_empty()).then_some(Self { key, is_json, source })
    }

    fn secret_error(&self) -> CliError {
        let start = format!("{}{}=", self.key, if self.is_json { ":" } else { "" });
        CliError::Usage(format!(
            "{:?} may be a secret, and other users and the shell history can see arguments; nothing was sent. Give it as \
             {start}@FILE, or as {start}- for standard input or a hidden prompt. If the path starts with a namespace, name \
             that with --namespace instead",
            self.key
        ))
    }

    fn read(&self) -> Result<Zeroizing<String>, CliError> {
        let mut text = match self.source {
            ValueSource::Argument(value) => return Ok(value.to_owned().into()),
            ValueSource::File(path) if is_standard_input(path) && io::stdin().is_terminal() => {
                return Ok(rpassword::prompt_password(format!("{}: ", self.key))?.into());
            }
            ValueSource::File(path) => read_text(path)?,
        };
        // Editors and `echo` end a password with a line ending, which is not part of it.
        let line = text.trim_end_matches(['\r', '\n']);
        if !line.contains('\n') {
            let length = line.len();
            text.truncate(length);
        }
        Ok(text)
    }

    fn read_as_json(&self) -> Result<Zeroizing<Vec<u8>>, CliError> {
        let text = self.read()?;
        if !self.is_json {
            return Ok(plaintext::json(&text.as_str()));
        }
        let json = checked_json(&format!("the value of {:?}", self.key), &text)?;
        Ok(json.as_bytes().to_vec().into())
    }
}

/// The one JSON value in `text`, without the white space around it. `subject` names the text in the error.
fn checked_json<'a>(subject: &str, text: &'a str) -> Result<&'a str, CliError> {
    match serde_json::from_str::<&RawValue>(text) {
        Ok(json) => Ok(json.get()),
        Err(error) => Err(CliError::Invalid(format!("{subject} is not JSON: {error}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn body_of(path: &str, arguments: &[&str]) -> Result<String, String> {
        let arguments: Vec<String> = arguments.iter().map(|argument| (*argument).to_owned()).collect();
        let body = body(path, None, &arguments).map_err(|error| error.to_string())?;
        Ok(String::from_utf8(body.to_vec()).expect("text"))
    }

    #[test]
    fn arguments_become_fields_in_their_order() {
        let arguments = [
            "z=a=\"b",
            "n:=123456789012345678901234567890.10",
            "list=1",
            "list:={}",
            "password=",
        ];
        assert_eq!(
            body_of("auth/x/role/y", &arguments).as_deref(),
            Ok(r#"{"z":"a=\"b","n":123456789012345678901234567890.10,"list":["1",{}],"password":""}"#)
        );
        assert_eq!(body_of("auth/x/role/y/secret-id", &[]).as_deref(), Ok("{}"));
    }

    #[test]
    fn no_error_quotes_a_value() {
        for (path, argument) in [
            ("auth/userpass/users/ada", "password=hunter2"),
            ("auth/userpass/users/ada", "Password:=\"hunter2\""),
            ("sys/unseal", "key=hunter2"),
            ("sys/wrapping/wrap", "note=hunter2"),
            ("kv/auth/app", "anything=hunter2"),
            ("secret/data/app", r#"data:={"a":"hunter2"}"#),
            ("sys/x", "hunter2"),
            ("sys/x", "=hunter2"),
            ("sys/x", "a:=hunter2"),
            ("sys/x", r#"a:=1,"hunter2":2"#),
        ] {
            let error = body_of(path, &[argument]).expect_err(argument);
            assert!(!error.contains("hunter2"), "{error}");
        }
    }
}
