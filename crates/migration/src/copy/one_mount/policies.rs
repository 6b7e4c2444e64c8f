//! Copies ACL policies, and remembers their rules for the check of the roles.

use super::{
    super::report::{ImportResult, Outcome, Report},
    approle::Servers,
};
use crate::CliError;
use conclave_client::ClientError;
use conclave_migration::{accessors::AccessorMap, copy::STOCK_DEFAULT_PATHS, server::encode_path};
use conclave_vault_policy::{Policy, RuleOutline};
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeMap;

pub(super) const DEFAULT: &str = "default";
/// Every server has its own.
pub(super) const BUILT_IN: [&str; 3] = [DEFAULT, "response-wrapping", "root"];
/// Built into Vault 2.0, and copied only if a role names it.
const DEFAULT_CEILING: &str = "default-ceiling";
const POLICIES: &str = "sys/policies/acl";

pub(super) struct PolicyCopier<'a> {
    servers: Servers<'a>,
    accessors: AccessorMap,
    copies: BTreeMap<String, CopiedPolicy>,
}

pub(super) struct CopiedPolicy {
    pub(super) outcome: Outcome,
    /// The rules at the source. `None`: they cannot be read or parsed.
    pub(super) rules: Option<Vec<RuleOutline>>,
}

/// How the two servers' `default` policies differ.
#[derive(Default)]
pub(super) struct DefaultPolicy {
    /// The destination's rules.
    pub(super) rules: Vec<RuleOutline>,
    /// Rules that an operator added at the source, and that the destination lacks.
    pub(super) lost_rules: Vec<RuleOutline>,
    /// Paths on which only the destination's grants something.
    pub(super) gained_paths: Vec<String>,
    /// The source's has rules that Conclave does not support.
    pub(super) is_unparsable: bool,
}

#[derive(Deserialize)]
struct PolicyText {
    policy: String,
}

impl<'a> PolicyCopier<'a> {
    pub(super) fn new(servers: Servers<'a>, accessors: AccessorMap) -> Self {
        Self {
            servers,
            accessors,
            copies: BTreeMap::new(),
        }
    }

    pub(super) async fn copy_all(&mut self, report: &mut Report) -> Result<(), CliError> {
        let Some(names) = self.servers.source.names(POLICIES).await? else {
            report.note("Policies were left out: the source token may not list them.");
            return Ok(());
        };
        for name in names {
            if !BUILT_IN.contains(&name.as_str()) && name != DEFAULT_CEILING {
                let outcome = self.copy(&name).await?.outcome.clone();
                report.record(&ImportResult::other("policy", name, outcome))?;
            }
        }
        Ok(())
    }

    /// Copies a policy, unless that was tried already.
    pub(super) async fn copy(&mut self, name: &str) -> Result<&CopiedPolicy, ClientError> {
        if !self.copies.contains_key(name) {
            let copied_policy = self.copy_once(name).await?;
            self.copies.insert(name.to_owned(), copied_policy);
        }
        Ok(&self.copies[name])
    }

    async fn copy_once(&self, name: &str) -> Result<CopiedPolicy, ClientError> {
        let without_rules = |outcome| Ok(CopiedPolicy { outcome, rules: None });
        let Some(path) = encode_path(name).map(|path| format!("{POLICIES}/{path}")) else {
            return without_rules(Outcome::Refused(
                "its name is not valid in a Vault path".to_owned(),
            ));
        };
        let source_policy: Option<PolicyText> = match self.servers.source.read(&path).await {
            Err(ClientError::Denied(_)) => return without_rules(Outcome::Unreadable),
            source_policy => source_policy?,
        };
        let destination_policy: Option<PolicyText> = self.servers.destination.read(&path).await?;
        let parse_result = source_policy
            .as_ref()
            .map(|source_policy| Policy::parse(&source_policy.policy));
        let rules = match parse_result.transpose() {
            Ok(policy) => policy.map(|policy| policy.outline()).unwrap_or_default(),
            Err(error) => return without_rules(Outcome::Refused(error.to_string())),
        };
        let text = source_policy.map(|source_policy| self.accessors.rewrite(&source_policy.policy));
        let outcome = match (self.accessors.unresolved(&rules), text, destination_policy) {
            (Some(accessor), ..) => Outcome::Refused(format!(
                "its templates name the auth mount with the accessor {accessor}, which does not exist here; enable that \
                 mount at the same path and import again"
            )),
            (_, None, None) => Outcome::Alike,
            (_, None, Some(_)) => Outcome::Differs("it exists only in this cluster".to_owned()),
            (_, Some(text), None) => self.servers.create(&path, &json!({ "policy": text })).await?,
            (_, Some(text), Some(destination_policy)) if text.trim() == destination_policy.policy.trim() => {
                Outcome::Alike
            }
            (_, Some(_), Some(_)) => Outcome::Differs("it has another text here".to_owned()),
        };
        let rules = Some(rules);
        Ok(CopiedPolicy { outcome, rules })
    }

    /// Compares the `default` policies rule by rule, since their texts differ even where no one changed them.
    pub(super) async fn compare_default(&self, report: &mut Report) -> Result<DefaultPolicy, ClientError> {
        let path = format!("{POLICIES}/{DEFAULT}");
        let outline = |text: &str| Policy::parse(text).map(|policy| policy.outline());
        let destination_policy: Option<PolicyText> = self.servers.destination.read(&path).await?;
        let mut default = DefaultPolicy {
            rules: destination_policy
                .and_then(|destination_policy| outline(&destination_policy.policy).ok())
                .unwrap_or_default(),
            ..DefaultPolicy::default()
        };
        let source_rules = match self.servers.source.read::<PolicyText>(&path).await {
            Ok(Some(source_policy)) => outline(&self.accessors.rewrite(&source_policy.policy)),
            Ok(None) => return Ok(default),
            Err(ClientError::Denied(_)) => {
                report.note("The policy \"default\" was not compared: the source token may not read it.");
                return Ok(default);
            }
            Err(error) => return Err(error),
        };
        let lost_text = match source_rules {
            Ok(source_rules) => {
                let is_stock = |rule: &RuleOutline| {
                    !rule.is_restrictive && STOCK_DEFAULT_PATHS.contains(&rule.path.as_str())
                };
                let gained_rules = default
                    .rules
                    .iter()
                    .filter(|rule| !source_rules.contains(rule) && !rule.capabilities.is_empty());
                default.gained_paths = gained_rules
                    .filter(|rule| !is_stock(rule))
                    .map(|rule| rule.path.clone())
                    .collect();
                let lost_rules = source_rules
                    .into_iter()
                    .filter(|rule| !default.rules.contains(rule) && !is_stock(rule));
                default.lost_rules = lost_rules.collect();
                let paths: Vec<&str> = default.lost_rules.iter().map(|rule| rule.path.as_str()).collect();
                paths.join(", ")
            }
            Err(error) => {
                default.is_unparsable = true;
                error.to_string()
            }
        };
        if !lost_text.is_empty() {
            report.note(format!(
                "The policy \"default\" is different at the source and is not copied. This cluster lacks these rules: {lost_text}"
            ));
        }
        Ok(default)
    }
}
