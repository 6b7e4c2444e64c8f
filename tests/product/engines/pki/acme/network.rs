//! Validations through the system's resolver. The unit tests of `conclave-connector` cover the proxy.

use super::{AcmeServer, one_node, servers::WebServer, validation::validation_error};
use serde_json::json;

#[tokio::test]
async fn without_a_dns_resolver_the_system_resolves_names() {
    let web = WebServer::start().await;
    let server = AcmeServer::start(one_node().setting("acme.http_port", &web.port.to_string())).await;
    let config = server.configure(json!({"dns_resolver": ""})).await;
    assert_eq!(config["data"]["dns_resolver"], "");
    let client = server.account("pki/acme").await;
    let error = validation_error(&client, "localhost", "http-01", |body| web.set_body(200, body)).await;
    assert_eq!((error.as_str(), web.connections()), ("", 1));
}
