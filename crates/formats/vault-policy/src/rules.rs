//! Converts a policy's tree to path rules. An unknown key is rejected, because it may be a misspelt
//! constraint.

use super::{
    SyntaxError, field_types,
    identity::Template,
    keys_filter::KeysFilter,
    lexer::Number,
    parser::{Field, Node, Value},
    permissions::{Capability, Permissions, Rule, Values},
};
use jiff::Timestamp;
use std::time::Duration;

/// One `path` block of a policy.
pub(super) struct PathRule {
    /// The position of its path in the text, in bytes.
    pub(super) offset: usize,
    pub(super) path: Template,
    /// The last millisecond before the rule expires.
    pub(super) until_ms: Option<u64>,
    pub(super) rule: Rule,
    /// It grants access to a feature of Vault that does not exist here.
    pub(super) has_unsupported_grant: bool,
}

/// Capabilities for Vault's event notifications and snapshot recovery. They only grant access, so ignoring them is safe.
const UNSUPPORTED_CAPABILITIES: [&str; 2] = ["subscribe", "recover"];

/// The maximum number of rules in a policy.
pub(super) const RULES_MAX: usize = 10_000;

/// Converts a policy's top-level fields.
pub(super) fn parse_rules(fields: Vec<Field>) -> Result<Vec<PathRule>, SyntaxError> {
    let mut rules = Vec::new();
    for Field { at, name, node } in fields {
        match name.as_str() {
            "path" => {
                for path in objects(node)?.into_iter().flatten() {
                    for rule_fields in objects(path.node)? {
                        if rules.len() == RULES_MAX {
                            return Err(SyntaxError::at(
                                path.at,
                                format!("a policy can have at most {RULES_MAX} paths"),
                            ));
                        }
                        rules.push(parse_rule(path.at, &path.name, rule_fields)?);
                    }
                }
            }
            // Ignored: the request's path names the policy.
            "name" => drop(text(node)?),
            _ => return Err(SyntaxError::at(at, "unknown key; expected path or name")),
        }
    }
    Ok(rules)
}

fn parse_rule(offset: usize, path: &str, fields: Vec<Field>) -> Result<PathRule, SyntaxError> {
    if path.contains("+*") {
        return Err(SyntaxError::at(
            offset,
            "`+*` is invalid: `+` matches a whole path segment, and `*` any suffix",
        ));
    }
    let template =
        Template::parse(path).ok_or_else(|| SyntaxError::at(offset, "`{{` and `}}` do not match"))?;
    let (mut permissions, mut is_denied, mut until_ms) = (Permissions::default(), false, None);
    let mut has_unsupported_grant = false;
    let mut add = |to: &mut Permissions, capability| match capability {
        Some(capability) => to.capabilities.insert(capability),
        None => is_denied = true,
    };
    for Field { at, name, node } in fields {
        match name.as_str() {
            "capabilities" => {
                for node in list(node)? {
                    if matches!(&node.value, Value::Text(name) if UNSUPPORTED_CAPABILITIES.contains(&name.as_str()))
                    {
                        has_unsupported_grant = true;
                    } else {
                        add(&mut permissions, capability(node)?);
                    }
                }
            }
            "subscribe_event_types" => {
                for node in list(node)? {
                    text(node)?;
                }
                has_unsupported_grant = true;
            }
            "policy" => {
                for capability in expand_legacy_policy(node)? {
                    add(&mut permissions, *capability);
                }
            }
            // An object here was probably meant as rules.
            "comment" if matches!(node.value, Value::Object(_)) => {
                return Err(SyntaxError::at(node.at, "expected a string"));
            }
            "comment" => {}
            "expiration" => until_ms = time_ms(node)?,
            "allowed_parameters" => add_parameter_values(node, &mut permissions.allowed_parameters)?,
            "denied_parameters" => add_parameter_values(node, &mut permissions.denied_parameters)?,
            "required_parameters" => {
                for node in list(node)? {
                    permissions.required_parameters.insert(text(node)?.to_lowercase());
                }
            }
            "min_wrapping_ttl" => permissions.wrap_min = duration(node)?,
            "max_wrapping_ttl" => permissions.wrap_max = duration(node)?,
            "pagination_limit" => permissions.page_max = pagination_limit(node)?,
            "list_scan_response_keys_filter_path" => permissions.keys = keys_filter(node)?,
            "mfa_methods" => {
                if !list(node)?.is_empty() {
                    return Err(SyntaxError::at(
                        at,
                        "MFA is not supported, and ignoring mfa_methods would allow access without it",
                    ));
                }
            }
            _ => {
                return Err(SyntaxError::at(
                    at,
                    format!("unknown key; expected one of {}", KEYS.join(", ")),
                ));
            }
        }
    }
    if let (Some(min), Some(max)) = (permissions.wrap_min, permissions.wrap_max)
        && max < min
    {
        return Err(SyntaxError::at(
            offset,
            "max_wrapping_ttl is less than min_wrapping_ttl",
        ));
    }
    if permissions.keys.is_some() && !permissions.capabilities.contains(Capability::List) {
        return Err(SyntaxError::at(
            offset,
            "list_scan_response_keys_filter_path needs the capability list",
        ));
    }
    let rule = if is_denied {
        Rule::Deny
    } else {
        Rule::Permit(Box::new(permissions))
    };
    Ok(PathRule {
        offset,
        path: template,
        until_ms,
        rule,
        has_unsupported_grant,
    })
}

