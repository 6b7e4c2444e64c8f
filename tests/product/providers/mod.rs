//! Connections to identity providers, and the readers of PEM, tokens and JWTs.

mod cert_roles;
mod kube_apiserver;
mod oidc;
mod signing_keys;
mod trust;
