//! A model-based test of random key, join and device operations across the nodes. A key never admits more
//! devices than it may.

use conclave_testkit::tailscale::{Tailnet, TestDevice, id, secret};
use proptest::{collection::vec, prelude::*, strategy::ValueTree, test_runner::TestRunner};
use serde_json::{Value, json};
use std::collections::BTreeMap;

const STEPS: usize = 120;
const NAMES: usize = 4;
const DEVICES: usize = 6;

/// An operation. Its numbers select among the existing keys and devices.
#[derive(Clone, Debug)]
enum Step {
    MakeKey { reusable: bool },
    DeleteKey(usize),
    Join { key: usize, machine: usize, name: usize },
    DeleteDevice(usize),
}

/// The expected state.
#[derive(Default)]
struct Model {
    keys: Vec<Key>,
    /// The devices by ID.
    devices: BTreeMap<String, Device>,
}

struct Key {
    shown: Value,
    is_reusable: bool,
    is_used: bool,
    is_deleted: bool,
}

struct Device {
    name: String,
    /// The indexes of the key and the host that joined.
    came_by: (usize, usize),
    certificate: Value,
}

#[tokio::test]
async fn random_joins_and_deletions_match_a_model() {
    super::run(3, async |_, tailnet| run_against_model(tailnet).await).await;
}

async fn run_against_model(tailnet: &Tailnet) {
    let step = prop_oneof![
        2 => any::<bool>().prop_map(|reusable| Step::MakeKey { reusable }),
        1 => any::<usize>().prop_map(Step::DeleteKey),
        8 => (any::<usize>(), 0..DEVICES, 0..NAMES)
            .prop_map(|(key, machine, name)| Step::Join { key, machine, name }),
        2 => any::<usize>().prop_map(Step::DeleteDevice),
    ];
    let steps = vec(step, STEPS).new_tree(&mut TestRunner::default());
    let steps = steps.expect("steps").current();
    let machines: Vec<TestDevice> = (0..DEVICES).map(|_| TestDevice::new("")).collect();
    let mut model = Model::default();
    for (position, step) in steps.iter().enumerate() {
        // A failure prints the steps that led to it.
        let so_far = || format!("{:?}", &steps[..=position]);
        match *step {
            Step::MakeKey { reusable } => {
                let key_view = tailnet.auth_key(json!({ "reusable": reusable })).await;
                model.keys.push(Key {
                    shown: key_view,
                    is_reusable: reusable,
                    is_used: false,
                    is_deleted: false,
                });
            }
            Step::DeleteKey(chosen) => {
                let Some(key) = pick_mut(&mut model.keys, chosen) else {
                    continue;
                };
                let path = format!("tailnet/-/keys/{}", id(&key.shown));
                let response = tailnet.delete(&path).await;
                assert!(
                    response.status == 200 || key.is_deleted,
                    "{}: {}",
                    response.text(),
                    so_far()
                );
                key.is_deleted = true;
            }
            Step::Join { key, machine, name } => {
                if model.keys.is_empty() {
                    continue;
                }
                let key = key % model.keys.len();
                let name = format!("model-{name}");
                let body = json!({
                    "key": secret(&model.keys[key].shown), "csr": machines[machine].request(), "name": name,
                });
                let response = tailnet.send_join(body).await;
                let expected = model.expected_join_status(key, machine, &name);
                assert_eq!(response.status, expected, "{}: {}", response.text(), so_far());
                if expected == 200 {
                    model.record_join(key, machine, name, &response.json(), so_far);
                }
            }
            Step::DeleteDevice(chosen) => {
                let ids: Vec<String> = model.devices.keys().cloned().collect();
                let Some(device) = ids.get(chosen % ids.len().max(1)) else {
                    continue;
                };
                tailnet.delete(&format!("device/{device}")).await.expect(200);
                model.devices.remove(device);
            }
        }
    }
    model.compare(tailnet).await;
}

impl Model {
    /// The expected status of a join.
    fn expected_join_status(&self, key: usize, machine: usize, name: &str) -> u16 {
        let (devices, key_used) = (&self.devices, &self.keys[key]);
        if devices.values().any(|device| device.came_by == (key, machine)) {
            return 200;
        }
        if key_used.is_deleted {
            return 401;
        }
        let is_taken = devices.values().any(|device| device.name == name);
        let is_spent = key_used.is_used && !key_used.is_reusable;
        if is_spent || is_taken { 409 } else { 200 }
    }

    fn record_join(
        &mut self,
        key: usize,
        machine: usize,
        name: String,
        joined: &Value,
        so_far: impl Fn() -> String,
    ) {
        let device = joined["device"].as_str().expect("an id").to_owned();
        let before = self
            .devices
            .values()
            .find(|device| device.came_by == (key, machine));
        match before {
            // A repeated join returns the same certificate.
            Some(before) => assert_eq!(before.certificate, joined["certificate"], "{}", so_far()),
            None => {
                let certificate = joined["certificate"].clone();
                let came_by = (key, machine);
                let new = Device {
                    name,
                    came_by,
                    certificate,
                };
                assert!(self.devices.insert(device, new).is_none(), "{}", so_far());
                self.keys[key].is_used = true;
            }
        }
    }

    async fn compare(&self, tailnet: &Tailnet) {
        let actual_devices = tailnet.devices().await;
        let actual_devices: BTreeMap<&str, &str> = actual_devices
            .iter()
            .map(|device| (id(device), device["hostname"].as_str().expect("a name")))
            .filter(|(_, name)| name.starts_with("model-"))
            .collect();
        let devices = self.devices.iter();
        let devices = devices.map(|(id, device)| (id.as_str(), device.name.as_str()));
        assert_eq!(actual_devices, devices.collect());
        for key in &self.keys {
            let path = format!("tailnet/-/keys/{}", id(&key.shown));
            let key_view = tailnet.get(&path).await.expect(200).json();
            let is_over = key.is_deleted || key.is_used && !key.is_reusable;
            assert_eq!(
                key_view["invalid"].as_bool().unwrap_or_default(),
                is_over,
                "{key_view}"
            );
        }
    }
}

fn pick_mut<T>(all: &mut [T], chosen: usize) -> Option<&mut T> {
    let count = all.len().max(1);
    all.get_mut(chosen % count)
}
