//! Merges the rules for one path, and checks a request against their capabilities and constraints.

use super::{
    field_types::{Kind, batch_items},
    keys_filter::KeysFilter,
    parameters::{ParameterValue, Parameters},
    parser::Value,
    request::{AllowedRequest, Operation, Request},
    values::{is_allowed, is_denied},
};
use conclave_types::object::Object;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// The merged rules for one path.
#[derive(Clone)]
pub(super) enum Rule {
    /// Overrides all other rules for the path.
    Deny,
    Permit(Box<Permissions>),
}

/// Values by lowercase parameter name. An empty list matches any value.
pub(super) type Values = BTreeMap<String, Vec<Value>>;

#[derive(Clone, Default)]
pub(super) struct Permissions {
    pub(super) capabilities: Capabilities,
    /// The limits on the wrapping TTL. If both are `None`, wrapping is optional.
    pub(super) wrap_min: Option<Duration>,
    pub(super) wrap_max: Option<Duration>,
    pub(super) allowed_parameters: Values,
    pub(super) denied_parameters: Values,
    /// The required parameters, in lowercase.
    pub(super) required_parameters: BTreeSet<String>,
    pub(super) page_max: Option<u64>,
    pub(super) keys: Option<KeysFilter>,
}

/// A capability. The order is that of responses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Capability {
    Create,
    Delete,
    List,
    Patch,
    Read,
    Scan,
    Sudo,
    Update,
}

/// A bit set of capabilities.
#[derive(Clone, Copy, Default)]
pub(super) struct Capabilities(u8);

impl Rule {
    pub(super) const DENY: &str = "deny";

    /// Adds another rule for the same path.
    pub(super) fn merge(&mut self, other: &Self) {
        match (&mut *self, other) {
            (Self::Deny, _) => {}
            (Self::Permit(_), Self::Deny) => *self = Self::Deny,
            (Self::Permit(permissions), Self::Permit(other)) => permissions.merge(other),
        }
    }

    /// Empty for a deny rule.
    pub(super) fn capabilities(&self) -> Capabilities {
        match self {
            Self::Deny => Capabilities::default(),
            Self::Permit(permissions) => permissions.capabilities,
        }
    }

    /// Whether the rule allows or denies particular parameters, or requires any.
    pub(super) fn restricts_parameters(&self) -> bool {
        match self {
            Self::Deny => false,
            Self::Permit(permissions) => permissions.restricts_parameters(),
        }
    }

    pub(super) fn decide(&self, request: &Request<'_>) -> Option<AllowedRequest<'_>> {
        match self {
            Self::Deny => None,
            Self::Permit(permissions) => permissions.decide(request),
        }
    }
}

impl Permissions {
    /// Capabilities and constraints both accumulate: a limit that only one rule has applies to the merged
    /// rule.
    fn merge(&mut self, other: &Self) {
        self.capabilities.0 |= other.capabilities.0;
        self.wrap_min = min_if_set(self.wrap_min, other.wrap_min);
        self.wrap_max = min_if_set(self.wrap_max, other.wrap_max);
        self.page_max = min_if_set(self.page_max, other.page_max);
        merge_values(&mut self.allowed_parameters, &other.allowed_parameters);
        merge_values(&mut self.denied_parameters, &other.denied_parameters);
        self.required_parameters
            .extend(other.required_parameters.iter().cloned());
        if self.keys.is_none() {
            self.keys.clone_from(&other.keys);
        }
    }

