//! Generates the tables of `docs/reference` from the code, and fails if a page is stale.
//!
//! A generated part lies between `<!-- begin generated: NAME -->` and `<!-- end generated -->`; the rest of a page is
//! written by hand. With `CONCLAVE_UPDATE_DOCS=1` the tests rewrite the generated parts instead of comparing them.

mod cli;

use super::{files_below, read};
use conclave_config::{AwsKmsSeal, CommandSeal, Config, TransitSeal};
use conclave_testkit::repository;
use std::{collections::BTreeMap, fs, path::Path};

const UPDATE_VARIABLE: &str = "CONCLAVE_UPDATE_DOCS";

#[test]
fn configuration_reference_is_current() {
    let files = files_below("crates/base/config/src", ".rs");
    let source: String = files.iter().map(|path| read(path)).collect();
    let defaults = toml::Table::try_from(Config::default()).expect("the defaults are valid TOML");
    let (sections, top_level): (Vec<_>, Vec<_>) = fields_of("Config", &source)
        .into_iter()
        .partition(|field| defaults.get(field.name).is_some_and(toml::Value::is_table));
    let mut parts = vec![("top level".to_owned(), key_table(&top_level, &defaults))];
    for section in sections {
        let defaults = defaults[section.name].as_table().expect("a section is a table");
        let table = key_table(&fields_of(section.rust_type, &source), defaults);
        parts.push((section.name.to_owned(), table));
    }
    let seal_keys = [
        (
            "transit",
            "TransitSeal",
            toml::Table::try_from(TransitSeal::default()),
        ),
        (
            "awskms",
            "AwsKmsSeal",
            toml::Table::try_from(AwsKmsSeal::default()),
        ),
        (
            "command",
            "CommandSeal",
            toml::Table::try_from(CommandSeal::default()),
        ),
    ];
    for (kind, rust_type, defaults) in seal_keys {
        let defaults = defaults.expect("the defaults are valid TOML");
        parts.push((
            format!("seal.{kind}"),
            key_table(&fields_of(rust_type, &source), &defaults),
        ));
    }
    check_page("configuration.md", &parts);
}

#[test]
fn metrics_reference_is_current() {
    let files =
        ["raft", "cluster", "crates"].map(|directory| files_below(directory, "/metric_definitions.rs"));
    let mut rows = Vec::new();
    for path in files.concat() {
        rows.extend(metric_rows(&read(&path)));
    }
    assert!(rows.len() > 40, "the metric definitions were not found");
    rows.sort();
    let table = format!(
        "| Metric | Type | Description |\n|---|---|---|\n{}",
        rows.concat()
    );
    check_page("metrics.md", &[("metrics".to_owned(), table)]);
}

/// Compares or rewrites the named generated parts of a page.
fn check_page(name: &str, parts: &[(String, String)]) {
    let path = repository().join("docs/reference").join(name);
    let mut page = read(&path);
    for (part, text) in parts {
        let marker = format!("<!-- begin generated: {part} -->\n");
        let start = page
            .find(&marker)
            .unwrap_or_else(|| panic!("{name} lacks {marker}"))
            + marker.len();
        let length = page[start..]
            .find("<!-- end generated -->")
            .expect("an end marker");
        page.replace_range(start..start + length, &format!("\n{text}\n"));
    }
    check_file(&path, &page);
}

/// Compares or rewrites a whole page.
fn check_file(path: &Path, page: &str) {
    if std::env::var_os(UPDATE_VARIABLE).is_some() {
        fs::write(path, page).expect("the page is writable");
    } else {
        let stored = fs::read_to_string(path).unwrap_or_default();
        let difference = stored.lines().zip(page.lines()).find(|(old, new)| old != new);
        assert!(
            stored == page,
            "{} is stale; run this test with {UPDATE_VARIABLE}=1. First difference: {difference:#?}",
            path.display()
        );
    }
}

/// A public field of a configuration struct.
struct ConfigField<'a> {
    name: &'a str,
    rust_type: &'a str,
    doc_comment: String,
}

/// Reads the fields of a struct from source code that rustfmt has formatted.
fn fields_of<'a>(name: &str, source: &'a str) -> Vec<ConfigField<'a>> {
    let (_, rest) = source
        .split_once(&format!("pub struct {name} {{\n"))
        .unwrap_or_else(|| panic!("there is no struct {name}"));
    let (mut fields, mut comment) = (Vec::new(), Vec::new());
    for line in rest.lines().take_while(|line| *line != "}").map(str::trim) {
        if let Some(text) = line.strip_prefix("///") {
            comment.extend(text.split_whitespace());
        } else if let Some((name, rust_type)) =
            line.strip_prefix("pub ").and_then(|rest| rest.split_once(": "))
        {
            fields.push(ConfigField {
                name,
                rust_type: rust_type.trim_end_matches(','),
                doc_comment: std::mem::take(&mut comment).join(" "),
            });
        }
    }
    fields
}

fn key_table(fields: &[ConfigField<'_>], defaults: &toml::Table) -> String {
    let mut table = "| Key | Type | Default | Description |\n|---|---|---|---|\n".to_owned();
    for field in fields {
        let default = match defaults.get(field.name).map(ToString::to_string).as_deref() {
            None | Some("[]" | "{}") => "unset".to_owned(),
            // The configuration represents a missing required key by an empty string.
            Some("\"\"") => "required".to_owned(),
            Some(value) => format!("`{value}`"),
        };
        let (name, description) = (field.name, field.doc_comment.replace('|', "\\|"));
        table += &format!(
            "| `{name}` | {} | {default} | {description} |\n",
            toml_type(field.rust_type)
        );
    }
    table
}

fn toml_type(rust_type: &str) -> &'static str {
    let inner = rust_type.trim_start_matches("Option<").trim_end_matches('>');
    match inner.split('<').next() {
        Some("bool") => "boolean",
        Some("u16" | "u32" | "u64" | "usize") => "integer",
        Some("PathBuf") => "path",
        Some("Vec") => "array",
        Some("BTreeMap" | "GrantsTable") => "table",
        _ => "string",
    }
}

/// One table row for each `describe_KIND!(CONSTANT, UNIT, "help")` in a source file.
fn metric_rows(source: &str) -> Vec<String> {
    let names: BTreeMap<&str, &str> = source
        .split("const ")
        .filter_map(|declaration| {
            let (constant, value) = declaration.split_once(": &str =")?;
            Some((constant, value.split('"').nth(1)?))
        })
        .collect();
    let mut rows = Vec::new();
    for kind in ["counter", "gauge", "histogram"] {
        for call in source.split(&format!("describe_{kind}!(")).skip(1) {
            let (constant, rest) = call.split_once(',').expect("a metric has a description");
            let literal = rest.split('"').nth(1).expect("the description is a literal");
            let words: Vec<&str> = literal.split_whitespace().filter(|word| *word != "\\").collect();
            rows.push(format!(
                "| `{}` | {kind} | {} |\n",
                names[constant.trim()],
                words.join(" ")
            ));
        }
    }
    rows
}
