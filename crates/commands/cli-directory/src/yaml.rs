//! Writes a directory as YAML that people can edit, and that `conclave import yaml` reads back byte for byte.

use conclave_cli_io::output::is_terminal_control;
use conclave_env::document::read_yaml;
use std::fmt::Write;
use zeroize::Zeroizing;

/// One `NAME: value` entry with its line feed, in the simplest form that is read back unchanged. `None` if there is none,
/// as for an empty name.
pub(crate) fn entry(name: &str, value: &str) -> Option<Zeroizing<String>> {
    let is_plain_name = name.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '_')
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"_-./".contains(&byte));
    let key = if is_plain_name {
        Zeroizing::new(name.to_owned())
    } else {
        double_quoted(name)
    };
    let key = key.as_str();
    let mut forms = Vec::new();
    // Editors hide or trim the others.
    let is_visible = |line: &str| !line.contains(needs_escape) && line == line.trim_end();
    if value.split('\n').all(is_visible) {
        if value.contains('\n') {
            let mut parts = vec![key, if value.ends_with('\n') { ": |\n" } else { ": |-\n" }];
            parts.extend(value.lines().flat_map(|line| ["  ", line, "\n"]));
            forms.push(Zeroizing::new(parts.concat()));
        } else {
            forms.push(Zeroizing::new([key, ": ", value, "\n"].concat()));
            forms.push(Zeroizing::new([key, ": '", value, "'\n"].concat()));
        }
    }
    forms.push(Zeroizing::new(
        [key, ": ", double_quoted(value).as_str(), "\n"].concat(),
    ));
    forms.into_iter().find(|form| {
        matches!(
            read_yaml(form.as_bytes()).as_deref(),
            Ok([entry]) if entry.name == name && entry.value.as_str() == value && entry.warning.is_none()
        )
    })
}

fn needs_escape(character: char) -> bool {
    character.is_control()
        || is_terminal_control(character)
        || (character.is_whitespace() && character != ' ')
}

fn double_quoted(text: &str) -> Zeroizing<String> {
    // It never reallocates, which would leave copies behind. An escape has at most six bytes for each one of the text.
    let mut quoted = Zeroizing::new(String::with_capacity(text.len() * 6 + 2));
    quoted.push('"');
    for character in text.chars() {
        let _ = match (character, u32::from(character)) {
            ('"' | '\\', _) => write!(quoted, "\\{character}"),
            ('\n', _) => quoted.write_str("\\n"),
            ('\r', _) => quoted.write_str("\\r"),
            ('\t', _) => quoted.write_str("\\t"),
            _ if !needs_escape(character) => quoted.write_char(character),
            (_, code @ ..=0xffff) => write!(quoted, "\\u{code:04x}"),
            (_, code) => write!(quoted, "\\U{code:08x}"),
        };
    }
    quoted.push('"');
    quoted
}