const KEYS: [&str; 13] = [
    "capabilities",
    "policy",
    "comment",
    "expiration",
    "allowed_parameters",
    "denied_parameters",
    "required_parameters",
    "min_wrapping_ttl",
    "max_wrapping_ttl",
    "pagination_limit",
    "list_scan_response_keys_filter_path",
    "mfa_methods",
    "subscribe_event_types",
];

/// Parses a capability. `None` stands for `deny`.
fn capability(node: Node) -> Result<Option<Capability>, SyntaxError> {
    let offset = node.at;
    let name = text(node)?;
    if name == Rule::DENY {
        return Ok(None);
    }
    Capability::from_name(&name).map(Some).ok_or_else(|| {
        let capability_names = Capability::ALL.map(Capability::as_str).join(", ");
        SyntaxError::at(
            offset,
            format!(
                "unknown capability; expected one of {capability_names} or {}",
                Rule::DENY
            ),
        )
    })
}

/// Expands the legacy `policy = "…"` form into capabilities.
fn expand_legacy_policy(node: Node) -> Result<&'static [Option<Capability>], SyntaxError> {
    use Capability::{Create, Delete, List, Read, Sudo, Update};
    static SUDO: [Option<Capability>; 6] = [
        Some(Read),
        Some(List),
        Some(Create),
        Some(Update),
        Some(Delete),
        Some(Sudo),
    ];
    let offset = node.at;
    match text(node)?.as_str() {
        "" => Ok(&[]),
        "deny" => Ok(&[None]),
        "read" => Ok(&SUDO[..2]),
        "write" => Ok(&SUDO[..5]),
        "sudo" => Ok(&SUDO),
        _ => Err(SyntaxError::at(
            offset,
            "unknown policy; expected read, write, sudo or deny",
        )),
    }
}

/// Returns the fields of an object, or of each object in a list, as HCL-to-JSON converters write blocks.
/// `null` has none.
pub fn objects(node: Node) -> Result<Vec<Vec<Field>>, SyntaxError> {
    let nodes = match node.value {
        Value::List(nodes) => nodes,
        Value::Null => Vec::new(),
        value => vec![Node { value, ..node }],
    };
    let objects = nodes.into_iter().map(|node| match node.value {
        Value::Object(fields) => Ok(fields),
        _ => Err(SyntaxError::at(node.at, "expected an opening brace")),
    });
    objects.collect()
}

fn list(node: Node) -> Result<Vec<Node>, SyntaxError> {
    match node.value {
        Value::List(nodes) => Ok(nodes),
        Value::Null => Ok(Vec::new()),
        _ => Err(SyntaxError::at(node.at, "expected a list in brackets")),
    }
}

fn text(node: Node) -> Result<String, SyntaxError> {
    match node.value {
        Value::Text(text) => Ok(text),
        Value::Number(Number::Whole(number)) => Ok(number.to_string()),
        Value::Null => Ok(String::new()),
        _ => Err(SyntaxError::at(node.at, "expected a string")),
    }
}

/// Adds the allowed or denied values of each parameter. Parameter names are case-insensitive.
fn add_parameter_values(node: Node, target: &mut Values) -> Result<(), SyntaxError> {
    for parameter in objects(node)?.into_iter().flatten() {
        let values = list(parameter.node)?.into_iter().map(|node| node.value);
        target
            .entry(parameter.name.to_lowercase())
            .or_default()
            .extend(values);
    }
    Ok(())
}

