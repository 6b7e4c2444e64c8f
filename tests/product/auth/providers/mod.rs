//! Connections to identity providers, and the readers of PEM, tokens and JWTs.

mod cert_roles;
mod in_flight;
mod inputs;
mod kube_apiserver;
mod oidc;
mod signing_keys;
mod trust;
