//! `conclave namespace`, `policy` and `grants`: read-only views. Namespaces and policies are changed through the Vault API,
//! and grants in each node's grants file.

use super::{
    CliError,
    connection::Connection,
    output::{Format, print_stderr, table},
};
use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use conclave_client::{ClientError, store::Location, views::GrantRule};

/// List namespaces
#[derive(Args, Debug)]
pub struct Namespace {
    #[command(subcommand)]
    action: NamespaceAction,
}

#[derive(Subcommand, Debug)]
enum NamespaceAction {
    /// List the namespaces below a namespace, at any depth
    ///
    /// Without `operate` or `audit`, you see only those in which you have a permission.
    List(NamespaceArgs),
}

/// List and show Vault policies
#[derive(Args, Debug)]
pub struct Policy {
    #[command(subcommand)]
    action: PolicyAction,
}

#[derive(Subcommand, Debug)]
enum PolicyAction {
    /// List the policies of a namespace
    ///
    /// Requires `operate`. A token needs `list` on sys/policies/acl.
    List(NamespaceArgs),
    /// Print a policy as it was written
    ///
    /// Requires `operate`. A token needs `read` on sys/policies/acl/NAME.
    Show {
        /// The policy's name
        #[arg(value_name = "NAME")]
        policy: String,
        #[command(flatten)]
        scope: NamespaceArgs,
    },
}

/// List the grants that are in effect
#[derive(Args, Debug)]
pub struct Grants {
    #[command(subcommand)]
    action: GrantsAction,
}

#[derive(Subcommand, Debug)]
enum GrantsAction {
    /// List the grants that a node has loaded. Requires `operate`
    ///
    /// Each node has its own grants file. Choose the node with --addresses; `conclave status` shows whether they differ.
    List {
        /// Only the rules of this principal, such as cn:operator or tag:ci
        #[arg(long, value_name = "PRINCIPAL")]
        principal: Option<String>,
        #[command(flatten)]
        connection: Connection,
    },
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
pub(crate) struct NamespaceArgs {
    /// The namespace, as a path from the root namespace, or "root". Default: that of the context, or the root namespace
    #[arg(long, value_name = "PATH", value_parser = NonEmptyStringValueParser::new())]
    namespace: Option<String>,
    #[command(flatten)]
    pub connection: Connection,
}

impl NamespaceArgs {
    /// The selected namespace. `None` is the root namespace.
    pub(crate) fn namespace(&self) -> Result<Option<String>, CliError> {
        let namespace = match &self.namespace {
            Some(namespace) => Some(namespace.clone()),
            None => self.connection.namespace()?,
        };
        Ok(Location::new(namespace.as_deref(), None).namespace)
    }
}

impl Namespace {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let NamespaceAction::List(scope) = self.action;
        let client = scope.connection.client()?;
        let namespaces = client.namespaces(scope.namespace()?.as_deref()).await?;
        let rows: Vec<_> = namespaces
            .iter()
            .map(|namespace| [namespace.path.clone(), namespace.id.clone()])
            .collect();
        format.print(&namespaces, || table(["PATH", "ID"], &rows))
    }
}

impl Policy {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        match self.action {
            PolicyAction::List(scope) => {
                let client = scope.connection.client()?;
                let names = client.policies(scope.namespace()?.as_deref()).await?;
                format.print(&names, || names.join("\n"))
            }
            PolicyAction::Show { policy, scope } => {
                let client = scope.connection.client()?;
                let policy = client.policy(scope.namespace()?.as_deref(), &policy).await?;
                if policy.name == "root" && format == Format::Text {
                    print_stderr("The root policy has no text: it allows everything.");
                }
                // A carriage return would be shown as a replacement character.
                format.print(&policy, || policy.text.trim_end().replace("\r\n", "\n"))
            }
        }
    }
}

impl Grants {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let GrantsAction::List {
            principal,
            connection,
        } = self.action;
        let mut list = connection.client()?.grants().await?;
        if format == Format::Text {
            print_stderr(&format!("The grants of {}:", list.node));
            if let Some(error) = &list.load_error {
                print_stderr(&format!(
                    "Warning: the last reload failed, so these are the earlier grants: {error}"
                ));
            }
        }
        if let Some(principal) = &principal {
            list.grants.retain(|name, _| name == principal);
            if list.grants.is_empty() {
                let message = format!(
                    "no rule on {} names {principal:?}; a device or key also has the grants of its tags",
                    list.node
                );
                return Err(ClientError::NotFound(message).into());
            }
        }
        let rows: Vec<_> = list
            .grants
            .iter()
            .flat_map(|(principal, rules)| grant_rows(principal, rules))
            .collect();
        format.print(&list, || {
            table(["PRINCIPAL", "ACTIONS", "SECRETS", "NAMESPACE", "MOUNT"], &rows)
        })
    }
}

/// One row per rule. A principal without rules gets a row too, because that is how its access is revoked.
fn grant_rows(principal: &str, rules: &[GrantRule]) -> Vec<[String; 5]> {
    if rules.is_empty() {
        return vec![[principal, "none", "-", "-", "-"].map(str::to_owned)];
    }
    let row = |rule: &GrantRule| {
        let (actions, secrets) = (rule.action.join(","), rule.secret.join(","));
        let namespace = rule.namespace.as_deref().unwrap_or("root");
        let mount = rule
            .mount
            .as_deref()
            .or(rule.store.as_deref())
            .unwrap_or("(default)");
        if rule.secret.is_empty() {
            [principal, actions.as_str(), "-", "-", "-"].map(str::to_owned)
        } else {
            [principal, actions.as_str(), secrets.as_str(), namespace, mount].map(str::to_owned)
        }
    };
    rules.iter().map(row).collect()
}
