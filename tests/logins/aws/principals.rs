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

    /// Creates a role that may log in, and returns its ARN. `path` begins and ends with a slash.
    pub(crate) async fn create_role(&self, name: &str, path: &str) -> String {
        let trust = trust_policy();
        let parameters = [
            ("RoleName", name),
            ("Path", path),
            ("AssumeRolePolicyDocument", &trust),
        ];
        let xml = self.iam("CreateRole", &parameters).await;
        // Unlike AWS, moto requires a permission for this action.
        let document = policy(&["sts:GetCallerIdentity"]);
        let parameters = [
            ("RoleName", name),
            ("PolicyName", "test"),
            ("PolicyDocument", &document),
        ];
        self.iam("PutRolePolicy", &parameters).await;
        elements(&xml, "Arn").remove(0)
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
