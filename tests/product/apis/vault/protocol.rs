//! What Vault's clients rely on in addition to the data: the statuses that they retry, and constant fields.

use conclave_testkit::{
    TestCluster,
    requests::metrics,
    setec::{TestResponse, send},
    vault::Vault,
};
use reqwest::RequestBuilder;
use serde_json::json;
use tokio::net::TcpSocket;

/// Each line has Vault's status, the status for Conclave's clients, and a request. `$DOWN` refuses connections.
const REQUESTS: &str = r#"
ok ok POST sys/mounts/pki {"type":"pki"}
400 400 POST pki/issue/web {"common_name":"a.test"}
ok ok POST pki/roles/web {"allow_any_name":true,"key_type":"ec","ttl":"1h"}
500 400 POST pki/issue/web {"common_name":"a.test"}
500 400 POST pki/issuer/none/issue/web {"common_name":"a.test"}
500 400 POST pki/issuer/none {}
500 400 POST pki/issuer/none/revoke {}
500 400 POST pki/key/none {}
400 400 POST pki/config/issuers {"default":"none"}
400 400 POST pki/root/replace {"default":"none"}
400 400 POST pki/root/generate/existing {"common_name":"Root"}
400 400 POST pki/root/rotate/existing {"common_name":"Root","key_ref":"none"}
400 400 POST pki/issuers/generate/root/existing {"common_name":"Root","key_ref":"none"}
400 400 POST pki/issuer/none/sign-revocation-list {"crl_number":1,"next_update":"1h"}
500 400 POST pki/config/acme {"enabled":true}
ok ok POST pki/config/urls {"enable_templating":true,"ocsp_servers":["{{cluster_path}}/ocsp"]}
500 400 POST pki/issuers/generate/root/internal {"common_name":"Root","key_type":"ec","key_name":"first"}
500 400 POST pki/root/generate/internal {"common_name":"Root","key_type":"ec"}
500 400 POST pki/root/rotate/internal {"common_name":"Root","key_type":"ec"}
ok ok POST pki/config/cluster {"path":"https://a.test/v1/pki"}
ok ok POST pki/issuers/generate/root/internal {"common_name":"Root","key_type":"ec","key_name":"first"}
ok ok POST pki/issue/web {"common_name":"a.test"}
400 400 POST pki/issue/web {}
ok ok POST sys/mounts/ssh {"type":"ssh"}
ok ok POST ssh/roles/a {"key_type":"ca","allow_user_certificates":true,"allowed_users":"a","default_user":"a"}
500 400 POST ssh/issue/a {"key_type":"ed25519"}
400 400 GET ssh/config/ca
500 400 POST sys/plugins/reload/backend {"mounts":["transit"]}
ok ok POST sys/mounts/transit {"type":"transit"}
500 400 GET transit/backup/none
500 400 GET transit/byok-export/none/other
400 400 POST transit/keys/none/rotate {}
ok ok POST sys/mounts/db {"type":"database"}
ok ok POST db/roles/a {"db_name":"a","creation_statements":["CREATE ROLE \"{{name}}\" PASSWORD '{{password}}'"]}
500 400 GET db/creds/a
500 400 POST db/reset/a {}
ok ok POST db/config/a {"plugin_name":"postgresql-database-plugin","connection_url":"postgres://{{username}}:{{password}}@$DOWN/a","username":"a","password":"b","verify_connection":false}
500 400 POST db/static-roles/b {"db_name":"a","username":"b","rotation_period":"1h"}
ok ok POST db/config/a {"allowed_roles":"*","verify_connection":false}
500 424 GET db/creds/a
500 424 POST db/rotate-root/a {}
ok ok POST sys/auth/approle {"type":"approle"}
ok ok POST auth/approle/role/a {"role_id":"the-role-id"}
500 400 POST auth/approle/role/b {"role_id":"the-role-id"}
ok ok POST sys/auth/userpass {"type":"userpass"}
500 400 POST auth/userpass/users/none/policies {"policies":"a"}
ok ok POST sys/auth/ldap {"type":"ldap"}
ok ok POST auth/ldap/config {"url":"ldap://$DOWN","userdn":"dc=test"}
500 424 POST auth/ldap/login/a {"password":"a"}
ok ok POST sys/auth/github {"type":"github"}
500 400 POST auth/github/login {"token":"a"}
ok ok POST auth/github/config {"organization":"a","organization_id":1,"base_url":"http://$DOWN/"}
500 424 POST auth/github/login {"token":"a"}
ok ok POST sys/auth/kubernetes {"type":"kubernetes"}
ok ok POST auth/kubernetes/role/a {"bound_service_account_names":"a","bound_service_account_namespaces":"a"}
500 400 POST auth/kubernetes/login {"role":"a","jwt":"a"}
"#;

