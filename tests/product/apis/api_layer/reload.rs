//! Certificate and CA rotation with SIGHUP, for the API, clients and nodes. Existing connections that
//! authenticated with a removed CA are closed.

use conclave_client::{Client, Settings};
use conclave_pki::{CaKind, CertificateAuthority, ClientName, IssuedCertificate, NodeName, Validity};
use conclave_proto::messages::Status;
use conclave_testkit::{Identity, TIMEOUT, TestCluster, eventually, requests};
use rustix::process::Signal;
use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

/// The timeout of a client that is expected to be rejected.
const SHORT_TIMEOUT: Duration = Duration::from_secs(1);

#[tokio::test]
async fn running_nodes_load_new_cas_and_drop_the_old_ones() {
    let mut cluster = TestCluster::builder().nodes(3).start().await;
    cluster.client().put("a", b"before").await.expect("a put");
    let renewed = NewCas::generate(&cluster);
    let (old_authority, old_client) = (renewed.old_authority.clone(), cluster.administrator());
    let client = |node: usize, authority: &Path, identity: &Identity| {
        Client::new(&Settings {
            addresses: vec![cluster.api(node)],
            authority: authority.to_owned(),
            identity: Some((identity.certificate.clone(), identity.key.clone())),
            timeout: Duration::from_secs(10),
        })
        .expect("the client's files are there")
    };
    // Open connections that use the old API certificate and the old client certificate.
    let mut old_clients: Vec<Client> = (0..2)
        .map(|node| client(node, &old_authority, &old_client))
        .collect();
    for client in &old_clients {
        client.get("a", None).await.expect("the secret");
    }
    let new = |node| client(node, &renewed.authority, &renewed.client);
    let (first, second, third) = (new(0), new(1), new(2));
    let third_by_old_client = client(2, &renewed.authority, &old_client);

    // Trust both node CAs.
    fs::write(cluster.layout().ca_certificate(), renewed.old_and_new_bundle()).expect("the node CAs");
    reload(&mut cluster, &[0, 1, 2], 1).await;

    // All nodes get new API certificates, and two also get new node certificates.
    for node in 0..3 {
        renewed.install_api_certificate(&cluster, node);
    }
    renewed.install_node_certificate(&cluster, 0);
    renewed.install_node_certificate(&cluster, 1);
    reload(&mut cluster, &[0, 1, 2], 2).await;
    for client in [&first, &second, &third] {
        let refused = client.with_timeout(SHORT_TIMEOUT).get("a", None).await.map(drop);
        assert!(
            refused.is_err(),
            "a client of a CA that is not trusted yet: {refused:?}"
        );
    }

    // Remove the old node and client CAs on the nodes that have new certificates.
    fs::write(cluster.layout().ca_certificate(), renewed.nodes.certificate_pem()).expect("the node CA");
    let clients = cluster.layout().client_authority().0;
    fs::write(clients, renewed.clients.certificate_pem()).expect("the client CA");
    reload(&mut cluster, &[0, 1], 3).await;
    eventually("two nodes serve with the new certificates", TIMEOUT, async || {
        first
            .put("a", b"between")
            .await
            .map_err(|error| error.to_string())
    })
    .await;
    second.get("a", Some(2)).await.expect("the new version");
    for client in old_clients.drain(..) {
        let refused = client.with_timeout(SHORT_TIMEOUT).get("a", None).await.map(drop);
        assert!(refused.is_err(), "an old connection still serves: {refused:?}");
    }

    // The third node still has a certificate from the old CA, so it is isolated.
    let written = status(&first).await.expect("a status").applied_index;
    let alone = eventually("the third node is isolated", TIMEOUT, async || {
        let status = status(&third_by_old_client).await?;
        if status.staleness_ms.is_none_or(|ms| ms > 3_000) {
            Ok(status)
        } else {
            Err(format!("{status:?}"))
        }
    })
    .await;
    assert!(alone.applied_index < written, "{alone:?}, {written:?}");
    renewed.install_node_certificate(&cluster, 2);
    reload(&mut cluster, &[2], 3).await;
    eventually("the third has caught up", TIMEOUT, async || {
        let status = status(&third).await?;
        if status.applied_index >= written && status.staleness_ms.is_some_and(|ms| ms < 3_000) {
            Ok(())
        } else {
            Err(format!("{status:?}"))
        }
    })
    .await;
    third.get("a", Some(2)).await.expect("the new version");
}

