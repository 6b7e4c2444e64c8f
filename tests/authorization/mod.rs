//! The request that is authorized is the one that is executed.
