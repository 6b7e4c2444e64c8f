//! moto's IAM and STS on loopback. It verifies the signature and the permissions of every request.
//!
//! The tests' own requests are signed by curl, so they do not depend on the code under test.

use conclave_testkit::{TIMEOUT, eventually, loopback::unique_address, prerequisites::install};
use serde_json::{Value, json};
use std::{net::SocketAddr, process::Stdio};
use tokio::process::{Child, Command};

pub(crate) const ROLE_ARN: &str = "arn:aws:iam::123456789012:role/deploy";

#[derive(Clone, Debug, Default)]
pub(crate) struct Key {
    pub id: String,
    pub secret: String,
    pub token: Option<String>,
}

impl Key {
    /// The key in a response of `creds/ROLE`.
    pub(crate) fn from_response(response: &Value) -> Self {
        let field = |name: &str| response["data"][name].as_str().map(str::to_owned);
        Self {
            id: field("access_key").expect("an access key"),
            secret: field("secret_key").expect("a secret key"),
            token: field("session_token"),
        }
    }
}

/// A running server with the IAM role `deploy`. Dropping it kills the process.
pub(crate) struct Moto {
    pub address: SocketAddr,
    pub administrator: Key,
    _process: Child,
}

impl Moto {
    /// `None`: the test is skipped, because moto cannot be installed.
    pub(crate) async fn start() -> Option<Self> {
        let program = install("moto").await?;
        let address = unique_address();
        let process = Command::new(program)
            .args([
                "--host",
                &address.ip().to_string(),
                "--port",
                &address.port().to_string(),
            ])
            .env_clear()
            .env("AWS_EC2_METADATA_DISABLED", "true")
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn();
        let mut moto = Self {
            address,
            administrator: Key {
                id: "setup".to_owned(),
                secret: "setup".to_owned(),
                token: None,
            },
            _process: process.expect("moto starts"),
        };
        eventually("moto listens", TIMEOUT, async || {
            let stream = tokio::net::TcpStream::connect(address).await;
            stream.map(drop).map_err(|error| error.to_string())
        })
        .await;
        moto.administrator = moto.create_user("administrator", &policy(&["*"])).await;
        let parameters = [
            ("RoleName", "deploy"),
            ("AssumeRolePolicyDocument", &trust_policy()),
        ];
        moto.iam("CreateRole", &parameters).await;
        moto.set_unchecked_requests("0").await;
        Some(moto)
    }

    /// Sets the number of further requests that need no authentication.
    pub(crate) async fn set_unchecked_requests(&self, count: &str) {
        let mut request = curl(&format!("http://{}/moto-api/reset-auth", self.address));
        request.args(["--header", "Content-Type: text/plain", "--data", count]);
        assert!(request.output().await.expect("curl runs").status.success());
    }

    /// Creates a user with an inline policy and a key.
    pub(crate) async fn create_user(&self, name: &str, policy: &str) -> Key {
        self.iam("CreateUser", &[("UserName", name)]).await;
        self.iam(
            "PutUserPolicy",
            &[
                ("UserName", name),
                ("PolicyName", "test"),
                ("PolicyDocument", policy),
            ],
        )
        .await;
        self.create_key(name).await
    }

    pub(crate) async fn create_key(&self, username: &str) -> Key {
        let xml = self.iam("CreateAccessKey", &[("UserName", username)]).await;
        Key {
            id: elements(&xml, "AccessKeyId").remove(0),
            secret: elements(&xml, "SecretAccessKey").remove(0),
            token: None,
        }
    }

    /// Calls IAM as the administrator, which must succeed.
    pub(crate) async fn iam(&self, action: &str, parameters: &[(&str, &str)]) -> String {
        let response = self.call(&self.administrator, action, parameters).await;
        response.unwrap_or_else(|error| panic!("{action}: {error}"))
    }

    /// Returns the body of the response, or that of the error.
    pub(crate) async fn call(
        &self,
        key: &Key,
        action: &str,
        parameters: &[(&str, &str)],
    ) -> Result<String, String> {
        let (service, version) = match action {
            "GetCallerIdentity" | "AssumeRole" => ("sts", "2011-06-15"),
            _ => ("iam", "2010-05-08"),
        };
        let mut request = curl(&format!("http://{}/", self.address));
        request.args(["--aws-sigv4", &format!("aws:amz:us-east-1:{service}")]);
        request.args(["--user", &format!("{}:{}", key.id, key.secret)]);
        if let Some(token) = &key.token {
            request.args(["--header", &format!("X-Amz-Security-Token: {token}")]);
        }
        for (name, value) in [("Action", action), ("Version", version)]
            .iter()
            .chain(parameters)
        {
            request.args(["--data-urlencode", &format!("{name}={value}")]);
        }
        let output = request.output().await.expect("curl runs");
        let body = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() {
            Ok(body)
        } else {
            Err(body)
        }
    }

    /// The ARN that a key belongs to. `None`: it is not accepted.
    pub(crate) async fn identity(&self, key: &Key) -> Option<String> {
        match self.call(key, "GetCallerIdentity", &[]).await {
            Ok(xml) => elements(&xml, "Arn").pop(),
            Err(error) if error.contains("InvalidClientTokenId") => None,
            Err(error) => panic!("GetCallerIdentity: {error}"),
        }
    }

    /// The users whose names start like those of the default template.
    pub(crate) async fn generated_users(&self) -> Vec<String> {
        let mut usernames = elements(&self.iam("ListUsers", &[]).await, "UserName");
        usernames.retain(|name| name.starts_with("vault-"));
        usernames
    }

    pub(crate) async fn key_ids(&self, username: &str) -> Vec<String> {
        elements(
            &self.iam("ListAccessKeys", &[("UserName", username)]).await,
            "AccessKeyId",
        )
    }
}

fn curl(url: &str) -> Command {
    let mut command = Command::new("curl");
    command.args(["--disable", "--silent", "--fail-with-body", "--noproxy", "*", url]);
    command
}

/// A policy that allows these actions.
pub(crate) fn policy(actions: &[&str]) -> String {
    let statement = json!({"Effect": "Allow", "Action": actions, "Resource": "*"});
    json!({"Version": "2012-10-17", "Statement": [statement]}).to_string()
}

/// A trust policy that lets anyone assume a role.
pub(crate) fn trust_policy() -> String {
    let statement = json!({"Effect": "Allow", "Principal": {"AWS": "*"}, "Action": "sts:AssumeRole"});
    json!({"Version": "2012-10-17", "Statement": [statement]}).to_string()
}

/// The text of all elements with this name.
pub(crate) fn elements(xml: &str, name: &str) -> Vec<String> {
    let start = format!("<{name}>");
    let texts = xml.split(&start).skip(1).filter_map(|rest| rest.split_once('<'));
    texts.map(|(text, _)| text.to_owned()).collect()
}