/// `None`: no limit.
fn duration(node: Node) -> Result<Option<Duration>, SyntaxError> {
    const EXPECTED: &str = "expected a duration like 90s, 12h or 30d, or a number of seconds";
    let duration = parse_optional(node, EXPECTED, |text| {
        let (is_negative, duration) = field_types::parse_duration(text)?;
        (!is_negative).then_some(duration)
    })?;
    Ok(duration.filter(|duration| !duration.is_zero()))
}

fn time_ms(node: Node) -> Result<Option<u64>, SyntaxError> {
    const EXPECTED: &str = "expected a time like 2026-01-31T12:00:00Z, or a number of seconds since 1970";
    parse_optional(node, EXPECTED, |text| {
        let seconds = || Timestamp::from_second(text.parse().ok()?).ok();
        let time = text.parse().ok().or_else(seconds)?;
        // A time before 1970 has expired too.
        Some(u64::try_from(time.as_millisecond()).unwrap_or(0))
    })
}

/// `None`: no limit.
fn pagination_limit(node: Node) -> Result<Option<u64>, SyntaxError> {
    let max = parse_optional(node, "expected a whole number", |text| text.parse().ok())?;
    Ok(max.filter(|max| *max != 0))
}

/// Parses a string value with `read`. An empty string counts as unset.
fn parse_optional<T>(
    node: Node,
    expected: &'static str,
    read: impl FnOnce(&str) -> Option<T>,
) -> Result<Option<T>, SyntaxError> {
    let offset = node.at;
    match text(node) {
        Ok(text) if text.is_empty() => Ok(None),
        Ok(text) => read(&text)
            .map(Some)
            .ok_or_else(|| SyntaxError::at(offset, expected)),
        Err(_) => Err(SyntaxError::at(offset, expected)),
    }
}

