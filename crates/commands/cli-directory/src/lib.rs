//! The CLI's commands that work on a directory of secrets.
