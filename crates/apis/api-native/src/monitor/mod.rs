//! The cluster's state, traffic and problems, as one stream.
//!
//! | module | purpose |
//! |---|---|
//! | `sampler` | the background task that samples this node's metrics and publishes its report |
//! | `members` | collects the reports of all members |
//! | `stream` | the route |

mod members;
mod sampler;
mod stream;

pub use sampler::run_sampler;
pub(super) use stream::stream;

use conclave_proto::monitor::{NodeReport, Problem};
use serde::{Deserialize, Serialize};

/// What a node tells the others about itself, as JSON. Nodes of other versions read it, so new fields need defaults.
#[derive(Serialize, Deserialize)]
struct PublishedReport {
    node: NodeReport,
    problems: Vec<Problem>,
}
