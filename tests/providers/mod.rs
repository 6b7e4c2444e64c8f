//! Connections to identity providers, and the readers of PEM, tokens and JWTs.

mod cert_roles;
mod fixtures;
mod kube_apiserver;
mod oidc;
mod readers;
mod signing_keys;
mod trust;
