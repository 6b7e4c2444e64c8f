//! Tags of devices and keys, such as `tag:ci`. Grants can refer to them.

use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt, str::FromStr, sync::Arc};

/// A tag: `tag:`, a letter, and then letters, digits and hyphens.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Tag(Arc<str>);

/// A sorted set of tags.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(try_from = "Vec<Tag>")]
pub struct Tags(BTreeSet<Tag>);

/// An invalid tag. The message does not quote it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "a tag must be `tag:`, a letter, and then letters, digits and hyphens, with at most {} characters \
     after the colon",
    Tag::NAME_MAX
)]
pub struct InvalidTagError;

/// There are more than [`Tags::MAX`] tags.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("at most {} tags are allowed", Tags::MAX)]
pub struct TooManyTagsError;

impl Tag {
    /// The prefix of every tag.
    pub const PREFIX: &str = "tag:";
    /// The maximum length after the prefix.
    pub const NAME_MAX: usize = 63;

    /// The tag with its prefix.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Tags {
    /// The maximum number of tags of one device or key.
    pub const MAX: usize = 32;

    /// Builds a set. Duplicates count once.
    pub fn new(tags: impl IntoIterator<Item = Tag>) -> Result<Self, TooManyTagsError> {
        let mut set = BTreeSet::new();
        for tag in tags {
            set.insert(tag);
            if set.len() > Self::MAX {
                return Err(TooManyTagsError);
            }
        }
        Ok(Self(set))
    }

    /// The tags in sorted order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Tag> {
        self.0.iter()
    }

    /// Whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the set contains `tag`.
    pub fn contains(&self, tag: &Tag) -> bool {
        self.0.contains(tag)
    }

    /// Whether this is a subset of `others`.
    pub fn is_within(&self, others: &Self) -> bool {
        self.0.is_subset(&others.0)
    }
}

impl FromStr for Tag {
    type Err = InvalidTagError;

    fn from_str(text: &str) -> Result<Self, InvalidTagError> {
        let name = text.strip_prefix(Self::PREFIX).ok_or(InvalidTagError)?;
        let is_tag = name.len() <= Self::NAME_MAX
            && name.starts_with(|first: char| first.is_ascii_alphabetic())
            && name
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        is_tag.then(|| Self(text.into())).ok_or(InvalidTagError)
    }
}

impl fmt::Display for Tag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl From<Tag> for String {
    fn from(tag: Tag) -> Self {
        tag.0.as_ref().to_owned()
    }
}

impl TryFrom<String> for Tag {
    type Error = InvalidTagError;

    fn try_from(text: String) -> Result<Self, InvalidTagError> {
        text.parse()
    }
}

impl TryFrom<Vec<Tag>> for Tags {
    type Error = TooManyTagsError;

    fn try_from(tags: Vec<Tag>) -> Result<Self, TooManyTagsError> {
        Self::new(tags)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tags(texts: &[&str]) -> Tags {
        let tags = texts.iter().map(|text| text.parse::<Tag>().expect("a tag"));
        Tags::new(tags).expect("the tags are within the limit")
    }

    #[test]
    fn a_tag_is_a_prefix_and_a_name() {
        let longest = format!("tag:{}", "a".repeat(Tag::NAME_MAX));
        for text in ["tag:ci", "tag:A-1", "tag:c-", &longest] {
            assert_eq!(text.parse::<Tag>().expect(text).as_str(), text);
        }
        let longer = format!("{longest}a");
        for text in [
            "", "ci", "tag:", "tag:1a", "tag:-a", "tag:a_b", "tag:a b", "tag:é", "Tag:a", " tag:a",
            "tag:a\n", &longer,
        ] {
            assert_eq!(text.parse::<Tag>(), Err(InvalidTagError), "{text:?}");
        }
    }

    #[test]
    fn tags_are_a_bounded_set() {
        assert_eq!(tags(&["tag:b", "tag:a", "tag:b"]), tags(&["tag:a", "tag:b"]));
        assert!(tags(&["tag:a"]).is_within(&tags(&["tag:a", "tag:b"])));
        assert!(!tags(&["tag:c"]).is_within(&tags(&["tag:a", "tag:b"])));
        assert!(Tags::default().is_within(&Tags::default()));
        let many = |count: usize| (0..count).map(|number| format!("tag:t{number}").parse().expect("a tag"));
        assert!(Tags::new(many(Tags::MAX)).is_ok());
        assert_eq!(Tags::new(many(Tags::MAX + 1)), Err(TooManyTagsError));
    }

    #[test]
    fn tags_after_many_duplicates_are_not_dropped() {
        let mut texts = vec!["tag:a"; 2_000];
        texts.push("tag:b");
        assert_eq!(tags(&texts), tags(&["tag:a", "tag:b"]));
    }

    #[test]
    fn deserialized_tags_are_validated() {
        let written = serde_json::to_string(&tags(&["tag:b", "tag:a"])).expect("text has a JSON form");
        assert_eq!(written, r#"["tag:a","tag:b"]"#);
        let read = |text: &str| serde_json::from_str::<Tags>(text);
        assert_eq!(read(&written).expect("tags"), tags(&["tag:a", "tag:b"]));
        assert!(read(r#"["ci"]"#).is_err());
    }
}