    fn decide(&self, request: &Request<'_>) -> Option<AllowedRequest<'_>> {
        let capability = request.operation.capability();
        if capability.is_some_and(|capability| !self.capabilities.contains(capability))
            || !self.allows_wrapping_ttl(request.wrap_for)
        {
            return None;
        }
        let limit = match request.operation {
            Operation::List | Operation::Scan => self.apply_pagination_limit(&request.parameters)?,
            Operation::Delete => None,
            _ if self.allows_parameters(&request.parameters) => None,
            _ => return None,
        };
        Some(AllowedRequest {
            with_sudo: self.capabilities.contains(Capability::Sudo),
            limit,
            keys: self.keys.as_ref().filter(|_| request.operation.is_listing()),
        })
    }

    /// Whether the requested wrapping TTL is within the limits.
    fn allows_wrapping_ttl(&self, wrap_ttl: Option<Duration>) -> bool {
        if self.wrap_min.is_none() && self.wrap_max.is_none() {
            return true;
        }
        wrap_ttl.is_some_and(|wrap_ttl| {
            self.wrap_min.is_none_or(|min| wrap_ttl >= min) && self.wrap_max.is_none_or(|max| wrap_ttl <= max)
        })
    }

    /// Whether the parameters satisfy the required, allowed and denied lists.
    fn allows_parameters(&self, parameters: &Parameters<'_>) -> bool {
        if !self.restricts_parameters() {
            return true;
        }
        self.required_parameters.iter().all(|name| parameters.has(name))
            && parameters.all(|name, value| {
                let name = name.to_lowercase();
                let kind = parameters.kind(&name);
                self.allows_parameter(&name, &value, kind)
                    && match (kind, value) {
                        (Some(Kind::Batch(item_fields)), ParameterValue::Json(json)) => {
                            self.allows_batch(json, item_fields, parameters)
                        }
                        _ => true,
                    }
            })
    }

    fn restricts_parameters(&self) -> bool {
        !(self.allowed_parameters.is_empty()
            && self.denied_parameters.is_empty()
            && self.required_parameters.is_empty())
    }

    /// `name` is in lowercase.
    fn allows_parameter(&self, name: &str, value: &ParameterValue<'_>, kind: Option<Kind>) -> bool {
        let (allowed, denied) = (&self.allowed_parameters, &self.denied_parameters);
        let allows_others = allowed.is_empty() || allowed.contains_key(ANY_PARAMETER);
        !denied.contains_key(ANY_PARAMETER)
            && !denied
                .get(name)
                .is_some_and(|values| is_denied(value, kind, values))
            && allowed
                .get(name)
                .map_or(allows_others, |values| is_allowed(value, kind, values))
    }

    /// Applies the lists to each item, so that a batch cannot do what a single request may not.
    fn allows_batch(&self, json: &str, item_fields: &[&str], parameters: &Parameters<'_>) -> bool {
        let allows_item = |item: &Object| {
            item_fields.iter().all(|name| match item.field(name) {
                Some(json) => self.allows_parameter(name, &ParameterValue::Json(json), parameters.kind(name)),
                None => !self.required_parameters.contains(*name),
            })
        };
        json == "null" || batch_items(json).is_some_and(|items| items.iter().all(allows_item))
    }

    /// Applies `pagination_limit`. `None` denies the request, and an inner `Some` replaces its `limit`.
    fn apply_pagination_limit(&self, parameters: &Parameters<'_>) -> Option<Option<u64>> {
        const NAME: &str = "limit";
        const MAX: &str = "max";
        let limit_text = parameters.text(NAME);
        let Some(max) = self.page_max else {
            return Some(
                limit_text
                    .is_some_and(|limit_text| limit_text == MAX)
                    .then_some(0),
            );
        };
        match limit_text.as_deref() {
            None if self.required_parameters.contains(NAME) => None,
            None | Some("" | MAX) => Some(Some(max)),
            Some(limit_text) => match limit_text.parse::<u64>().ok()? {
                0 => Some(Some(max)),
                limit => (limit <= max).then_some(None),
            },
        }
    }
}

/// Stands for all parameters that are not listed.
const ANY_PARAMETER: &str = "*";

fn min_if_set<T: Ord>(lhs: Option<T>, rhs: Option<T>) -> Option<T> {
    match (lhs, rhs) {
        (Some(lhs), Some(rhs)) => Some(lhs.min(rhs)),
        (lhs, rhs) => lhs.or(rhs),
    }
}

/// Merges value lists. If either matches any value, so does the result.
fn merge_values(target: &mut Values, other: &Values) {
    for (name, values) in other {
        match target.get_mut(name) {
            Some(existing_values) if existing_values.is_empty() || values.is_empty() => {
                existing_values.clear()
            }
            Some(existing_values) => existing_values.extend_from_slice(values),
            None => {
                target.insert(name.clone(), values.clone());
            }
        }
    }
}

impl Capability {
    pub(super) const ALL: [Self; 8] = [
        Self::Create,
        Self::Delete,
        Self::List,
        Self::Patch,
        Self::Read,
        Self::Scan,
        Self::Sudo,
        Self::Update,
    ];

    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Delete => "delete",
            Self::List => "list",
            Self::Patch => "patch",
            Self::Read => "read",
            Self::Scan => "scan",
            Self::Sudo => "sudo",
            Self::Update => "update",
        }
    }

    pub(super) fn from_name(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|capability| capability.as_str() == name)
    }
}

impl Capabilities {
    pub(super) fn insert(&mut self, capability: Capability) {
        self.0 |= 1 << capability as u8;
    }

    pub(super) fn contains(self, capability: Capability) -> bool {
        self.0 & (1 << capability as u8) != 0
    }

    pub(super) fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(super) fn names(self) -> Vec<&'static str> {
        let capabilities = Capability::ALL.into_iter();
        capabilities
            .filter(|capability| self.contains(*capability))
            .map(Capability::as_str)
            .collect()
    }
}
