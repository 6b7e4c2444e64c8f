//! The workload for the transit engine. Each client takes one key after another through its life, and retires a
//! version or revokes a token only after it has opened windows for them on every node.

use super::{SharedState, vault::pause};
use crate::{
    client::Caller,
    history::{Call, NodeResponse, Outcome, TransitCall},
};
use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};

/// The number of earlier ciphertexts that a client decrypts after each key.
const DECRYPTIONS_PER_KEY: usize = 4;

struct TransitClient<'a> {
    caller: Caller,
    shared: &'a SharedState,
    random: StdRng,
    /// One ciphertext of each key, in a version that is never retired.
    stored_ciphertexts: Vec<Ciphertext>,
}

#[derive(Clone, Copy)]
struct Ciphertext {
    key: u64,
    version: u32,
    value: u64,
}

/// Runs one client. After the last fault, it decrypts a ciphertext of each of its keys.
pub(super) async fn run(caller: Caller, shared: &SharedState, random: StdRng) {
    let mut client = TransitClient {
        caller,
        shared,
        random,
        stored_ciphertexts: Vec::new(),
    };
    let token = loop {
        if shared.is_stopped() {
            return;
        }
        if client.change(Call::Transit(TransitCall::Mount)).await.is_some()
            && let Some(token) = client.make_token().await
        {
            break token;
        }
    };
    while !shared.is_stopped() {
        client.run_key(token).await;
        for _ in 0..DECRYPTIONS_PER_KEY {
            if let Some(&ciphertext) = client.stored_ciphertexts.choose(&mut client.random) {
                let node = client.any_node();
                client.call(node, ciphertext.decryption(token)).await;
            }
        }
    }
    for ciphertext in client.stored_ciphertexts {
        let node = client.random.random_range(0..client.caller.nodes());
        client.caller.call(node, None, ciphertext.decryption(token)).await;
    }
}

impl TransitClient<'_> {
    /// Creates, rotates and uses a key. Stops at the first step that the later ones need and that fails.
    async fn run_key(&mut self, token: u64) -> Option<()> {
        let key = self.shared.new_value();
        self.change(Call::Transit(TransitCall::MakeKey { key })).await?;
        let old_ciphertext = self.encrypt(key, token).await?;
        self.change(Call::Transit(TransitCall::Rotate { key })).await?;
        let new_ciphertext = self.encrypt(key, token).await?;
        self.stored_ciphertexts.push(new_ciphertext);
        let retirement = Call::Transit(TransitCall::Retire { key });
        self.call_around(retirement, old_ciphertext.decryption(token))
            .await;

        // The first token's windows are open when the second token first uses the key.
        self.call_every_node(0, new_ciphertext.decryption(token)).await;
        let token = self.make_token().await?;
        self.call_around(Call::RevokeToken { token }, new_ciphertext.decryption(token))
            .await;
        Some(())
    }

    /// Makes a call at every node before a change, and immediately after it.
    async fn call_around(&mut self, change: Call, call: Call) {
        self.call_every_node(0, call.clone()).await;
        // The leader acknowledges a change before its followers know that it is committed.
        let leader = *self.shared.leader.borrow();
        let node = leader.unwrap_or_else(|| self.any_node());
        self.caller.call(node, None, change).await;
        self.call_every_node(node + 1, call).await;
    }

    async fn call_every_node(&mut self, first_node: usize, call: Call) {
        let nodes = self.caller.nodes();
        for node in first_node..first_node + nodes {
            self.call(node % nodes, call.clone()).await;
        }
    }

    async fn encrypt(&mut self, key: u64, token: u64) -> Option<Ciphertext> {
        let (node, value) = (self.any_node(), self.shared.new_value());
        match self
            .call(node, Call::Transit(TransitCall::Encrypt { key, token, value }))
            .await?
        {
            NodeResponse::Version { version } => Some(Ciphertext { key, version, value }),
            _ => None,
        }
    }

    async fn make_token(&mut self) -> Option<u64> {
        let token = self.shared.new_value();
        self.change(Call::MakeToken { token, uses: 0 }).await?;
        Some(token)
    }

    /// Makes a change at any node. Returns `None` unless it is acknowledged.
    async fn change(&mut self, call: Call) -> Option<()> {
        let node = self.any_node();
        (self.call(node, call).await? == NodeResponse::Done).then_some(())
    }

    async fn call(&mut self, node: usize, call: Call) -> Option<NodeResponse> {
        let outcome = self.caller.call(node, None, call).await;
        pause(&outcome, &mut self.random).await;
        match outcome {
            Outcome::Ok { answer } => Some(answer),
            Outcome::Fail { .. } | Outcome::Info { .. } => None,
        }
    }

    fn any_node(&mut self) -> usize {
        self.random.random_range(0..self.caller.nodes())
    }
}

impl Ciphertext {
    fn decryption(self, token: u64) -> Call {
        let Self { key, version, value } = self;
        Call::Transit(TransitCall::Decrypt {
            key,
            token,
            version,
            value,
        })
    }
}
