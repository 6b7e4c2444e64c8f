//! What happens to the cluster in every theme: crashes, the passing of time, and restores.

use crate::conclave::{Conclave, block_on};
use conclave_testkit::BINARY;
use std::fs;

impl Conclave {
    pub(crate) fn crash(&mut self, node: usize) {
        self.note(format!("node {node} is killed, and starts again"));
        block_on(self.cluster.kill(node));
        block_on(self.cluster.restart(node));
        self.reconnect();
    }

    /// Returns `None` if the cluster has several nodes.
    pub(crate) fn pass_hours(&mut self, hours: u32) -> Option<()> {
        (self.cluster.len() == 1).then(|| {
            self.note(format!("{hours} hours pass"));
            self.clock_offset_s += hours * 3_600;
            block_on(self.cluster.advance_clock_s(hours * 3_600));
            self.reconnect();
        })
    }

    /// Returns the file, or `None` if the cluster has several nodes.
    pub(crate) fn back_up(&self, number: u64) -> Option<String> {
        (self.cluster.len() == 1).then(|| {
            self.run(&format!("backup --output {number}.backup")).expect();
            format!("{number}.backup")
        })
    }

    pub(crate) fn restore(&mut self, file: &str) {
        block_on(self.cluster.kill(0));
        let node = self.cluster.node(0);
        fs::remove_dir_all(&node.data_dir).expect("the data is removed");
        self.tool(
            *BINARY,
            &format!(
                "restore {file} --keep-credentials --config {}",
                node.config.display()
            ),
        )
        .expect();
        self.note(format!("{file} is restored with --keep-credentials"));
        block_on(self.cluster.restart(0));
        self.reconnect();
    }
}
