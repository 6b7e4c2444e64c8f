//! What single sign-on, teams and applications share. Each is a *setup*: one policy, and the groups, roles and
//! configuration that it lists.
//!
//! | module | purpose |
//! |---|---|
//! | `record` | the header of the policy, which holds the settings and the digests of the objects |
//! | `objects` | the other objects, and their digests |
//! | `plan`, `apply` | compares what exists with what is wanted, and then changes it |
//! | `preview` | who gains and loses what |
//! | `removal`, `issued` | takes access away despite edits, and revokes or lists what it produced |
//! | `moved` | follows an auth method that was moved |
//! | `status` | `list` and `show` |
//! | `access`, `rules` | prefixes, and the policy rules for them |
//! | `auth_mounts`, `provider_groups` | the objects that several setups share |
//! | `input` | validates names |

pub(crate) mod access;
mod apply;
pub(crate) mod auth_mounts;
pub(crate) mod input;
mod issued;
mod moved;
pub(crate) mod objects;
pub(crate) mod plan;
mod preview;
pub(crate) mod provider_groups;
pub(crate) mod record;
pub(crate) mod removal;
pub(crate) mod rules;
pub(crate) mod status;

use crate::TaskError;
use std::fmt;

/// The name of the role of single sign-on.
pub(crate) const SSO_ROLE: &str = "sso";
pub(crate) const POLICIES_PATH: &str = "sys/policies/acl/";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SetupKind {
    Sso,
    Team,
    App,
}

/// Identifies a setup within a namespace.
#[derive(Clone, Debug)]
pub(crate) struct SetupName {
    pub(crate) kind: SetupKind,
    pub(crate) name: String,
}

impl SetupKind {
    /// The CLI's command. It is also the first word of the policy's name.
    pub(crate) fn command(self) -> &'static str {
        match self {
            Self::Sso => "sso",
            Self::Team => "team",
            Self::App => "app",
        }
    }
}

impl SetupName {
    pub(crate) fn new(kind: SetupKind, name: &str) -> Result<Self, TaskError> {
        input::check_name(name)?;
        let name = name.to_owned();
        Ok(Self { kind, name })
    }

    pub(crate) fn sso() -> Self {
        Self {
            kind: SetupKind::Sso,
            name: "admin".to_owned(),
        }
    }

    /// Single sign-on with LDAP.
    pub(crate) fn ldap() -> Self {
        Self {
            kind: SetupKind::Sso,
            name: "ldap".to_owned(),
        }
    }

    pub(crate) fn is_ldap(&self) -> bool {
        self.kind == SetupKind::Sso && self.name == "ldap"
    }

    /// The CLI's command.
    pub(crate) fn command(&self) -> &'static str {
        if self.is_ldap() {
            "sso ldap"
        } else {
            self.kind.command()
        }
    }

    /// The name of its policy, and of its group if it has one.
    pub(crate) fn policy(&self) -> String {
        format!("{}-{}", self.kind.command(), self.name)
    }

    pub(crate) fn policy_path(&self) -> String {
        format!("{POLICIES_PATH}{}", self.policy())
    }

    pub(crate) fn group_path(&self) -> String {
        format!("{}{}", objects::GROUPS_PATH, self.policy())
    }

    /// Whether an object at this path can be part of the setup. Anyone who may write the policy can forge its header, and must
    /// not be able to have an administrator's task delete something else.
    fn may_own(&self, path: &str) -> bool {
        let is_in_auth_mount = |suffix: &str| {
            let mount = path
                .strip_prefix("auth/")
                .and_then(|rest| rest.strip_suffix(suffix));
            mount.is_some_and(|mount| input::auth_path(mount).is_ok_and(|clean| clean == mount))
        };
        match self.kind {
            SetupKind::Team => path == self.group_path(),
            SetupKind::App => is_in_auth_mount(&format!("/role/{}", self.name)),
            SetupKind::Sso => {
                path == self.group_path()
                    || is_in_auth_mount("/config")
                    || (!self.is_ldap() && is_in_auth_mount(&format!("/role/{SSO_ROLE}")))
            }
        }
    }

    pub(crate) fn not_found(&self) -> TaskError {
        TaskError::not_found(match self.kind {
            SetupKind::Sso => format!(
                "{self} is not set up by `conclave {} setup` in this namespace",
                self.command()
            ),
            SetupKind::Team => format!("{self} does not exist; `conclave team list` shows those that do"),
            SetupKind::App => format!(
                "{self} does not exist, or has no policy {} from `conclave app create`. `conclave app list` shows all \
                 roles; manage those that were created in another way with `conclave api`",
                self.policy()
            ),
        })
    }

    /// The error if the setup's policy exists without a task's header.
    pub(crate) fn not_managed(&self, namespace_option: &str) -> TaskError {
        if self.kind == SetupKind::Sso {
            return self.not_found();
        }
        let (command, policy) = (self.kind.command(), self.policy());
        TaskError::not_found(format!(
            "`conclave {command}` does not manage {self}, because the policy {policy} was replaced or created in another \
             way. Use `conclave policy` and `conclave api` instead, or run `conclave policy delete {policy}{namespace_option}` \
             and then `conclave {command} create {}{namespace_option}` with its original settings",
            self.name
        ))
    }
}

impl fmt::Display for SetupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            SetupKind::Sso if self.is_ldap() => f.write_str("single sign-on with LDAP"),
            SetupKind::Sso => f.write_str("single sign-on"),
            SetupKind::Team => write!(f, "team {}", self.name),
            SetupKind::App => write!(f, "application {}", self.name),
        }
    }
}
