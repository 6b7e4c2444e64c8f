//! Unauthenticated callers and large stores cannot exhaust a node.
