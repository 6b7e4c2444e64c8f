//! A rule set through one API applies to every API.
