//! Every way to write or delete a secret, behind one interface.

use crate::apis::crud::caller::Crud;
use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_testkit::{
    TestCluster,
    scaleway::{Scaleway, id},
    setec::{Setec, TestResponse, send},
    stand_in::{MockProviderServer, ProviderRequest, Reply},
    vault::Vault,
};
use reqwest::{Method, header::CONTENT_TYPE};
use serde_json::{Value, json};

/// A way to add a version.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Writer {
    SetecPut,
    SetecCreateVersion,
    NativeCreateVersion,
    VaultPut,
    VaultPatch,
    Scaleway,
    CrudWrite,
    CrudField,
    CrudCopy,
    Import,
}

/// A way to delete or destroy version 1 of a secret, alone or with the secret.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Deleter {
    Setec,
    SetecVersion,
    VaultDelete,
    VaultDestroy,
    VaultMetadata,
    ScalewaySecret,
    ScalewayVersion,
    CrudDelete,
    CrudDestroy,
    CrudDestroyVersions,
    CrudMove,
}

/// One node, and a fully permitted caller of each API.
pub(super) struct Apis {
    pub cluster: TestCluster,
    pub setec: Setec,
    pub vault: Vault,
    pub scaleway: Scaleway,
    pub crud: Crud,
}

impl Writer {
    pub(super) const ALL: [Self; 10] = [
        Self::SetecPut,
        Self::SetecCreateVersion,
        Self::NativeCreateVersion,
        Self::VaultPut,
        Self::VaultPatch,
        Self::Scaleway,
        Self::CrudWrite,
        Self::CrudField,
        Self::CrudCopy,
        Self::Import,
    ];

    /// Whether it obeys a mount's rules only with `apply_to_setec`.
    pub(super) fn needs_opt_in(self) -> bool {
        matches!(
            self,
            Self::SetecPut | Self::SetecCreateVersion | Self::NativeCreateVersion
        )
    }
}

impl Deleter {
    pub(super) const ALL: [Self; 11] = [
        Self::Setec,
        Self::SetecVersion,
        Self::VaultDelete,
        Self::VaultDestroy,
        Self::VaultMetadata,
        Self::ScalewaySecret,
        Self::ScalewayVersion,
        Self::CrudDelete,
        Self::CrudDestroy,
        Self::CrudDestroyVersions,
        Self::CrudMove,
    ];

    /// Whether it promises that the value cannot be recovered.
    pub(super) fn destroys(self) -> bool {
        matches!(
            self,
            Self::Setec
                | Self::SetecVersion
                | Self::VaultDestroy
                | Self::VaultMetadata
                | Self::CrudDestroy
                | Self::CrudDestroyVersions
        )
    }
}

impl Apis {
    pub(super) async fn start() -> Self {
        Self::of(TestCluster::builder().nodes(1).start().await).await
    }

    /// With a policy decision point that decides each request by `permits`. It runs until it is dropped.
    pub(super) async fn start_with_decision_point(permits: fn(&Value) -> bool) -> (Self, MockProviderServer) {
        let point = MockProviderServer::start(move |question: ProviderRequest| {
            let request: Value = serde_json::from_str(&question.body).expect("JSON");
            let reply = Reply::of(json!({ "decision": permits(&request) }));
            async move { reply }
        })
        .await;
        let builder = TestCluster::builder()
            .nodes(1)
            .setting("crud.decision_point", &point.url);
        (Self::of(builder.start().await).await, point)
    }

    async fn of(cluster: TestCluster) -> Self {
        let apis = Self {
            setec: Setec::administrator(&cluster),
            vault: Vault::root(&cluster),
            scaleway: Scaleway::full(&cluster).await,
            crud: Crud::anonymous(&cluster),
            cluster,
        };
        apis.vault.put(COPY_SOURCE, json!({ "n": 0 })).await;
        apis
    }

    /// Creates a secret with version 1. It is imported, because an import adds versions only to its own copies.
    pub(super) async fn create(&self, name: &str) {
        assert!(self.write(Writer::Import, name, 1).await, "{name}");
    }

