//! Connections to identity providers, and the readers of PEM, tokens and JWTs.
