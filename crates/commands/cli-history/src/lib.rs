//! The CLI's commands for history and undo.
