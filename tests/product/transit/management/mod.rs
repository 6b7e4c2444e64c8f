//! The routes that manage keys.
