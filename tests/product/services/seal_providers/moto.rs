//! moto's KMS on loopback. It verifies the signature and the permissions of every request from a node.

use conclave_testkit::{TIMEOUT, eventually, loopback::unique_address, setec::send};
use reqwest::RequestBuilder;
use serde_json::json;
use std::{
    fs::OpenOptions,
    io::Write,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    process::Stdio,
};

/// A running server with one key, and one user who may only encrypt and decrypt. Dropping it kills the process.
pub(super) struct Moto {
    pub endpoint: String,
    pub key_arn: String,
    /// The user's keys, in the format of `~/.aws/credentials`.
    pub credentials_file: PathBuf,
    access_key_id: String,
    secret_access_key: String,
    http: reqwest::Client,
    _process: tokio::process::Child,
}

impl Moto {
    /// `program` is what `scripts/install-moto` prints.
    pub(super) async fn start(program: &str, directory: &Path, http: reqwest::Client) -> Self {
        let address = unique_address();
        let process = tokio::process::Command::new(program)
            .args([
                "--host",
                &address.ip().to_string(),
                "--port",
                &address.port().to_string(),
            ])
            .env("AWS_EC2_METADATA_DISABLED", "true")
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .expect("moto starts");
        let mut moto = Self {
            endpoint: format!("http://{address}"),
            key_arn: String::new(),
            credentials_file: directory.join("aws-credentials"),
            access_key_id: String::new(),
            secret_access_key: String::new(),
            http,
            _process: process,
        };
        eventually("moto listens", TIMEOUT, async || {
            let response = moto.http.get(format!("{}/moto-api/", moto.endpoint)).send().await;
            response.map(drop).map_err(|error| error.to_string())
        })
        .await;
        let create_key = moto
            .unsigned("kms")
            .header("X-Amz-Target", "TrentService.CreateKey")
            .header("Content-Type", "application/x-amz-json-1.1");
        let key = send(create_key.body("{}")).await.expect(200).json();
        moto.key_arn = key["KeyMetadata"]["Arn"].as_str().expect("an ARN").to_owned();
        moto.create_user().await;
        moto
    }

    /// Deletes the key. moto keeps decrypting with a key that is scheduled for deletion, so this deletes everything and
    /// creates the user again.
    pub(super) async fn delete_key(&mut self) {
        self.control("reset-auth", "inf").await;
        self.control("reset", "").await;
        self.create_user().await;
    }

    /// Writes the credentials file, with the user's secret key or with another one.
    pub(super) fn write_credentials(&self, wrong_secret: Option<&str>) {
        let secret = wrong_secret.unwrap_or(&self.secret_access_key);
        let id = &self.access_key_id;
        let text = format!("[default]\naws_access_key_id = {id}\naws_secret_access_key = {secret}\n");
        write_private(&self.credentials_file, &text);
    }

    /// Creates the user, and turns authentication on.
    async fn create_user(&mut self) {
        let statement = json!({"Effect": "Allow", "Action": ["kms:Encrypt", "kms:Decrypt"], "Resource": "*"});
        let policy = json!({"Version": "2012-10-17", "Statement": [statement]}).to_string();
        self.iam("CreateUser", &[]).await;
        self.iam(
            "PutUserPolicy",
            &[("PolicyName", "seal"), ("PolicyDocument", &policy)],
        )
        .await;
        let xml = self.iam("CreateAccessKey", &[]).await;
        let element = |name: &str| {
            let (_, rest) = xml.split_once(&format!("<{name}>")).expect("the element");
            rest.split_once('<').expect("its end").0.to_owned()
        };
        (self.access_key_id, self.secret_access_key) = (element("AccessKeyId"), element("SecretAccessKey"));
        self.write_credentials(None);
        self.control("reset-auth", "0").await;
    }

    async fn iam(&self, action: &str, parameters: &[(&str, &str)]) -> String {
        let form = form_urlencoded::Serializer::new(String::new())
            .extend_pairs([
                ("Version", "2010-05-08"),
                ("Action", action),
                ("UserName", "nodes"),
            ])
            .extend_pairs(parameters)
            .finish();
        let request = self
            .unsigned("iam")
            .header("Content-Type", "application/x-www-form-urlencoded");
        send(request.body(form)).await.expect(200).text()
    }

    /// A request for the time before authentication is turned on. moto takes the service and region from this header.
    fn unsigned(&self, service: &str) -> RequestBuilder {
        let scope = format!("setup/20260101/eu-west-1/{service}/aws4_request");
        let authorization = format!("AWS4-HMAC-SHA256 Credential={scope}, SignedHeaders=host, Signature=0");
        self.http
            .post(&self.endpoint)
            .header("Authorization", authorization)
    }

    /// Calls moto's own API. The body of `reset-auth` is the number of further requests that need no authentication.
    async fn control(&self, action: &str, body: &'static str) {
        let request = self.http.post(format!("{}/moto-api/{action}", self.endpoint));
        send(request.header("Content-Type", "text/plain").body(body))
            .await
            .expect(200);
    }
}

/// Writes a file with mode 0600.
pub(crate) fn write_private(path: &Path, text: &str) {
    let file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path);
    file.and_then(|mut file| file.write_all(text.as_bytes()))
        .expect("the file is written");
}
