//! The driver for Redis and Valkey.

use super::*;
use conclave_testkit::programs::run;
use std::process::Command;

#[tokio::test(flavor = "multi_thread")]
async fn valkey_users_and_connections_follow_their_settings() {
    let Some(mut fixture) = start(DatabaseKind::Valkey).await else {
        return;
    };
    check_tls(&fixture).await;
    check_version_1_certificate(&fixture).await;
    let server = &fixture.postgres;
    server
        .run("SET key value\nACL SETUSER manager on >manager-secret +@admin")
        .await;
    let connection =
        json!({"plugin_name": "valkey-database-plugin", "username": "manager", "password": "manager-secret"});
    let role = write_role(&fixture, connection.clone(), json!({"creation_statements": []})).await;
    let reader = fixture.issue(&role).await;
    let mut session = server.session(&reader.username, &reader.password).await;
    assert_eq!(session.run("GET key").await.unwrap(), "value");
    assert!(
        session
            .run("SET key other")
            .await
            .unwrap_err()
            .starts_with("NOPERM")
    );
    revoke(&fixture, &reader).await;
    session.run("GET key").await.unwrap_err();

    let connection = merged(connection, json!({"persistence_mode": "aclfile"}));
    let saving_role = write_role(
        &fixture,
        connection,
        json!({"creation_statements": r#"["~key", "+set"]"#}),
    )
    .await;
    let (writer, revoked_writer) = (
        fixture.issue(&saving_role).await,
        fixture.issue(&saving_role).await,
    );
    revoke(&fixture, &revoked_writer).await;
    let unsaved_reader = fixture.issue(&role).await;
    fixture.postgres.stop().await;
    fixture.postgres.restart().await;
    assert_eq!(fixture.users().await, [writer.username.as_str()]);
    fixture
        .postgres
        .run_as(&writer.username, &writer.password, "SET key other")
        .await
        .unwrap();
    let renewal = fixture
        .root
        .post("sys/leases/renew", json!({"lease_id": unsaved_reader.lease_id}))
        .await;
    assert!(renewal.status >= 400, "a lost user's lease must not be renewed");
    revoke(&fixture, &writer).await;

    // Another connection's root rotation saves the users of this one too.
    fixture
        .postgres
        .run("ACL SETUSER rotated on >rotated-secret +@all")
        .await;
    let login = json!({"username": "rotated", "password": "rotated-secret"});
    let rotated = try_connection(&fixture, login).await.unwrap();
    let saved_reader = fixture.issue(&role).await;
    fixture
        .write(&format!("database/rotate-root/{rotated}"), json!({}))
        .await;
    revoke(&fixture, &saved_reader).await;
    fixture.postgres.stop().await;
    fixture.postgres.restart().await;
    assert_eq!(fixture.users().await, Vec::<String>::new());
}

/// PostgreSQL's driver has the same verifiers, but this server can change its certificate while it runs.
async fn check_version_1_certificate(fixture: &Fixture) {
    let (server, directory) = (&fixture.postgres, tempfile::tempdir().unwrap());
    // OpenSSL has the option -x509v1 since 3.2, and produces that version by default before.
    let script = "openssl req -new -newkey rsa:2048 -nodes -subj /CN=database -keyout key -out request && \
                  (openssl req -x509v1 -config /dev/null -subj /CN=database -key key -out certificate || \
                   openssl x509 -req -in request -signkey key -out certificate)";
    let mut openssl = Command::new("sh");
    openssl.args(["-c", script]).current_dir(&directory);
    run("openssl", openssl).await;
    let path = directory.path().display();
    server
        .run(&format!(
            "CONFIG SET tls-auth-clients no tls-cert-file {path}/certificate tls-key-file {path}/key"
        ))
        .await;
    let fields = json!({"tls": true, "port": server.tls_port(), "ca_cert": server.tls().ca_pem});
    for version in ["TLSv1.2", "TLSv1.3"] {
        server.run(&format!("CONFIG SET tls-protocols {version}")).await;
        assert_connection_fails(fixture, fields.clone(), "X.509 version 1").await;
        try_connection(fixture, merged(fields.clone(), json!({"insecure_tls": true})))
            .await
            .unwrap();
    }
}

async fn check_tls(fixture: &Fixture) {
    let (server, tls) = (&fixture.postgres, fixture.postgres.tls());
    let with_tls = |fields| merged(json!({"tls": true, "port": server.tls_port()}), fields);
    try_connection(fixture, with_tls(json!({"ca_cert": tls.ca_pem})))
        .await
        .unwrap();
    try_connection(fixture, with_tls(json!({"insecure_tls": true})))
        .await
        .unwrap();
    assert_connection_fails(fixture, with_tls(json!({})), "certificate").await;
    assert_connection_fails(
        fixture,
        with_tls(json!({"ca_cert": other_ca(fixture)})),
        "certificate",
    )
    .await;
    assert_connection_fails(fixture, json!({"ca_cert": tls.ca_pem}), "tls=true").await;
    assert_connection_fails(fixture, json!({"host": "/no/such/socket"}), "Unix sockets").await;

    try_connection(fixture, json!({"ca_cert": "0", "tls": false}))
        .await
        .unwrap();

    server.run("CONFIG SET tls-auth-clients yes").await;
    let fields = with_tls(json!({"ca_cert": tls.ca_pem}));
    assert_connection_fails(fixture, fields.clone(), "unreachable").await;
    let identity = json!({"tls_certificate": tls.client_certificate_pem, "private_key": tls.client_key_pem});
    try_connection(fixture, merged(fields, identity)).await.unwrap();
}
