//! The Shamir seal through the Vault API: init, seal, unseal, rekey and generate-root. Unauthenticated
//! requests cannot disrupt these.

use super::pgp_holder::PgpHolder;
use base64::{
    Engine,
    engine::general_purpose::{STANDARD, STANDARD_NO_PAD},
};
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually,
    requests::log,
    setec::{TestResponse, send},
    skip,
    vault::Vault,
};
use serde_json::{Value, json};

#[tokio::test]
async fn a_shamir_seal_is_initialized_unsealed_and_rekeyed() {
    let cluster = TestCluster::builder()
        .nodes(3)
        .with_shamir_seal()
        // Limit only the node on which unseal keys are guessed. The others get an expired token many times,
        // which also counts.
        .environment_of(0, "CONCLAVE_LIMITS__UNKNOWN_KEYS_PER_S_PER_SOURCE", "1")
        .launch();
    // No token exists yet.
    let stranger = Vault::with_token(&cluster, "");
    assert_uninitialized(&cluster, &stranger).await;
    let (keys, root) = initialize_concurrently(&cluster, &stranger).await;
    let root = stranger.with(&root);
    a_node_unseals_with_three_keys(&stranger.at(0), &keys).await;
    for node in [1, 2] {
        unseal(&stranger.at(node), &keys[2..]).await;
    }
    cluster.wait_until_serving().await;
    root.put("app", json!({"a": "b"})).await;

    guessing_does_not_block_valid_unseal_keys(&root.at(0), &keys).await;
    sealing_requires_sudo_and_affects_one_node(&cluster, &root, &keys).await;
    generate_root_with_unseal_keys(&root.at(1), &keys).await;
    let keys = rekey_unseal_keys(&root.at(1), &keys).await;
    let keys = rekey_with_verification(&root.at(2), &keys).await;
    check_data_keys(&root).await;

    // A change made through one node applies to all.
    root.at(0).post("sys/seal", json!({})).await.expect(204);
    unseal(&stranger.at(0), &keys).await;
    assert_eq!(root.at(0).fields("app").await.0, json!({"a": "b"}));
    for node in 0..cluster.len() {
        let log = log(&cluster, node);
        assert!(!log.contains("pgp::"), "a stranger's bad key was logged: {log}");
    }
}

/// Checks that every node reports that it is uninitialized, and rejects invalid requests.
async fn assert_uninitialized(cluster: &TestCluster, stranger: &Vault) {
    for node in 0..cluster.len() {
        let node = stranger.at(node);
        eventually("the node listens", TIMEOUT, async || {
            let response = node.without_token("GET", "sys/init").send().await;
            response.map(drop).map_err(|error| error.to_string())
        })
        .await;
        assert_eq!(read(&node, "sys/init").await, json!({"initialized": false}));
        send(node.without_token("HEAD", "sys/health")).await.expect(501);
        let status = read(&node, "sys/seal-status").await;
        for (field, expected) in [
            ("type", json!("shamir")),
            ("initialized", json!(false)),
            ("sealed", json!(true)),
            ("recovery_seal", json!(false)),
        ] {
            assert_eq!(status[field], expected, "{field}: {status}");
        }
    }
    for (wrong, named) in [
        (
            json!({"secret_shares": 3, "secret_threshold": 5}),
            "secret_threshold",
        ),
        (
            json!({"secret_shares": 300, "secret_threshold": 5}),
            "secret_shares",
        ),
        (
            json!({"secret_shares": "many", "secret_threshold": 5}),
            "secret_shares",
        ),
        (
            json!({"secret_shares": 1, "secret_threshold": 1, "pgp_keys": ["a"]}),
            "pgp_keys",
        ),
        (
            json!({"secret_shares": 3, "secret_threshold": 2, "pgp_keys": ["a", "b"]}),
            "3 shares were requested, but 2 keys were given",
        ),
        (
            json!({"secret_shares": 1, "secret_threshold": 1, "root_token_pgp_key": "bm8ga2V5"}),
            "root_token_pgp_key: key 1: it is not a binary public key",
        ),
        (
            // A key packet that ends after its version.
            json!({"secret_shares": 1, "secret_threshold": 1, "pgp_keys": ["mDME"]}),
            "or is incomplete",
        ),
        (
            json!({"secret_shares": 1, "secret_threshold": 1, "recovery_shares": 5}),
            "recovery_shares not applicable",
        ),
    ] {
        assert_error(&put_without_token(stranger, "sys/init", wrong).await, 400, named);
    }
}

