//! IAM roles and their sessions at moto.

use super::moto::{Key, Moto, elements, policy, trust_policy};
use serde_json::{Value, json};

impl Moto {
    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// A `config/client` with moto's endpoints and a key that may read IAM.
    pub(crate) async fn client_config(&self) -> Value {
        let (key, url) = (&self.administrator, self.url());
        json!({
            "access_key": key.id, "secret_key": key.secret, "iam_endpoint": url, "sts_endpoint": url,
            "sts_region": "us-east-1",
        })
    }

    /// Creates a role, and returns its ARN. `path` begins and ends with a slash.
    pub(crate) async fn create_role(&self, name: &str, path: &str) -> String {
        let trust = trust_policy();
        let parameters = [
            ("RoleName", name),
            ("Path", path),
            ("AssumeRolePolicyDocument", &trust),
        ];
        let xml = self.iam("CreateRole", &parameters).await;
        elements(&xml, "Arn").remove(0)
    }

    /// Creates roles in another account, each with a path and the permission to read IAM.
    pub(crate) async fn create_foreign_roles(&self, account: &str, roles: &[(&str, &str)]) {
        self.set_unchecked_requests("inf").await;
        let key = self
            .assume_role(&format!("arn:aws:iam::{account}:role/setup"), "setup")
            .await;
        let (trust, document) = (trust_policy(), policy(&["iam:GetRole", "iam:GetUser"]));
        for (name, path) in roles {
            let role = [
                ("RoleName", *name),
                ("Path", path),
                ("AssumeRolePolicyDocument", &trust),
            ];
            self.call(&key, "CreateRole", &role)
                .await
                .expect("the role is created");
            let inline_policy = [
                ("RoleName", *name),
                ("PolicyName", "read"),
                ("PolicyDocument", &document),
            ];
            self.call(&key, "PutRolePolicy", &inline_policy)
                .await
                .expect("the policy is written");
        }
        self.set_unchecked_requests("0").await;
    }

    pub(crate) async fn assume_role(&self, arn: &str, session: &str) -> Key {
        let xml = self
            .iam("AssumeRole", &[("RoleArn", arn), ("RoleSessionName", session)])
            .await;
        Key {
            id: elements(&xml, "AccessKeyId").remove(0),
            secret: elements(&xml, "SecretAccessKey").remove(0),
            token: elements(&xml, "SessionToken").pop(),
        }
    }
}
