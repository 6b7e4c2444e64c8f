//! The messages of `POST policies/validate`.

use serde::{Deserialize, Serialize};

/// The request.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ValidatePolicy {
    /// An ACL policy in HCL or JSON.
    pub text: String,
}

/// The response.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct PolicyValidation {
    /// Empty if the policy is valid. The parser stops at the first error.
    pub errors: Vec<PolicyTextError>,
    /// The number of `path` blocks of a valid policy.
    pub rules: usize,
}

/// An error in the text. Lines and columns start at 1, and columns count Unicode code points.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct PolicyTextError {
    pub line: usize,
    pub column: usize,
    pub message: String,
}