/// Initializes through two nodes concurrently: one returns the unseal keys, and the other reports that it is
/// already done. Each key and the root token are encrypted to a PGP key.
async fn initialize_concurrently(cluster: &TestCluster, stranger: &Vault) -> (Vec<String>, String) {
    let mut people = ["ann", "ben", "cem", "dag", "eve"].map(PgpHolder::new);
    match PgpHolder::with_gpg("ann") {
        Some(ann) => people[0] = ann,
        None => skip("GnuPG is not installed, so decryption with gpg is not tested"),
    }
    let body = json!({
        "secret_shares": 5,
        "secret_threshold": 3,
        "pgp_keys": people.each_ref().map(|holder| &holder.exported),
        "root_token_pgp_key": people[0].exported,
        "stored_shares": 0,
    });
    let nodes = [stranger.at(0), stranger.at(1)];
    let mut given_out = Vec::new();
    eventually("both nodes have responded", TIMEOUT, async || {
        let [first, second] = &nodes;
        let requests = (
            put_without_token(first, "sys/init", body.clone()),
            put_without_token(second, "sys/init", body.clone()),
        );
        let responses: [TestResponse; 2] = futures::future::join(requests.0, requests.1).await.into();
        let are_refused = responses.iter().filter(|response| response.status == 400);
        for refused in are_refused.clone() {
            assert_error(refused, 400, "already initialized");
        }
        let (refused, first_body) = (are_refused.count(), responses[0].text());
        given_out.extend(responses.into_iter().filter(|response| response.status == 200));
        match (given_out.len(), refused) {
            (1, 1..) => Ok(()),
            // A cluster that has just formed may not know yet.
            _ => Err(first_body),
        }
    })
    .await;
    assert_eq!(given_out.len(), 1);
    let init_response = given_out[0].json();
    let keys = decrypt_unseal_keys(&people, &init_response);
    for node in 0..cluster.len() {
        let node = stranger.at(node);
        eventually("every node knows", TIMEOUT, async || {
            let status = read(&node, "sys/seal-status").await;
            let seal_state = (
                &status["initialized"],
                &status["sealed"],
                &status["t"],
                &status["n"],
            );
            let is_told = seal_state == (&json!(true), &json!(true), &json!(3), &json!(5));
            is_told.then_some(()).ok_or(status.to_string())
        })
        .await;
        send(node.without_token("GET", "sys/health")).await.expect(503);
        assert_error(
            &node.with("s.any").get("secret/data/app").await,
            503,
            "Vault is sealed",
        );
    }
    let token = people[0].decrypt(init_response["root_token"].as_str().expect("a text"));
    (keys, token)
}

/// Decrypts each holder's unseal key in a response.
fn decrypt_unseal_keys(people: &[PgpHolder], response: &Value) -> Vec<String> {
    let (digits, base64) = (texts(&response["keys"]), texts(&response["keys_base64"]));
    assert_eq!((digits.len(), base64.len()), (people.len(), people.len()));
    for (digits, base64) in digits.iter().zip(&base64) {
        assert_eq!(STANDARD.decode(base64).expect("base64"), decode_hex(digits));
    }
    let each = people.iter().zip(&base64);
    each.map(|(holder, encrypted)| holder.decrypt(encrypted))
        .collect()
}

