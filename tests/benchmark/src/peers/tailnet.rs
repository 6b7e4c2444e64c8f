//! Benchmark clients of Conclave's Tailscale-compatible API, and clients that enroll devices. Like a real
//! device, each enrollment generates its own key pair.

use super::{Conclave, VaultCluster, run_number};
use crate::BenchmarkError;
use bytes::Bytes;
use conclave_client::Settings;
use conclave_load::{Connection, Driver, Target};
use hyper::{Method, Request, StatusCode};
use rcgen::{CertificateParams, KeyPair};
use serde_json::{Value, json};
use std::{fs, path::Path, sync::Arc};

/// An API key with full access to Tailscale's API.
#[derive(Clone)]
pub(crate) struct Tailnet {
    key: Arc<str>,
}

/// A client of one node that creates auth keys.
pub(crate) struct AuthKeyCreator {
    connection: Connection,
    tailnet: Tailnet,
}

/// A client of one node that enrolls devices, each with a unique name.
pub(crate) struct Joiner {
    connection: Connection,
    auth_key: Arc<str>,
    run: u64,
}

/// An enrolled device, with the targets through which it connects.
pub(crate) struct EnrolledDevice {
    pub id: String,
    pub targets: Vec<Target>,
}

/// The tag of the devices that enroll with these auth keys.
pub(crate) const TAG: &str = "tag:bench";

impl Tailnet {
    /// Creates the API key with the CLI.
    ///
    /// # Errors
    /// Fails if the command does.
    pub(crate) async fn create(cluster: &Conclave) -> Result<Self, BenchmarkError> {
        let arguments = ["--json", "keys", "create-api", "--scope", "all"];
        let api_key: Value = serde_json::from_str(&cluster.command(&arguments).await?)?;
        Ok(Self {
            key: text(&api_key, "key")?.into(),
        })
    }

    /// Creates a reusable auth key.
    ///
    /// # Errors
    /// Fails if the request does.
    pub(crate) async fn auth_key(&self, cluster: &Conclave) -> Result<Arc<str>, BenchmarkError> {
        let mut connection = Connection::new(cluster.leading().await?.0);
        let auth_key = self.call(&mut connection, Method::POST, KEYS, &key(true)).await?;
        Ok(text(&auth_key, "key")?.into())
    }

    /// Deletes a device.
    ///
    /// # Errors
    /// Fails if the request does.
    pub(crate) async fn delete(
        &self,
        connection: &mut Connection,
        machine: &EnrolledDevice,
    ) -> Result<(), BenchmarkError> {
        let path = format!("/api/v2/device/{}", machine.id);
        self.call(connection, Method::DELETE, &path, &Value::Null).await?;
        Ok(())
    }

    /// Returns a client that creates single-use auth keys.
    pub(crate) fn auth_key_creator(&self, target: &Target) -> AuthKeyCreator {
        AuthKeyCreator {
            connection: Connection::new(target.clone()),
            tailnet: self.clone(),
        }
    }

    async fn call(
        &self,
        connection: &mut Connection,
        method: Method,
        path: &str,
        body: &Value,
    ) -> Result<Value, String> {
        let credential = format!("Bearer {}", self.key);
        let request = Request::builder().method(method).uri(path);
        send_request(connection, request.header("authorization", credential), body).await
    }
}

const KEYS: &str = "/api/v2/tailnet/-/keys";

fn key(reusable: bool) -> Value {
    json!({ "capabilities": { "devices": { "create": { "reusable": reusable, "tags": [TAG] } } } })
}

impl Driver for AuthKeyCreator {
    async fn perform(&mut self, _: u64) -> Result<(), String> {
        let body = key(false);
        let creation = self.tailnet.call(&mut self.connection, Method::POST, KEYS, &body);
        creation.await.map(drop)
    }
}

impl Joiner {
    /// Creates a client of one node.
    pub(crate) fn new(target: &Target, auth_key: &Arc<str>) -> Self {
        Self {
            connection: Connection::new(target.clone()),
            auth_key: auth_key.clone(),
            run: run_number(),
        }
    }

    /// Enrolls one device that will call the nodes in `settings`, and writes its certificate and key into
    /// `folder`.
    ///
    /// # Errors
    /// Fails if the enrollment does, or the files cannot be used.
    pub(crate) async fn enroll_device(
        &mut self,
        settings: &Settings,
        folder: &Path,
    ) -> Result<EnrolledDevice, BenchmarkError> {
        self.run = run_number();
        let (key_pair, joined) = self.join(0).await?;
        let (certificate, private_key) = (folder.join("device.pem"), folder.join("device.key"));
        fs::write(&certificate, text(&joined, "certificate")?)?;
        fs::write(&private_key, key_pair.serialize_pem())?;
        let settings = Settings {
            identity: Some((certificate, private_key)),
            ..settings.clone()
        };
        Ok(EnrolledDevice {
            id: text(&joined, "device")?.to_owned(),
            targets: Target::all(&settings, Target::HTTP_1)?,
        })
    }

    async fn join(&mut self, number: u64) -> Result<(KeyPair, Value), String> {
        let csr_result = KeyPair::generate().and_then(|key_pair| {
            let request = CertificateParams::default().serialize_request(&key_pair)?.pem()?;
            Ok((key_pair, request))
        });
        let (key_pair, csr) = csr_result.map_err(|error| error.to_string())?;
        let name = format!("bench-{}-{number}", self.run);
        let body = json!({ "key": &*self.auth_key, "csr": csr, "name": name, "kind": "linux" });
        let request = Request::post("/conclave/v1/join");
        Ok((
            key_pair,
            send_request(&mut self.connection, request, &body).await?,
        ))
    }
}

impl Driver for Joiner {
    async fn perform(&mut self, number: u64) -> Result<(), String> {
        self.join(number).await.map(drop)
    }
}

async fn send_request(
    connection: &mut Connection,
    request: hyper::http::request::Builder,
    body: &Value,
) -> Result<Value, String> {
    let body = if body.is_null() {
        String::new()
    } else {
        body.to_string()
    };
    let (status, response) = connection.send(request, Bytes::from(body)).await?;
    if status != StatusCode::OK {
        let message = String::from_utf8_lossy(&response);
        return Err(format!("{}: {}", status.as_u16(), message.trim()));
    }
    serde_json::from_slice(&response).map_err(|error| error.to_string())
}

fn text<'v>(response: &'v Value, field: &str) -> Result<&'v str, BenchmarkError> {
    let text = response[field].as_str();
    text.ok_or_else(|| format!("the response has no {field}").into())
}
