//! Draws secret names as a tree, with `/` as the separator.

use crate::output::displayed_cell;
use std::collections::BTreeMap;

/// Names with more segments than this keep the rest in their last line, which bounds recursion and indentation.
const DEPTH_MAX: usize = 32;

/// A directory's entries. A subdirectory's key ends in `/`, so a secret and a directory can have the same name.
#[derive(Default)]
struct Directory<'a>(BTreeMap<&'a str, Entry<'a>>);

#[derive(Default)]
struct Entry<'a> {
    children: Directory<'a>,
    /// Whether a secret has exactly this name. That can also be so if it ends in `/`.
    is_secret: bool,
}

/// Draws the names below a line with `root`.
pub(super) fn draw<'a>(root: &str, names: impl IntoIterator<Item = &'a str>) -> String {
    let mut top = Directory::default();
    for name in names {
        top.insert(name, 1);
    }
    let mut lines = vec![displayed_cell(root).into_owned()];
    top.draw("", &mut lines);
    lines.join("\n")
}

impl<'a> Directory<'a> {
    fn insert(&mut self, name: &'a str, depth: usize) {
        let (first, rest) = match name.find('/') {
            Some(slash) if depth < DEPTH_MAX => name.split_at(slash + 1),
            _ => (name, ""),
        };
        let entry = self.0.entry(first).or_default();
        if rest.is_empty() {
            entry.is_secret = true;
        } else {
            entry.children.insert(rest, depth + 1);
        }
    }

    fn draw(&self, indent: &str, lines: &mut Vec<String>) {
        for (position, (segment, entry)) in self.0.iter().enumerate() {
            let (branch, child_indent) = if position + 1 == self.0.len() {
                ("└── ", "    ")
            } else {
                ("├── ", "│   ")
            };
            let note = if entry.is_secret && segment.ends_with('/') {
                " (a secret)"
            } else {
                ""
            };
            lines.push(format!("{indent}{branch}{}{note}", displayed_cell(segment)));
            entry.children.draw(&format!("{indent}{child_indent}"), lines);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_can_be_read_from_the_tree() {
        let tree = draw(
            "secret/",
            ["app", "app/", "app/db/user", "app//x", "app/key", "z"],
        );
        let expected = [
            "secret/",
            "├── app",
            "├── app/ (a secret)",
            "│   ├── /",
            "│   │   └── x",
            "│   ├── db/",
            "│   │   └── user",
            "│   └── key",
            "└── z",
        ];
        assert_eq!(tree.lines().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn the_depth_is_bounded() {
        let name = "a/".repeat(500) + "z";
        let tree = draw("secret/", [name.as_str()]);
        assert_eq!(tree.lines().count(), DEPTH_MAX + 1);
        assert_eq!(tree.matches("a/").count(), 500);
    }
}