    /// Adds the secret's next version, which is `number`. Returns false if a rule rejects the write.
    pub(super) async fn write(&self, writer: Writer, name: &str, number: u32) -> bool {
        let value = json!({ "n": number });
        let data_path = format!("secret/data/{name}");
        let response = match writer {
            Writer::SetecPut => {
                self.setec
                    .json("put", json!({ "Name": name, "Value": encoded(number) }))
                    .await
            }
            Writer::SetecCreateVersion => {
                let body = json!({ "Name": name, "Version": number, "Value": encoded(number) });
                self.setec.json("create-version", body).await
            }
            Writer::NativeCreateVersion => {
                let body =
                    json!({ "secret": name, "version": number, "activate": true, "value": encoded(number) });
                self.native("secrets/create-version", body).await
            }
            Writer::VaultPut => self.vault.post(&data_path, json!({ "data": value })).await,
            Writer::VaultPatch => self.vault.patch(&data_path, json!({ "data": value })).await,
            Writer::Scaleway => {
                let path = format!("{}/versions", self.scaleway_path(name).await);
                self.scaleway
                    .post(&path, json!({ "data": encoded(number) }))
                    .await
            }
            Writer::CrudWrite => self.crud.write(&uri(name), value).await,
            Writer::CrudField => self.crud.write(&format!("{}#n", uri(name)), json!(number)).await,
            Writer::CrudCopy => {
                let body = json!({ "source": uri(COPY_SOURCE), "destination": uri(name) });
                self.crud.post("/copy", body).await
            }
            Writer::Import => {
                let version = |number: u32| json!({ "version": number, "written": number.to_string(), "value": encoded(number) });
                let versions: Vec<Value> = (1..=number).map(version).collect();
                let body =
                    json!({ "secret": name, "source": "test", "active": number, "versions": versions });
                let imported = self.native("secrets/import", body).await.expect(200).json();
                return imported["made"] == json!([number]);
            }
        };
        succeeded(&response)
    }

    /// Deletes version 1 or the whole secret. Returns false if that is rejected.
    pub(super) async fn delete(&self, deleter: Deleter, name: &str) -> bool {
        let (uri, first) = (uri(name), json!({ "versions": [1] }));
        let response = match deleter {
            Deleter::Setec => self.setec.json("delete", json!({ "Name": name })).await,
            Deleter::SetecVersion => {
                self.setec
                    .json("delete-version", json!({ "Name": name, "Version": 1 }))
                    .await
            }
            Deleter::VaultDelete => self.vault.post(&format!("secret/delete/{name}"), first).await,
            Deleter::VaultDestroy => self.vault.post(&format!("secret/destroy/{name}"), first).await,
            Deleter::VaultMetadata => self.vault.delete(&format!("secret/metadata/{name}")).await,
            Deleter::ScalewaySecret => self.scaleway.delete(&self.scaleway_path(name).await).await,
            Deleter::ScalewayVersion => {
                let path = format!("{}/versions/1", self.scaleway_path(name).await);
                self.scaleway.delete(&path).await
            }
            Deleter::CrudDelete => self.crud.delete(&[("uri", uri.as_str())]).await,
            Deleter::CrudDestroy => {
                self.crud
                    .delete(&[("uri", uri.as_str()), ("destroy", "true")])
                    .await
            }
            Deleter::CrudDestroyVersions => {
                self.crud
                    .post("/destroy-versions", json!({ "uri": uri, "versions": [1] }))
                    .await
            }
            Deleter::CrudMove => {
                let body = json!({ "source": uri, "destination": format!("{uri}-moved") });
                self.crud.post("/move", body).await
            }
        };
        succeeded(&response)
    }

    /// Calls the native API as the administrator.
    pub(super) async fn native(&self, route: &str, body: Value) -> TestResponse {
        let request = self
            .setec
            .bare_request(Method::POST, &format!("/conclave/v1/{route}"));
        send(
            request
                .header(CONTENT_TYPE, "application/json")
                .body(body.to_string()),
        )
        .await
    }

    /// The path of a secret in Scaleway's API.
    pub(super) async fn scaleway_path(&self, name: &str) -> String {
        let list = format!("secrets?project_id={}&name={name}", self.scaleway.project_id);
        let listed = self.scaleway.get(&list).await.expect(200).json();
        format!("secrets/{}", id(&listed["secrets"][0]))
    }

    /// A secret's metadata in Vault's API.
    pub(super) async fn metadata(&self, name: &str) -> Value {
        let response = self.vault.get(&format!("secret/metadata/{name}")).await;
        response.expect(200).json()["data"].clone()
    }

    /// Sets a secret's rules through Vault's API.
    pub(super) async fn set_rules(&self, name: &str, rules: Value) {
        let response = self.vault.post(&format!("secret/metadata/{name}"), rules).await;
        response.expect(204);
    }

    pub(super) async fn is_readable(&self, name: &str, version: u32) -> bool {
        succeeded(
            &self
                .vault
                .get(&format!("secret/data/{name}?version={version}"))
                .await,
        )
    }
}

const COPY_SOURCE: &str = "copy-source";

/// A secret's URI in the CRUD API.
pub(super) fn uri(name: &str) -> String {
    format!("openbao+kv2://secret/{name}")
}

fn encoded(number: u32) -> String {
    STANDARD.encode(json!({ "n": number }).to_string())
}

#[track_caller]
fn succeeded(response: &TestResponse) -> bool {
    assert!(response.status < 500, "{}", response.text());
    response.status < 300
}
