//! The note after an error or warning that suggests a command, if that command would act in another namespace.
//!
//! Messages are not rewritten, because they can quote a user's text.

use crate::output::print_stderr;
use conclave_types::shell::namespace_option;
use std::sync::{Mutex, PoisonError};

/// The commands that act in the context's namespace by default.
const NAMESPACED_COMMANDS: &str =
    "api app auth aws database group identity lease mount pki policy ssh sso team token transit user";
/// Their subcommands that have no `--namespace`.
const CLUSTER_COMMANDS: [&str; 2] = ["mount deleted", "mount restore"];

/// `None` if the note is unnecessary, or was printed.
static PENDING_NOTE: Mutex<Option<String>> = Mutex::new(None);

/// Records the namespace of this command, and that of a command without `--namespace`. `None` is the root namespace.
pub fn set_namespaces(selected: Option<&str>, default: Option<&str>) {
    *PENDING_NOTE.lock().unwrap_or_else(PoisonError::into_inner) = (selected != default).then(|| {
        format!(
            "Note: add{} to a suggested command that lacks it, or it acts in the namespace {}.",
            namespace_option(selected.unwrap_or_default()),
            default.unwrap_or("root")
        )
    });
}

/// Prints the note if `message` needs it.
pub(crate) fn print_after(message: &str) {
    let note = PENDING_NOTE
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .take_if(|_| lacks_namespace(message));
    if let Some(note) = note {
        print_stderr(&note);
    }
}

fn lacks_namespace(message: &str) -> bool {
    let mut commands = message
        .split('`')
        .filter_map(|text| text.strip_prefix("conclave "));
    commands.any(|command| {
        NAMESPACED_COMMANDS
            .split(' ')
            .any(|name| command.split(' ').next() == Some(name))
            && !CLUSTER_COMMANDS.iter().any(|words| command.starts_with(*words))
            && !command.contains(" --namespace")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commands_that_act_in_the_default_namespace_need_the_note() {
        for (message, expected) in [
            ("see `conclave team list`", true),
            (
                "run `conclave user delete a --namespace eu`, or use `conclave api`",
                true,
            ),
            ("run `conclave user delete a --namespace eu`", false),
            ("run `conclave login`", false),
            ("see `conclave mount deleted`", false),
            ("team a does not exist", false),
        ] {
            assert_eq!(lacks_namespace(message), expected, "{message}");
        }
    }
}