async fn status(client: &Client) -> Result<Status, String> {
    client.status().await.map_err(|error| error.to_string())
}

/// Sends SIGHUP, and waits until each of these nodes has reloaded `times` times in total without an error.
async fn reload(cluster: &mut TestCluster, nodes: &[usize], times: u32) {
    for node in nodes {
        cluster.signal(*node, Signal::HUP);
    }
    for node in nodes {
        eventually("the node has reloaded", TIMEOUT, async || match requests::metric(
            cluster,
            *node,
            "conclave_reloads_total",
        )
        .await
        {
            reloads if reloads >= f64::from(times) => Ok(()),
            reloads => Err(format!("{reloads} of {times}")),
        })
        .await;
        let errors = requests::metric(cluster, *node, "conclave_reload_errors_total").await;
        assert!(
            errors == 0.0,
            "{errors} errors: {}",
            requests::log(cluster, *node)
        );
    }
}

/// The new CAs and their certificates.
struct NewCas {
    nodes: CertificateAuthority,
    clients: CertificateAuthority,
    /// The files with which clients trust the new and the old node CA.
    authority: PathBuf,
    old_authority: PathBuf,
    /// The administrator's certificate from the new client CA.
    client: Identity,
}

impl NewCas {
    fn generate(cluster: &TestCluster) -> Self {
        let make = |kind| CertificateAuthority::generate(kind, "dev", Validity::days(1)).expect("a CA");
        let (nodes, clients) = (make(CaKind::Nodes), make(CaKind::Clients));
        let path = |file: &str| cluster.path().join(file);
        let (authority, old_authority) = (path("new-ca.pem"), path("old-ca.pem"));
        fs::write(&authority, nodes.certificate_pem()).expect("the new CA");
        fs::copy(cluster.layout().ca_certificate(), &old_authority).expect("a copy of the old CA");
        let name = ClientName::parse("uri:conclave-dev://client").expect("the administrator's name");
        let issued = clients.issue_client(&name, Validity::days(1)).expect("a client");
        let client = Identity {
            certificate: path("new-client.pem"),
            key: path("new-client.key"),
        };
        issued
            .write(&client.certificate, &client.key)
            .expect("the client");
        Self {
            nodes,
            clients,
            authority,
            old_authority,
            client,
        }
    }

    /// A bundle of the old and the new node CA.
    fn old_and_new_bundle(&self) -> String {
        let old = fs::read_to_string(&self.old_authority).expect("the old CA");
        old + self.nodes.certificate_pem()
    }

    fn install_api_certificate(&self, cluster: &TestCluster, node: usize) {
        let hosts = ["127.0.0.1".to_owned(), "localhost".to_owned()];
        let issued = self.nodes.issue_api_server(&hosts, Validity::days(1));
        replace(cluster, node, "api", &issued.expect("a certificate"));
    }

    fn install_node_certificate(&self, cluster: &TestCluster, node: usize) {
        let name = NodeName::new("dev", &cluster.node(node).name).expect("the node's name");
        let issued = self.nodes.issue_node(&name, Validity::days(1));
        replace(cluster, node, "node", &issued.expect("a certificate"));
    }
}

fn replace(cluster: &TestCluster, node: usize, name: &str, issued: &IssuedCertificate) {
    let folder = cluster.node(node).config.parent().expect("the node's directory");
    let path = |ending: &str| folder.join(format!("{name}.{ending}"));
    fs::remove_file(path("pem")).expect("the old certificate");
    fs::remove_file(path("key")).expect("the old key");
    issued.write(&path("pem"), &path("key")).expect("the certificate");
}
