//! Read latency of the CRUD API compared with the setec API, with and without a policy decision point. It
//! sends sequential requests to an idle node: `make test TEST="--test product crud::latency -- --ignored
//! --nocapture"`

use super::caller::{Crud, Provider};
use conclave_testkit::{
    TestCluster,
    setec::Setec,
    stand_in::{MockProviderServer, Reply},
};
use serde_json::json;
use std::time::{Duration, Instant};

const URI: &str = "openbao+kv2://secret/app/api";
const ROUND: usize = 500;
const ROUNDS: usize = 5;

#[tokio::test]
#[ignore = "a measurement, which needs an idle host"]
async fn a_crud_read_is_not_much_slower_than_a_setec_read() {
    let provider = Provider::start().await;
    let point = MockProviderServer::start(|_| async { Reply::of(json!({ "decision": true })) }).await;
    for decision_point in [None, Some(&point.url)] {
        let authority = provider.ca_file().to_string_lossy();
        let mut cluster = TestCluster::builder()
            .nodes(3)
            .production()
            .setting("crud.issuer", provider.url())
            .setting("crud.provider_authority", &authority)
            .setting("limits.requests_per_s_per_principal", "1000000")
            .grant("jwt:ann", &["get", "info", "put", "activate"], &["*"]);
        if let Some(url) = decision_point {
            cluster = cluster.setting("crud.decision_point", url);
        }
        let cluster = cluster.start().await;
        let leader = cluster.leader().await;
        let ann = Crud::anonymous(&cluster).with(&provider.token("ann")).at(leader);
        let setec = Setec::administrator(&cluster).at(leader);
        ann.write(URI, json!({ "token": "s3cret" })).await.expect(200);
        let (mut here, mut there) = (Vec::new(), Vec::new());
        // Interleave the two, so that both see the same host conditions.
        for _ in 0..ROUNDS {
            for _ in 0..ROUND {
                here.push(timed(async || ann.read(URI).await.expect(200)).await);
            }
            let get = async || setec.json("get", json!({ "Name": "app/api" })).await.expect(200);
            for _ in 0..ROUND {
                there.push(timed(&get).await);
            }
        }
        let with = if decision_point.is_some() {
            "with"
        } else {
            "without"
        };
        let (here, there) = (median(here), median(there));
        println!("{with} a decision point: /value {here:?}, setec's get {there:?}");
        // Without a decision point, the only extra work is verifying the token.
        assert!(
            decision_point.is_some() || here < there * 2,
            "{here:?} and {there:?}"
        );
    }
}

async fn timed<T>(done: impl AsyncFn() -> T) -> Duration {
    let begun = Instant::now();
    done().await;
    begun.elapsed()
}

fn median(mut times: Vec<Duration>) -> Duration {
    times.sort_unstable();
    times[times.len() / 2]
}
