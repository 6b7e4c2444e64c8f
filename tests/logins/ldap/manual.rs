//! The examples of the manual's page.

use super::{
    fixture::Fixture,
    server::{BIND_PASSWORD, Directory},
};
use conclave_testkit::programs::examples::run_page;

#[tokio::test]
async fn the_examples_of_the_manual_work() {
    if !Directory::is_available().await {
        return;
    }
    let Fixture {
        cluster, directory, ..
    } = Fixture::start().await;
    let files = tempfile::tempdir().unwrap();
    let ca_path = files.path().join("ca.pem");
    std::fs::write(&ca_path, directory.ca_pem()).unwrap();
    let url = directory.tls_url();
    let replacements = [
        ("ldaps://ldap.example.com", url.as_str()),
        ("ldap-ca.pem", ca_path.to_str().unwrap()),
        ("$BIND_PASSWORD", BIND_PASSWORD),
        ("$PASSWORD", "alice-password"),
    ];
    run_page(&cluster, "docs/api/vault-ldap.md", &replacements);
}
