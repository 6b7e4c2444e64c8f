//! The address of a directory or file, on a file system or in S3.

use super::is_url;
use std::{
    fmt,
    path::{Path, PathBuf},
};

/// A path, or `s3://BUCKET/KEY`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Address {
    Local(PathBuf),
    S3 {
        bucket: String,
        /// Without a slash at either end. Empty for the whole bucket.
        key: String,
    },
}

impl Address {
    /// Parses a setting or an argument. The error does not quote a URL, which may contain a password.
    pub fn parse(address: &Path) -> Result<Self, String> {
        let url = address.to_str().filter(|_| is_url(address));
        let Some((scheme, rest)) = url.and_then(|url| url.split_once("://")) else {
            return match address.as_os_str().is_empty() {
                true => Err("is empty; give a directory or s3://BUCKET/PREFIX".to_owned()),
                false => Ok(Self::Local(address.to_owned())),
            };
        };
        if !scheme.eq_ignore_ascii_case("s3") {
            return Err(format!(
                "{scheme}:// is not supported; give a directory or s3://BUCKET/PREFIX, and set s3.endpoint for a \
                 service other than AWS"
            ));
        }
        let (bucket, key) = rest.split_once('/').unwrap_or((rest, ""));
        let is_of_name = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
        if !bucket.starts_with(|first: char| first.is_ascii_alphanumeric()) || !bucket.bytes().all(is_of_name)
        {
            return Err(
                "s3:// must be followed by a bucket's name; the host belongs in s3.endpoint, and keys in [aws]"
                    .to_owned(),
            );
        }
        let key = key.trim_end_matches('/');
        let is_part = |part: &str| !matches!(part, "" | "." | "..") && !part.contains(char::is_control);
        if key.contains('?') || !(key.is_empty() || key.split('/').all(is_part)) {
            return Err(
                "the prefix must not contain //, a part . or .., a ? or a control character".to_owned(),
            );
        }
        Ok(Self::S3 {
            bucket: bucket.to_owned(),
            key: key.to_owned(),
        })
    }

    /// Whether `other` is this address or lies below it. Links are not resolved.
    pub fn contains(&self, other: &Self) -> bool {
        other.to_path().starts_with(self.to_path())
    }

    /// The address as it is written in a setting.
    pub fn to_path(&self) -> PathBuf {
        match self {
            Self::Local(path) => path.clone(),
            Self::S3 { .. } => self.to_string().into(),
        }
    }

    /// The address of `name` below this one.
    pub fn join(&self, name: &str) -> Self {
        match self {
            Self::Local(path) => Self::Local(path.join(name)),
            Self::S3 { bucket, key } => Self::S3 {
                bucket: bucket.clone(),
                key: join_key(key, name),
            },
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Local(path) => write!(f, "{}", path.display()),
            Self::S3 { bucket, key } if key.is_empty() => write!(f, "s3://{bucket}"),
            Self::S3 { bucket, key } => write!(f, "s3://{bucket}/{key}"),
        }
    }
}

/// Joins two parts of an S3 key. Either may be empty.
pub fn join_key(prefix: &str, name: &str) -> String {
    format!("{prefix}/{name}").trim_matches('/').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Address, String> {
        Address::parse(Path::new(text))
    }

    #[test]
    fn urls_are_normalized_and_anything_else_is_a_path() {
        for (text, normalized) in [
            ("s3://bucket", "s3://bucket"),
            ("s3://bucket/", "s3://bucket"),
            ("S3://my.bucket/a b/c/", "s3://my.bucket/a b/c"),
        ] {
            assert_eq!(parse(text).unwrap().to_string(), normalized);
        }
        assert_eq!(parse("./s3://x"), Ok(Address::Local("./s3://x".into())));
    }

    #[test]
    fn invalid_urls_are_rejected_without_being_quoted() {
        for text in [
            "",
            "s3://",
            "s3:///prefix",
            "s3://../other",
            "s3://key:hunter2@bucket/prefix",
            "s3://localhost:9000/bucket",
            "s3://bucket//prefix",
            "s3://bucket/a/../b",
            "s3://bucket/a?secret=hunter2",
            "gs://bucket",
        ] {
            assert!(!parse(text).unwrap_err().contains("hunter2"), "{text}");
        }
    }

    #[test]
    fn a_prefix_contains_only_whole_parts() {
        let contains = |outer, inner| parse(outer).unwrap().contains(&parse(inner).unwrap());
        assert!(contains("s3://b", "s3://b/audit") && contains("s3://b/a", "s3://b/a/"));
        assert!(!contains("s3://b/a", "s3://b/audit") && !contains("s3://b", "s3://bucket"));
    }
}
