//! The development cluster, installation, the Helm chart and the manual.

pub(crate) mod chart;
pub(crate) mod dev_mode;
pub(crate) mod installation;
pub(crate) mod manual;
