//! JSON merge patches (RFC 7396).

use super::tree::{NULL, Node};
use std::collections::HashMap;

/// Applies a patch to a value. Existing fields keep their order, and new ones follow them.
pub(super) fn merged<'a>(target: Node<'a>, patch: Node<'a>) -> Node<'a> {
    let Node::Object(changes) = patch else {
        return patch;
    };
    let target_fields = match target {
        Node::Object(fields) => fields,
        Node::Other(_) => Vec::new(),
    };
    let changes = changes.into_iter().enumerate();
    let mut changes: HashMap<_, _> = changes
        .map(|(number, (key, change))| (key, (number, change)))
        .collect();
    let mut fields = Vec::with_capacity(target_fields.len() + changes.len());
    for (key, value) in target_fields {
        match changes.remove(&key) {
            None => fields.push((key, value)),
            Some((_, Node::Other(NULL))) => {}
            Some((_, change)) => fields.push((key, merged(value, change))),
        }
    }
    let mut new: Vec<_> = changes.into_iter().collect();
    new.sort_unstable_by_key(|(_, (number, _))| *number);
    for (key, (_, change)) in new {
        if !matches!(change, Node::Other(NULL)) {
            fields.push((key, merged(Node::Other(NULL), change)));
        }
    }
    Node::Object(fields)
}

#[cfg(test)]
mod tests {
    use crate::object::Object;

    fn patched(object: &str, patch: &str) -> String {
        let [object, patch] = [object, patch]
            .map(|text| Object::parse(text.as_bytes()).unwrap_or_else(|error| panic!("{text}: {error}")));
        object.patched(&patch).as_str().to_owned()
    }

    /// The object examples from the RFC's appendix, and some more.
    #[test]
    fn patches_merge() {
        for (object, patch, result) in [
            (r#"{"a":"b"}"#, r#"{"a":"c"}"#, r#"{"a":"c"}"#),
            (r#"{"a":"b"}"#, r#"{"b":"c"}"#, r#"{"a":"b","b":"c"}"#),
            (r#"{"a":"b"}"#, r#"{"a":null}"#, r#"{}"#),
            (r#"{"a":"b","b":"c"}"#, r#"{"a":null}"#, r#"{"b":"c"}"#),
            (r#"{"a":["b"]}"#, r#"{"a":"c"}"#, r#"{"a":"c"}"#),
            (r#"{"a":"c"}"#, r#"{"a":["b"]}"#, r#"{"a":["b"]}"#),
            (
                r#"{"a":{"b":"c"}}"#,
                r#"{"a":{"b":"d","c":null}}"#,
                r#"{"a":{"b":"d"}}"#,
            ),
            (r#"{"a":[{"b":"c"}]}"#, r#"{"a":[1]}"#, r#"{"a":[1]}"#),
            (r#"{"e":null}"#, r#"{"a":1}"#, r#"{"e":null,"a":1}"#),
            (r#"{}"#, r#"{"a":{"bb":{"ccc":null}}}"#, r#"{"a":{"bb":{}}}"#),
            (
                r#"{"a":1,"b":2}"#,
                r#"{"z":1,"\u0062":9007199254740993,"y":[null]}"#,
                r#"{"a":1,"b":9007199254740993,"z":1,"y":[null]}"#,
            ),
        ] {
            assert_eq!(patched(object, patch), result);
        }
    }
}