async fn a_node_unseals_with_three_keys(node: &Vault, keys: &[String]) {
    let progress = async |body: Value| {
        let status = put_without_token(node, "sys/unseal", body)
            .await
            .expect(200)
            .json();
        let nonce = status["nonce"].as_str().expect("a text").to_owned();
        assert_eq!(status["sealed"], true);
        (status["progress"].as_u64().expect("a number"), nonce)
    };
    let (first, nonce) = progress(json!({"key": keys[0], "migrate": false})).await;
    assert!(first == 1 && !nonce.is_empty());
    for (wrong, reason) in [
        (json!({"key": keys[0]}), "already entered"),
        (
            json!({"key": keys[0][2..]}),
            "must have 33 bytes, but this one has 32",
        ),
        // An unseal key of another cluster would look like this.
        (json!({"key": "07".repeat(33)}), "does not belong to the current"),
        (
            json!({"key": "no key"}),
            "'key' must be a valid hex or base64 string",
        ),
        (json!({}), "'key' must be specified"),
        (json!({"key": keys[1], "migrate": true}), "seal migration"),
        (json!({"key": keys[1], "reset": "perhaps"}), "reset: "),
    ] {
        assert_error(&put_without_token(node, "sys/unseal", wrong).await, 400, reason);
    }
    // None of these changed the progress.
    let base64 = STANDARD.encode(decode_hex(&keys[4]));
    assert_eq!(progress(json!({ "key": base64 })).await, (2, nonce));
    assert_eq!(progress(json!({"reset": true})).await, (0, String::new()));
    unseal(node, keys).await;
    // A key that arrives after the unseal just gets the status.
    unseal(node, &keys[4..]).await;
    assert_error(
        &put_without_token(node, "sys/unseal", json!({"reset": true})).await,
        400,
        "vault is unsealed",
    );
}

/// Wrong unseal keys are rate-limited, but a correct one from the same address is still accepted.
async fn guessing_does_not_block_valid_unseal_keys(root: &Vault, keys: &[String]) {
    root.post("sys/seal", json!({})).await.expect(204);
    let guess = json!({"key": "07".repeat(33)});
    eventually("the guesser is rate-limited", TIMEOUT, async || {
        let response = put_without_token(root, "sys/unseal", guess.clone()).await;
        match (response.status, response.header("retry-after")) {
            (429, after) if !after.is_empty() => Ok(()),
            _ => Err(response.text()),
        }
    })
    .await;
    unseal(root, keys).await;
}