fn keys_filter(node: Node) -> Result<Option<KeysFilter>, SyntaxError> {
    let offset = node.at;
    match text(node)?.as_str() {
        "" => Ok(None),
        text => KeysFilter::parse(text)
            .map(Some)
            .map_err(|reason| SyntaxError::at(offset, reason)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parser;

    fn rules(text: &str) -> Result<Vec<PathRule>, String> {
        parser::parse(text)
            .and_then(parse_rules)
            .map_err(|fault| fault.reason.into_owned())
    }

    fn permissions(fields: &str) -> Permissions {
        let text = format!("path \"a\" {{\n{fields}\n}}");
        let mut rules = rules(&text).unwrap_or_else(|reason| panic!("{text}: {reason}"));
        match rules.remove(0).rule {
            Rule::Permit(permissions) => *permissions,
            Rule::Deny => panic!("{text}: denied"),
        }
    }

    fn names(fields: &str) -> String {
        permissions(fields).capabilities.names().join(" ")
    }

    #[test]
    fn both_ways_to_name_capabilities_add_up() {
        for (fields, capabilities) in [
            ("", ""),
            ("capabilities = [\"read\", \"patch\",]", "patch read"),
            ("capabilities = [\"read\"] capabilities = [\"scan\"]", "read scan"),
            ("policy = \"read\"", "list read"),
            ("capabilities = [\"subscribe\", \"recover\"]", ""),
            (
                "capabilities = [\"read\", \"subscribe\"] subscribe_event_types = [\"*\"]",
                "read",
            ),
            ("policy = \"write\"", "create delete list read update"),
            ("policy = \"sudo\"", "create delete list read sudo update"),
            ("policy = \"read\" capabilities = [\"sudo\"]", "list read sudo"),
        ] {
            assert_eq!(names(fields), capabilities, "{fields}");
        }
        for fields in [
            "policy = \"deny\"",
            "capabilities = [\"read\", \"deny\"]",
            "policy = \"deny\" capabilities = [\"read\"]",
        ] {
            let rules = rules(&format!("path \"a\" {{ {fields} }}")).unwrap();
            assert!(matches!(rules[0].rule, Rule::Deny), "{fields}");
        }
    }

    #[test]
    fn json_gives_the_same_rules() {
        for text in [
            r#"{"path": {"a": {"policy": "read"}, "b": {"policy": "read"}}}"#,
            r#"{"name": "x", "path": [{"a": {"policy": "read"}}, {"b": [{"capabilities": ["read", "list"]}]}]}"#,
            r#"{"path": {"a": {"policy": "read", "comment": null}}, "path": {"a": {"policy": "read", "capabilities": null}}}"#,
        ] {
            let rules = rules(text).unwrap_or_else(|reason| panic!("{text}: {reason}"));
            assert_eq!(rules.len(), 2);
            for rule in rules {
                let Rule::Permit(permissions) = rule.rule else {
                    panic!("{text}: denied")
                };
                assert_eq!(permissions.capabilities.names(), ["list", "read"]);
            }
        }
    }

    #[test]
    fn limits_are_read() {
        let read = permissions(
            "allowed_parameters = { \"Zip\" = [] \"zap\" = [\"a\", 1] }
            denied_parameters { zip = [false] }
            required_parameters = [\"Foo\"]
            min_wrapping_ttl = 300
            max_wrapping_ttl = \"1h\"
            pagination_limit = 12345
            comment = [\"anything\"]",
        );
        let names: Vec<_> = read
            .allowed_parameters
            .iter()
            .map(|(name, values)| (name.as_str(), values.len()))
            .collect();
        assert_eq!(names, [("zap", 2), ("zip", 0)]);
        assert_eq!(read.denied_parameters["zip"], [Value::Bool(false)]);
        assert!(read.required_parameters.contains("foo"));
        assert_eq!(read.wrap_min, Some(Duration::from_secs(300)));
        assert_eq!(read.wrap_max, Some(Duration::from_secs(3600)));
        assert_eq!(read.page_max, Some(12345));
        for (expiration, until_ms) in [
            ("\"2006-01-02T15:04:05Z\"", 1_136_214_245_000),
            ("\"2006-01-02T15:04:05.5+01:00\"", 1_136_210_645_500),
            ("1136214245", 1_136_214_245_000),
            ("-1", 0),
        ] {
            let rules = rules(&format!("path \"a\" {{ expiration = {expiration} }}")).unwrap();
            assert_eq!(rules[0].until_ms, Some(until_ms), "{expiration}");
        }
    }

    #[test]
    fn invalid_rules_are_rejected() {
        for (text, supplied) in [
            ("paths \"a\" {}", "unknown key"),
            ("name {}", "expected a string"),
            ("path = 1", "expected an opening brace"),
            ("path \"a\" \"b\" {}", "unknown key"),
            ("path \"a\" comment { policy = \"read\" }", "expected a string"),
            (
                "path \"a\" { capabilites = [] }",
                "unknown key; expected one of capabilities",
            ),
            ("path \"a\" { capabilities = \"read\" }", "expected a list"),
            (
                "path \"a\" { capabilities = [\"banana\"] }",
                "unknown capability; expected one of create",
            ),
            ("path \"a\" { policy = \"banana\" }", "unknown policy"),
            ("path \"a/+*\" {}", "`+*`"),
            ("path \"a/{{x\" {}", "`{{` and `}}`"),
            (
                "path \"a\" { min_wrapping_ttl = \"soon\" }",
                "expected a duration",
            ),
            ("path \"a\" { min_wrapping_ttl = -1 }", "expected a duration"),
            ("path \"a\" { min_wrapping_ttl = 1.5 }", "expected a duration"),
            (
                "path \"a\" { min_wrapping_ttl = 400 max_wrapping_ttl = 200 }",
                "max_wrapping_ttl is less",
            ),
            ("path \"a\" { expiration = \"soon\" }", "expected a time"),
            ("path \"a\" { pagination_limit = -1 }", "expected a whole number"),
            ("path \"a\" { allowed_parameters = { b = 1 } }", "expected a list"),
            ("path \"a\" { mfa_methods = [\"x\"] }", "MFA is not supported"),
            (
                "path \"a\" { list_scan_response_keys_filter_path = \"{{ .key }}\" }",
                "list_scan_response_keys_filter_path needs",
            ),
            (
                "path \"a\" { policy = \"read\" list_scan_response_keys_filter_path = \"b\" }",
                "expected",
            ),
        ] {
            let reason = rules(text)
                .err()
                .unwrap_or_else(|| panic!("an invalid policy was accepted: {text}"));
            assert!(reason.starts_with(supplied), "{text}: {reason}");
        }
    }
}
