//! The commands that only the full binary has, so that the client can say so and leave them out of its examples.

use clap::Command;

const FULL_ONLY: &[&str] = &[
    "audit archive",
    "audit export",
    "audit mirror",
    "audit show",
    "audit verify",
    "backup list",
    "backup recover",
    "backup verify",
    "bench",
    "cluster recover",
    "cluster repair",
    "config",
    "dev",
    "init install",
    "kubernetes",
    "restore",
    "server",
];

/// The command of the full binary that these arguments start with, if `program` lacks it.
pub(crate) fn missing_command(program: &Command, arguments: &[&str]) -> Option<&'static str> {
    FULL_ONLY.iter().copied().find(|path| {
        let names: Vec<&str> = path.split(' ').collect();
        arguments.starts_with(&names)
            && names
                .into_iter()
                .try_fold(program, Command::find_subcommand)
                .is_none()
    })
}

/// The names of the top-level commands.
#[cfg(test)]
pub(crate) fn top_level_names() -> impl Iterator<Item = &'static str> {
    FULL_ONLY.iter().copied().filter(|path| !path.contains(' '))
}