async fn sealing_requires_sudo_and_affects_one_node(cluster: &TestCluster, root: &Vault, keys: &[String]) {
    root.write_policy("closes", r#"path "sys/seal" { capabilities = ["update"] }"#)
        .await;
    let (without_sudo, _) = root.create_token(json!({"policies": ["closes"]})).await;
    assert_error(
        &without_sudo.post("sys/seal", json!({})).await,
        403,
        "permission denied",
    );
    let closed = cluster.leader().await;
    root.at(closed).post("sys/seal", json!({})).await.expect(204);
    assert_error(
        &root.at(closed).get("secret/data/app").await,
        503,
        "Vault is sealed",
    );
    // The sealed node is still the leader, and the others keep serving.
    let other = root.at((closed + 1) % cluster.len());
    assert_eq!(other.fields("app").await.0, json!({"a": "b"}));
    unseal(&root.at(closed), keys).await;
    assert_eq!(root.at(closed).fields("app").await.0, json!({"a": "b"}));
}

async fn generate_root_with_unseal_keys(root: &Vault, keys: &[String]) {
    let status = read(root, "sys/generate-root/attempt").await;
    assert_eq!(
        (&status["started"], &status["required"], &status["otp_length"]),
        (&json!(false), &json!(3), &json!(26))
    );
    let path = "sys/generate-root/attempt";
    // Clients send their token with every request. An expired or unprivileged token must not block an unseal
    // key.
    let (clerk, _) = root.create_token(json!({"policies": ["default"]})).await;
    let share_holders = [root.with("s.ended"), clerk, root.with("")];
    for holder in &share_holders {
        holder.get(path).await.expect(200);
        holder.get("sys/rekey/init").await.expect(200);
    }
    for nobody in [&share_holders[0], &share_holders[2]] {
        for begun in [path, "sys/rekey/init"] {
            assert_error(
                &nobody.post(begun, json!({})).await,
                403,
                "conclave vault root-token",
            );
            assert_error(&nobody.delete(begun).await, 403, "conclave vault root-token");
        }
    }
    assert_error(
        &share_holders[1].post(path, json!({})).await,
        403,
        "permission denied",
    );
    assert_error(&root.post(path, json!({"otp": "short"})).await, 400, "otp: ");
    assert_error(&root.post(path, json!({"pgp_key": "a"})).await, 400, "pgp_key: ");
    let ann = PgpHolder::new("ann");
    let both = json!({"pgp_key": ann.exported, "otp": "BMjzW3wAsEzINXCM05Wbas3u9zSl"});
    assert_error(&root.post(path, both).await, 400, "not both");

    // The second uses OpenBao's newer path and a client-supplied OTP, as hvac does.
    for (path, otp) in [
        ("sys/generate-root", None),
        ("sys/generate-root-token", Some("BMjzW3wAsEzINXCM05Wbas3u9zSl")),
    ] {
        let (attempt, update) = (format!("{path}/attempt"), format!("{path}/update"));
        let begun = root
            .post(&attempt, json!({ "otp": otp }))
            .await
            .expect(200)
            .json();
        let otp = otp.unwrap_or_else(|| begun["otp"].as_str().expect("a text"));
        let nonce = &begun["nonce"];
        assert_error(&root.post(&attempt, json!({})).await, 400, "already in progress");
        let enter = async |holder: usize, key: &str, nonce: &Value| {
            let share = json!({"key": key, "nonce": nonce});
            share_holders[holder].post(&update, share).await
        };
        assert_error(&enter(0, &keys[0], &json!("another")).await, 400, "nonce");
        for (holder, key) in keys[..2].iter().enumerate() {
            enter(holder, key, nonce).await.expect(200);
        }
        assert_error(&enter(2, &keys[0], nonce).await, 400, "already entered");
        assert_eq!(read(root, &attempt).await["progress"], 2);
        let root_response = enter(2, &keys[3], nonce).await.expect(200).json();
        assert_eq!(root_response["complete"], true);
        let encoded = root_response["data"]["encoded_token"].as_str().expect("a text");
        let token = STANDARD_NO_PAD.decode(encoded).expect("base64");
        let token: Vec<u8> = token
            .iter()
            .zip(otp.bytes())
            .map(|(byte, other)| byte ^ other)
            .collect();
        let token = String::from_utf8(token).expect("a token is text");
        let lookup = root
            .with(&token)
            .get("auth/token/lookup-self")
            .await
            .expect(200)
            .json();
        assert_eq!(lookup["data"]["policies"], json!(["root"]));
        let decoded = share_holders[0]
            .post("sys/decode-token", json!({"encoded_token": encoded, "otp": otp}))
            .await;
        assert_eq!(decoded.expect(200).json()["data"]["token"], token.as_str());
        assert_eq!(read(root, &attempt).await["started"], false);
    }

    // Encrypt the root token to a PGP key.
    let begun = root.post(path, json!({"pgp_key": ann.exported})).await;
    let begun = begun.expect(200).json();
    assert_eq!(
        (&begun["pgp_fingerprint"], &begun["otp"]),
        (&json!(ann.fingerprint), &json!(""))
    );
    let mut root_response = Value::Null;
    for key in &keys[..3] {
        let entered = json!({"key": key, "nonce": begun["nonce"]});
        root_response = put_without_token(root, "sys/generate-root/update", entered)
            .await
            .expect(200)
            .json();
    }
    assert_eq!(root_response["pgp_fingerprint"], ann.fingerprint);
    let token = ann.decrypt(root_response["encoded_token"].as_str().expect("a text"));
    root.with(&token).get("auth/token/lookup-self").await.expect(200);

    root.post(path, json!({})).await.expect(200);
    root.delete(path).await.expect(204);
    assert_eq!(read(root, path).await["started"], false);
}

/// Rekeys and returns the new unseal keys. They work immediately, and the old ones stop working.
async fn rekey_unseal_keys(root: &Vault, keys: &[String]) -> Vec<String> {
    let (init, update) = ("sys/rekey/init", "sys/rekey/update");
    let body = json!({"secret_shares": 3, "secret_threshold": 2});
    assert_error(
        &put_without_token(root, init, body.clone()).await,
        403,
        "permission denied",
    );
    for (wrong, named) in [
        (
            json!({"secret_shares": 2, "secret_threshold": 3}),
            "secret_threshold",
        ),
        (
            json!({"secret_shares": 1, "secret_threshold": 1, "pgp_keys": ["a"]}),
            "pgp_keys",
        ),
        (
            json!({"secret_shares": 1, "secret_threshold": 1, "backup": true}),
            "backup: unseal keys are never stored",
        ),
        (
            json!({"secret_shares": 1, "secret_threshold": 1, "after_leak": true}),
            "after_leak: it requires `require_verification`",
        ),
    ] {
        assert_error(&root.post(init, wrong).await, 400, named);
    }
    let begun = root.post(init, body).await.expect(200).json();
    let progress = ["started", "t", "n", "progress", "required"].map(|field| begun[field].clone());
    assert_eq!(progress, [json!(true), json!(2), json!(3), json!(0), json!(3)]);
    let enter =
        async |key: &str| put_without_token(root, update, json!({"key": key, "nonce": begun["nonce"]})).await;
    for key in &keys[..2] {
        enter(key).await.expect(200);
    }
    assert_eq!(read(root, init).await["progress"], 2);
    let rekey_response = enter(&keys[2]).await.expect(200).json();
    assert_eq!(
        (
            &rekey_response["complete"],
            &rekey_response["verification_required"]
        ),
        (&json!(true), &json!(false))
    );
    let new = texts(&rekey_response["keys"]);
    assert_eq!(new.len(), 3);

    root.post("sys/seal", json!({})).await.expect(204);
    assert_error(
        &put_without_token(root, "sys/unseal", json!({"key": keys[0]})).await,
        400,
        "does not belong to the current",
    );
    unseal(root, &new).await;
    assert_error(
        &root.get("sys/rekey/backup").await,
        400,
        "no backed-up keys found",
    );
    root.delete("sys/rekey/backup").await.expect(204);
    assert_error(
        &root.get("sys/rekey-recovery-key/init").await,
        400,
        "recovery keys",
    );
    new
}

/// Rekeys through OpenBao's newer paths, for five PGP keys and with verification. The new keys take effect
/// only once verified.
async fn rekey_with_verification(root: &Vault, keys: &[String]) -> Vec<String> {
    let people = ["ann", "ben", "cem", "dag", "eve"].map(PgpHolder::new);
    let fingerprints = json!(people.each_ref().map(|holder| &holder.fingerprint));
    let body = json!({
        "secret_shares": 5,
        "secret_threshold": 3,
        "require_verification": true,
        "pgp_keys": people.each_ref().map(|holder| &holder.exported),
    });
    let begin = async || {
        let begun = root.post("sys/rotate/root/init", body.clone()).await.expect(200);
        let begun = begun.json()["data"].clone();
        assert_eq!(begun["pgp_fingerprints"], fingerprints);
        begun["nonce"].clone()
    };
    begin().await;
    root.delete("sys/rotate/root/init").await.expect(204);
    assert_error(
        &root.get("sys/rotate/root/verify").await,
        400,
        "no rekey configuration",
    );
    let nonce = begin().await;
    let mut rekey_response = Value::Null;
    for key in &keys[..2] {
        let entered = json!({"key": key, "nonce": nonce});
        rekey_response = put_without_token(root, "sys/rotate/root/update", entered)
            .await
            .expect(200)
            .json()["data"]
            .clone();
    }
    assert_eq!(rekey_response["verification_required"], true);
    assert_eq!(rekey_response["pgp_fingerprints"], fingerprints);
    let new = decrypt_unseal_keys(&people, &rekey_response);

    // Nothing has changed yet, and verification can be restarted.
    let restarted = root.delete("sys/rotate/root/verify").await.expect(200).json();
    assert_ne!(restarted["nonce"], rekey_response["verification_nonce"]);
    let verify = async |key: &str| {
        let entered = json!({"key": key, "nonce": restarted["nonce"]});
        put_without_token(root, "sys/rotate/root/verify", entered).await
    };
    assert_error(&verify(&keys[0]).await, 400, "does not belong to the current");
    for key in &new[..2] {
        verify(key).await.expect(200);
    }
    let status = read(root, "sys/rotate/root/verify").await;
    assert_eq!(
        (&status["started"], &status["progress"]),
        (&json!(true), &json!(2))
    );
    assert_eq!(verify(&new[4]).await.expect(200).json()["complete"], true);
    assert_eq!(read(root, "sys/rotate/root/init").await["started"], false);
    new
}

async fn check_data_keys(root: &Vault) {
    let status = async |node| root.at(node).get("sys/key-status").await.expect(200).json()["data"].clone();
    let before = status(0).await;
    assert!(
        before["install_time"]
            .as_str()
            .is_some_and(|time| time.ends_with('Z'))
    );
    let term = |status: &Value| status["term"].as_u64().expect("a number");
    // The other nodes load a new keyring in the background.
    for rotations in 1..=30 {
        root.at(0).post("sys/rotate", json!({})).await.expect(204);
        let (second, third) = tokio::join!(status(1), status(2));
        assert_eq!([term(&second), term(&third)], [term(&before) + rotations; 2]);
    }
    let config = root.get("sys/rotate/config").await.expect(200).json();
    assert_eq!(config["data"]["enabled"], false);
    assert_error(
        &root.post("sys/rotate/config", json!({"enabled": true})).await,
        400,
        "enabled: ",
    );
}

#[tokio::test]
async fn a_cluster_with_a_key_file_reports_its_seal_type() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    let status = read(&root, "sys/seal-status").await;
    assert_eq!(
        (&status["type"], &status["initialized"], &status["sealed"]),
        (&json!("keyfile"), &json!(true), &json!(false))
    );
    assert_eq!(read(&root, "sys/init").await, json!({"initialized": true}));
    let shares = json!({"secret_shares": 5, "secret_threshold": 3});
    assert_error(
        &put_without_token(&root, "sys/init", shares.clone()).await,
        400,
        "already initialized",
    );
    assert_error(
        &put_without_token(&root, "sys/unseal", json!({"key": "a"})).await,
        400,
        "this node is unsealed by a key file",
    );
    for path in ["sys/rekey/init", "sys/generate-root/attempt"] {
        assert_error(
            &root.post(path, shares.clone()).await,
            400,
            "this cluster is unsealed by a key file",
        );
        assert_error(
            &root.get(path).await,
            400,
            "this cluster is unsealed by a key file",
        );
    }
    let leader = read(&root, "sys/leader").await;
    assert_eq!(
        (&leader["ha_enabled"], &leader["is_self"]),
        (&json!(true), &json!(true))
    );
    assert!(leader["raft_applied_index"].as_u64() > Some(0), "{leader}");

    let health = async |query: &str| {
        send(root.without_token("HEAD", &format!("sys/health?{query}")))
            .await
            .status
    };
    assert_eq!(health("sealedcode=299&activecode=201&standbyok=true").await, 201);
    assert_eq!(health("drsecondarycode=soon").await, 400);
    root.post("sys/seal", json!({})).await.expect(204);
    assert_eq!((health("").await, health("sealedcode=299").await), (503, 299));
    assert_eq!(read(&root, "sys/seal-status").await["sealed"], true);
    cluster.succeed(&["seal", "retry"]);
    assert_eq!(health("").await, 200);
}

