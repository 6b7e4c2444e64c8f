//! What a Signature Version 4 covers. Only STS can verify the signature itself.

use std::collections::BTreeMap;

const ALGORITHM: &str = "AWS4-HMAC-SHA256";

pub(crate) struct SignatureScope {
    pub(crate) region: String,
    /// In lowercase.
    pub(crate) header_names: Vec<String>,
}

impl SignatureScope {
    /// Parses an `Authorization` header. A repeated or unknown component is an error, because STS might read that one.
    pub(crate) fn from_header(authorization: &str) -> Option<Self> {
        let (algorithm, components) = authorization.split_once(' ')?;
        let components = components
            .split(',')
            .map(|component| component.trim().split_once('='));
        let mut components: Vec<(&str, &str)> = components.collect::<Option<_>>()?;
        components.sort_unstable();
        match components[..] {
            [
                ("Credential", credential),
                ("Signature", signature),
                ("SignedHeaders", names),
            ] => Self::new(algorithm, credential, names, signature),
            _ => None,
        }
    }

    /// Parses the query parameters of a presigned URL.
    pub(crate) fn from_query(parameters: &BTreeMap<String, String>) -> Option<Self> {
        let parameter = |name: &str| parameters.get(name).map(String::as_str);
        Self::new(
            parameter("X-Amz-Algorithm")?,
            parameter("X-Amz-Credential")?,
            parameter("X-Amz-SignedHeaders")?,
            parameter("X-Amz-Signature")?,
        )
    }

    fn new(algorithm: &str, credential: &str, names: &str, signature: &str) -> Option<Self> {
        let is_word = |text: &str| {
            !text.is_empty()
                && text
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
        };
        let parts: Vec<&str> = credential.split('/').collect();
        let [_key_id, _date, region, "sts", "aws4_request"] = parts[..] else {
            return None;
        };
        let is_valid = algorithm == ALGORITHM
            && is_word(signature)
            && parts.iter().copied().chain(names.split(';')).all(is_word);
        is_valid.then(|| Self {
            region: region.to_owned(),
            header_names: names.split(';').map(str::to_ascii_lowercase).collect(),
        })
    }

    pub(crate) fn covers(&self, header_name: &str) -> bool {
        self.header_names.iter().any(|name| name == header_name)
    }
}
