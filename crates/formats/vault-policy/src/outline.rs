//! A summary of a policy's rules, for comparing the policies of two servers.

use super::{Policy, permissions::Rule};

/// One rule of a policy, without the details of its constraints.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RuleOutline {
    /// The path, with templates written as `{{selector}}`.
    pub path: String,
    /// Empty for a deny rule.
    pub capabilities: Vec<&'static str>,
    /// Whether it denies, or constrains parameters, wrapping or listings.
    pub is_restrictive: bool,
}

impl Policy {
    /// Its rules in the order of the text.
    pub fn outline(&self) -> Vec<RuleOutline> {
        let outlines = self.rules.iter().map(|rule| RuleOutline {
            path: rule.path.to_text(),
            capabilities: rule.rule.capabilities().names(),
            is_restrictive: match &rule.rule {
                Rule::Deny => true,
                Rule::Permit(permit) => {
                    !(permit.allowed_parameters.is_empty()
                        && permit.denied_parameters.is_empty()
                        && permit.required_parameters.is_empty())
                        || permit.wrap_min.or(permit.wrap_max).is_some()
                        || permit.page_max.is_some()
                        || permit.keys.is_some()
                }
            },
        });
        outlines.collect()
    }

    /// Like [`Self::outline`]. `None` if that would mislead, because a rule expires, or looks like a deny rule and is none.
    pub fn lasting_outline(&self) -> Option<Vec<RuleOutline>> {
        let outlines = self.outline();
        let is_faithful = self.rules.iter().zip(&outlines).all(|(rule, outline)| {
            let looks_denying = outline.is_restrictive && outline.capabilities.is_empty();
            rule.until_ms.is_none() && looks_denying == matches!(rule.rule, Rule::Deny)
        });
        is_faithful.then_some(outlines)
    }
}

impl RuleOutline {
    /// Whether a request path may match both rules. Only the text before the first wildcard or template is compared, so
    /// this errs on the side of yes.
    pub fn may_overlap(&self, other: &Self) -> bool {
        let is_wider = |wide: &Self, narrow: &Self| {
            let prefix = wide.literal_prefix();
            prefix.len() < wide.path.len() && narrow.literal_prefix().starts_with(prefix)
        };
        self.path == other.path || is_wider(self, other) || is_wider(other, self)
    }

    /// The selectors of the path's templates, such as `identity.entity.name`.
    pub fn selectors(&self) -> impl Iterator<Item = &str> {
        let templates = self.path.split("{{").skip(1);
        templates.filter_map(|template| Some(template.split_once("}}")?.0))
    }

    pub(crate) fn literal_prefix(&self) -> &str {
        self.path.split(['*', '+', '{']).next().unwrap_or_default()
    }
}
