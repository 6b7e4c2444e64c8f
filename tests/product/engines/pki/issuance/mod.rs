//! Roles, and the certificates that they issue.

mod content;
mod leases;
mod lifetimes;
mod names;
mod responses;
mod roles;
mod verbatim;

use super::{call, der, leaf, parse, text};
use conclave_testkit::vault::Vault;
use rcgen::KeyPair;
use serde_json::{Value, json};

/// Replaces the role `r`. It has P-256 keys unless the settings say otherwise.
async fn write_role(vault: &Vault, settings: Value) -> Value {
    call(vault, "roles/r", merged(json!({"key_type": "ec"}), settings)).await
}

/// Like [`write_role`], for a role that allows every name.
async fn write_open_role(vault: &Vault, settings: Value) -> Value {
    write_role(vault, merged(json!({"allow_any_name": true}), settings)).await
}

/// Describes the certificate that a request returns.
async fn certificate(vault: &Vault, path: &str, body: Value) -> Value {
    describe(&call(vault, path, body).await)
}

fn describe(data: &Value) -> Value {
    leaf::describe(&parse(&der(text(&data["certificate"]))))
}

/// A request for the common name `a.example.com`, with these fields.
fn request(fields: Value) -> Value {
    merged(json!({"common_name": "a.example.com"}), fields)
}

/// A [CSR](leaf::csr) with a new P-256 key.
fn csr(content: Value) -> String {
    leaf::csr(&content, &KeyPair::generate().expect("a key"))
}

fn merged(mut object: Value, members: Value) -> Value {
    for (name, value) in members.as_object().expect("an object") {
        object[name] = value.clone();
    }
    object
}
