//! The name and help text of the metric about the pause.

use metrics::{describe_gauge, gauge};

const PAUSED: &str = "conclave_external_effects_paused";

pub(super) fn register() {
    describe_gauge!(
        PAUSED,
        "1 while this node issues, renews, drops and rotates nothing for the cluster's database and AWS mounts; NaN while it cannot tell"
    );
    set_paused(None);
}

pub(super) fn set_paused(is_paused: Option<bool>) {
    gauge!(PAUSED).set(is_paused.map_or(f64::NAN, f64::from));
}
