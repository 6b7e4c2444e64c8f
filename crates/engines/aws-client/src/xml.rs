//! The XML of AWS's responses, as a tree whose text is wiped.

use crate::AwsError;
use quick_xml::{Reader, escape::unescape, events::Event};
use zeroize::Zeroizing;

/// AWS's responses are half as deep. The limit bounds the recursion of dropping a tree.
const DEPTH_MAX: usize = 16;

#[derive(Default)]
pub(crate) struct Element {
    name: String,
    /// Empty if it has children.
    text: Zeroizing<String>,
    children: Vec<Element>,
}

impl Element {
    /// The root element. `None`: the document is malformed or incomplete, or has anything else around that element.
    /// Otherwise XML that a caller has had quoted in another format, such as JSON, would pass for a response.
    pub(crate) fn parse(document: &[u8]) -> Option<Self> {
        let document = std::str::from_utf8(document).ok()?;
        let mut reader = Reader::from_str(document);
        reader.config_mut().expand_empty_elements = true;
        let position = |reader: &Reader<&[u8]>| usize::try_from(reader.buffer_position()).ok();
        // Each open element, with the offset of its content.
        let mut ancestors: Vec<(Self, usize)> = Vec::new();
        loop {
            let event_offset = position(&reader)?;
            match reader.read_event().ok()? {
                Event::Start(tag) if ancestors.len() < DEPTH_MAX => {
                    let element = Self {
                        name: String::from_utf8_lossy(tag.local_name().as_ref()).into_owned(),
                        ..Self::default()
                    };
                    ancestors.push((element, position(&reader)?));
                }
                Event::End(_) => {
                    let (mut element, content_offset) = ancestors.pop()?;
                    if element.children.is_empty() {
                        let text = unescape(document.get(content_offset..event_offset)?.trim()).ok()?;
                        element.text = Zeroizing::new(text.into_owned());
                    }
                    match ancestors.last_mut() {
                        Some((parent, _)) => parent.children.push(element),
                        None => {
                            let rest = document.get(position(&reader)?..)?;
                            return rest.trim().is_empty().then_some(element);
                        }
                    }
                }
                Event::Start(_) | Event::DocType(_) | Event::Eof => return None,
                Event::Decl(_) => {}
                Event::Text(text) if text.iter().all(u8::is_ascii_whitespace) => {}
                _ if ancestors.is_empty() => return None,
                _ => {}
            }
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// The first descendant at a path such as `User/Arn`. The empty path is the element itself.
    fn find(&self, path: &str) -> Option<&Self> {
        path.split_terminator('/').try_fold(self, |element, name| {
            element.children.iter().find(|child| child.name == name)
        })
    }

    pub(crate) fn optional_text(&self, path: &str) -> Option<&str> {
        Some(self.find(path)?.text.as_str()).filter(|text| !text.is_empty())
    }

    pub(crate) fn text(&self, path: &str) -> Result<&str, AwsError> {
        self.optional_text(path).ok_or_else(|| missing(path))
    }

    /// The text of a child that must occur exactly once.
    pub(crate) fn only_text(&self, name: &str) -> Result<&str, AwsError> {
        match self.count(name) {
            0 | 1 => self.text(name),
            _ => Err(AwsError::OutcomeUnknown(format!(
                "AWS's response has more than one {name}"
            ))),
        }
    }

    fn count(&self, name: &str) -> usize {
        self.children.iter().filter(|child| child.name == name).count()
    }

    /// The items of a list. AWS omits some empty lists.
    pub(crate) fn members(&self, path: &str) -> &[Self] {
        self.find(path).map_or(&[], |list| &list.children)
    }

    /// `None` unless there is exactly one child with this name.
    pub(crate) fn into_child(self, name: &str) -> Option<Self> {
        if self.count(name) > 1 {
            return None;
        }
        self.children.into_iter().find(|child| child.name == name)
    }
}

fn missing(path: &str) -> AwsError {
    AwsError::OutcomeUnknown(format!("AWS's response lacks {path}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_unescaped_and_empty_elements_have_none() {
        let document = br#"<?xml version="1.0"?><R xmlns="x"><A> a &amp; b </A><B/><L><member>1</member>
            <member>2</member></L></R>"#;
        let root = Element::parse(document).unwrap();
        assert_eq!(root.optional_text("A"), Some("a & b"));
        assert_eq!(root.optional_text("B"), None);
        assert_eq!(root.members("L")[1].optional_text(""), Some("2"));
    }

    #[test]
    fn malformed_documents_are_rejected() {
        let deep = format!("{}{}", "<a>".repeat(100), "</a>".repeat(100));
        for document in [
            "",
            "{}",
            "<a><b></a>",
            "<a><b/>",
            "<!DOCTYPE a><a/>",
            &deep,
            r#"{"a": "<a/>"}"#,
            "text<a/>",
            "<a/><a/>",
        ] {
            assert!(Element::parse(document.as_bytes()).is_none(), "{document}");
        }
    }
}