async fn check_statuses(request: impl Fn(&str, &str) -> RequestBuilder, is_conclave: bool) {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a port");
    let requests = REQUESTS.replace("$DOWN", &socket.local_addr().expect("an address").to_string());
    for line in requests.trim().lines() {
        let mut words = line.splitn(5, ' ');
        let [vaults_status, own_status, method, path, body] =
            [(); 5].map(|()| words.next().unwrap_or_default());
        let send_as = |client: &'static str| {
            send(
                request(method, path)
                    .header("User-Agent", client)
                    .body(body.to_owned()),
            )
        };
        assert_status(&send_as("Go-http-client/2.0").await, vaults_status, line);
        if is_conclave && own_status != "ok" {
            assert_status(&send_as("conclave/0.4.0").await, own_status, line);
        }
    }
}

fn assert_status(response: &TestResponse, expected: &str, line: &str) {
    let status = match response.status {
        200 | 204 => "ok".to_owned(),
        status => status.to_string(),
    };
    assert_eq!(status, expected, "{line}: {}", response.text());
    assert!(!response.headers.contains_key("retry-after"), "{line}");
}

#[tokio::test]
async fn vaults_clients_get_a_500_where_a_retry_can_succeed() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    check_statuses(|method, path| root.request(method, path), true).await;

    let metrics = metrics(&cluster, 0).await;
    let counters = metrics
        .lines()
        .filter(|line| line.starts_with("conclave_requests_total"));
    let errors: Vec<&str> = counters
        .filter(|line| line.contains(r#"outcome="error""#) && !line.ends_with(" 0"))
        .collect();
    assert_eq!(errors, [""; 0]);

    cluster.succeed(&["external-effects", "pause"]);
    send(root.request("GET", "db/creds/a").header("User-Agent", "hvac"))
        .await
        .expect(424);
}

#[tokio::test]
async fn constant_fields_the_catalog_and_former_paths_are_served() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    for (path, pointer, expected) in [
        ("sys/health", "/performance_standby", json!(false)),
        ("sys/seal-status", "/build_date", json!("")),
        ("sys/leader", "/active_time", json!("0001-01-01T00:00:00Z")),
        ("sys/host-info", "/data/memory/wired", json!(0)),
        ("secret/config", "/mount_type", json!("kv")),
        ("sys/plugins/catalog", "/data/detailed/0/name", json!("approle")),
        (
            "sys/plugins/catalog/secret?list=true",
            "/data/keys/1",
            json!("database"),
        ),
        (
            "sys/plugins/catalog/database/mysql-database-plugin",
            "/data/builtin",
            json!(true),
        ),
    ] {
        assert_eq!(
            root.get(path).await.expect(200).json().pointer(pointer),
            Some(&expected),
            "{path}"
        );
    }
    root.get("sys/plugins/catalog/secret/approle").await.expect(404);

    let mounts = root.get("sys/auth").await.expect(200).json();
    let alias = json!({"name": "a", "mount_accessor": mounts["data"]["token/"]["accessor"]});
    let policy = r#"path "identity/*" {capabilities = ["update"]}
        path "identity/entity-alias" {capabilities = ["read"]}"#;
    root.write_policy("no-aliases", policy).await;
    let (restricted, _) = root.create_token(json!({"policies": ["no-aliases"]})).await;
    restricted.post("identity/alias", alias.clone()).await.expect(403);
    root.post("identity/alias", alias).await.expect(200);
    root.get("identity/alias/id?list=true").await.expect(200);
}

mod reference {
    use super::*;
    use crate::apis::vault_reference::server::{ROOT_TOKEN, RealServer};

    #[tokio::test]
    #[ignore = "needs a real Vault; run it with `make references`"]
    async fn vault_has_the_same_statuses_and_no_other_status_fields() {
        let server = RealServer::start().await;
        let request = |method: &str, path: &str| {
            server
                .without_token(method, path)
                .header("X-Vault-Token", ROOT_TOKEN)
        };
        check_statuses(request, false).await;

        let cluster = TestCluster::builder().nodes(1).start().await;
        for path in [
            "sys/health",
            "sys/seal-status",
            "sys/leader",
            "sys/init",
            "sys/key-status",
        ] {
            let expected = send(request("GET", path)).await.json();
            let actual = Vault::root(&cluster).get(path).await.json();
            for name in expected.as_object().expect("an object").keys() {
                assert!(actual.get(name).is_some(), "{path} lacks {name}");
            }
        }
    }
}
