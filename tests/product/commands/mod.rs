//! The CLI's commands.

pub(crate) mod administration;
pub(crate) mod bridges;
pub(crate) mod cli;
pub(crate) mod cli_conventions;
pub(crate) mod daily_work;
pub(crate) mod directories;
pub(crate) mod history;
pub(crate) mod import_all;
pub(crate) mod import_deleted;
pub(crate) mod import_many;
pub(crate) mod import_permissions;
pub(crate) mod import_scaleway;
pub(crate) mod import_setec;
pub(crate) mod import_vault;
pub(crate) mod init;
pub(crate) mod joining;
pub(crate) mod key_files;
pub(crate) mod laptop;
pub(crate) mod login;
pub(crate) mod operator_commands;
pub(crate) mod output_files;
pub(crate) mod printed_names;
pub(crate) mod removed_namespaces;
pub(crate) mod run;
pub(crate) mod store_commands;
pub(crate) mod version;
