//! Copies ACL policies with the destination's accessors, and reports how the `default` policies differ.

use super::access::{AccessCopy, INVALID_NAME};
use crate::{
    copy::{
        fields,
        policies::{DEFAULT_CEILING, STOCK_DEFAULT_PATHS, is_stock_default},
    },
    secrets::outcome::Outcome,
    snapshot::{ACL_POLICIES, Gap, Object},
};
use conclave_client::ClientError;
use conclave_vault_policy::{Policy, RuleOutline};
use std::collections::BTreeSet;

pub(super) const DEFAULT: &str = "default";
/// Every server has its own.
const BUILT_IN: [&str; 3] = [DEFAULT, "response-wrapping", "root"];

/// How the texts of the two `default` policies differ. It is only for the report.
#[derive(Default)]
pub(super) struct DefaultDifference {
    /// Whether the destination lacks a rule that an operator added at the source.
    pub(super) has_lost_rules: bool,
    /// The paths of the rules that only the destination's has, and that grant something.
    pub(super) gained_paths: Vec<String>,
}

impl AccessCopy<'_> {
    /// Copies and reports the listed policies. Others are copied if a role or its entity names them.
    pub(super) async fn copy_policies(&mut self) -> Result<(), ClientError> {
        let listed_names = self.source.server.names(ACL_POLICIES).await?;
        if listed_names.is_none() {
            self.report
                .note("Policies were left out: the source token may not list them.");
        }
        let mut listed_names = BTreeSet::from_iter(listed_names.into_iter().flatten());
        listed_names.remove(DEFAULT_CEILING);
        let source_names = &listed_names | &self.source.namespace.named_policies();
        let all_names = &source_names | &self.destination.namespace.named_policies();
        self.source.read_named_policies(&source_names).await?;
        self.destination.read_named_policies(&all_names).await?;
        for name in source_names
            .into_iter()
            .filter(|name| !BUILT_IN.contains(&name.as_str()))
        {
            let outcome = self.copy_policy(&name).await?;
            if listed_names.contains(&name) {
                self.report.record("policy", &name, outcome.clone());
            }
            self.policy_outcomes.insert(name, outcome);
        }
        Ok(())
    }

    async fn copy_policy(&mut self, name: &str) -> Result<Outcome, ClientError> {
        let (object, source) = (Object::Policy(name.to_owned()), &self.source.namespace);
        if object.url_path().is_err() {
            return Ok(Outcome::Refused(INVALID_NAME.to_owned()));
        }
        if source.gaps.contains(&Gap::Policy(name.to_owned())) {
            return Ok(Outcome::Unreadable);
        }
        let destination_fields = object.get(&self.destination.namespace);
        let Some(mut source_fields) = object.get(source) else {
            return Ok(match destination_fields {
                Some(_) => Outcome::Differs("it exists only in this cluster".to_owned()),
                None => Outcome::Alike,
            });
        };
        let text = &source.policies[name];
        let rules = match Policy::parse(text) {
            Ok(policy) => policy.outline(),
            Err(error) => return Ok(Outcome::Refused(error.to_string())),
        };
        if let Some(accessor) = self.accessors.unresolved(&rules) {
            return Ok(Outcome::Refused(format!(
                "its templates name the auth mount with the accessor {accessor}, which does not exist here; enable that \
                 mount at the same path and import again"
            )));
        }
        source_fields.retain(|name, _| name == "expiration");
        source_fields.insert("policy".to_owned(), self.accessors.rewrite(text).into());
        let Some(destination_fields) = destination_fields else {
            return self.write(&object, &source_fields).await;
        };
        let different_fields = fields::differences(&object, &source_fields, &destination_fields);
        Ok(if different_fields.is_empty() {
            Outcome::Alike
        } else if different_fields == ["expiration"] {
            Outcome::Differs("it has another expiration here".to_owned())
        } else {
            Outcome::Differs("it has another text here".to_owned())
        })
    }

    /// Compares the `default` policies rule by rule, since their texts differ even where no one changed them. If both are
    /// unmodified or the source's is unknown, roles are compared as if the source had the destination's.
    pub(super) fn compare_default(&mut self) -> DefaultDifference {
        let (source, destination) = (&mut self.source.namespace, &mut self.destination.namespace);
        // It is missing if a dry run has not created the namespace.
        let destination_text = destination.policies.entry(DEFAULT.to_owned());
        let destination_text = destination_text.or_insert_with(|| conclave_vault_policy::DEFAULT.to_owned());
        if source.gaps.remove(&Gap::Policy(DEFAULT.to_owned())) {
            self.report
                .note("The policy \"default\" was not compared: the source token may not read it.");
        }
        let source_text = source
            .policies
            .get(DEFAULT)
            .map(|text| self.accessors.rewrite(text));
        let is_modified = |text: &String| !is_stock_default(text) || !is_stock_default(destination_text);
        let Some(source_text) = source_text.filter(is_modified) else {
            let object = Object::Policy(DEFAULT.to_owned());
            object.set(source, object.get(destination));
            return DefaultDifference::default();
        };
        let outline = |text: &str| Policy::parse(text).map(|policy| policy.outline());
        let destination_rules = outline(destination_text).unwrap_or_default();
        let (lost_text, gained_paths) = match outline(&source_text) {
            Ok(source_rules) => {
                let lost_rules = added_rules(&source_rules, &destination_rules);
                let lost_paths: Vec<&str> = lost_rules.map(|rule| rule.path.as_str()).collect();
                let gained_rules = added_rules(&destination_rules, &source_rules)
                    .filter(|rule| !rule.capabilities.is_empty());
                (
                    lost_paths.join(", "),
                    gained_rules.map(|rule| rule.path.clone()).collect(),
                )
            }
            Err(error) => (error.to_string(), Vec::new()),
        };
        if !lost_text.is_empty() {
            self.report.note(format!(
                "The policy \"default\" is different at the source and is not copied. This cluster lacks these rules: {lost_text}"
            ));
        }
        DefaultDifference {
            has_lost_rules: !lost_text.is_empty(),
            gained_paths,
        }
    }
}

/// The rules that `others` lacks, without those that only some servers' unmodified policy has.
fn added_rules<'r>(
    rules: &'r [RuleOutline],
    others: &'r [RuleOutline],
) -> impl Iterator<Item = &'r RuleOutline> {
    let is_stock =
        |rule: &RuleOutline| !rule.is_restrictive && STOCK_DEFAULT_PATHS.contains(&rule.path.as_str());
    rules
        .iter()
        .filter(move |rule| !others.contains(rule) && !is_stock(rule))
}