/// Enters unseal keys until the node is unsealed.
async fn unseal(node: &Vault, keys: &[String]) {
    let mut status = Value::Null;
    for key in keys {
        status = put_without_token(node, "sys/unseal", json!({ "key": key }))
            .await
            .expect(200)
            .json();
        if status["sealed"] == false {
            assert_eq!((&status["progress"], &status["nonce"]), (&json!(0), &json!("")));
            return;
        }
    }
    panic!("it stays sealed: {status}");
}

/// Sends a PUT without a token, as a holder of only an unseal key would.
async fn put_without_token(vault: &Vault, path: &str, body: Value) -> TestResponse {
    send(vault.without_token("PUT", path).body(body.to_string())).await
}

async fn read(vault: &Vault, path: &str) -> Value {
    send(vault.without_token("GET", path)).await.expect(200).json()
}

fn texts(list: &Value) -> Vec<String> {
    let texts = list.as_array().expect("a list").iter();
    texts
        .map(|text| text.as_str().expect("a text").to_owned())
        .collect()
}

fn decode_hex(digits: &str) -> Vec<u8> {
    let digit = |at: usize| u8::from_str_radix(&digits[at..at + 2], 16).expect("two digits");
    (0..digits.len()).step_by(2).map(digit).collect()
}

#[track_caller]
fn assert_error(response: &TestResponse, status: u16, words: &str) {
    let body = response.text();
    assert!(
        response.status == status && body.contains(words),
        "{}: {body}",
        response.status
    );
}
