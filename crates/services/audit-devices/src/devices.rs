//! Enables, disables, resumes and lists audit devices. Each change is audited, and needs `audit` and `operate`.

use crate::{
    allowlist::Allowlist,
    device::{Device, DeviceSettings},
    lines, metric_definitions as metrics,
    options::{Destination, DeviceOptions},
    output::{Outputs, REJECTION_DELAY, check_location, confirmation_delay},
    permission::requiring_audit,
    progress::{Progress, ProgressStore},
};
use conclave_catalog::registry::{Draft, Record, Records};
use conclave_cluster::{
    apply::RECORDED_GAPS,
    node::Cluster,
    time::{Clocks, SystemClocks},
};
use conclave_config::Config;
use conclave_proto::audit_devices::{AuditDeviceList, AuditDeviceState, AuditDeviceStatus};
use conclave_seal::Sealer;
use conclave_service::{
    mounts::random_uuid,
    operations::{Caller, OperationError, Operations},
    stream::{StreamStart, Streams},
};
use conclave_types::name::NamespacePath;
use futures::{FutureExt, future::BoxFuture};
use std::{
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep, timeout_at},
};

/// The path under which Vault's API lists the built-in audit log.
pub const BUILT_IN_DEVICE: &str = "conclave";

/// One node's part in the cluster's audit devices. A device's path has no trailing slash here.
pub struct AuditDevices {
    pub(crate) cluster: Cluster,
    pub(crate) sealer: Arc<Sealer>,
    operations: Arc<Operations>,
    pub(crate) streams: Arc<Streams>,
    pub(crate) node_name: String,
    pub(crate) outputs: Outputs,
    allowlist: Mutex<Arc<Allowlist>>,
    request_timeout: Duration,
}

type OperationFuture<'a, T> = BoxFuture<'a, Result<T, OperationError>>;

const DEVICES_MAX: usize = 16;
const PATH_BYTES_MAX: usize = 128;
const DESCRIPTION_BYTES_MAX: usize = 1024;
/// How long the disabling of a new device waits for its first writer. That normally takes one round of the job.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(3);
const CLAIM_POLL_INTERVAL: Duration = Duration::from_millis(50);

impl AuditDevices {
    /// Also creates the metrics. `config_file` is the file from which `config` was read.
    pub fn new(
        cluster: Cluster,
        sealer: Arc<Sealer>,
        operations: Arc<Operations>,
        streams: Arc<Streams>,
        config: &Config,
        config_file: &Path,
    ) -> Arc<Self> {
        metrics::register();
        Arc::new(Self {
            cluster,
            sealer,
            operations,
            streams,
            node_name: config.node_name.clone(),
            outputs: Outputs::default(),
            allowlist: Mutex::new(Arc::new(Allowlist::new(config, config_file))),
            request_timeout: Duration::from_millis(config.limits.request_timeout_ms),
        })
    }

    /// Handles SIGHUP: applies `[audit_devices]` if the configuration is valid, and reopens each file before its next write.
    pub fn reload(&self, config: Option<&Config>) {
        let mut allowlist = Allowlist::clone(&self.allowlist());
        if let Some(config) = config {
            allowlist.section = config.audit_devices.clone();
        }
        *self.allowlist.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(allowlist);
    }

    /// Enables a device, after writing a test line to it from this node.
    pub fn enable<'a>(
        &'a self,
        caller: &'a Caller,
        path: &'a str,
        settings: DeviceSettings,
    ) -> OperationFuture<'a, ()> {
        async move {
            // An older node would neither list nor disable the device, and report success.
            if self.cluster.state_machine_version() < RECORDED_GAPS {
                return Err(OperationError::NeedsUpgrade);
            }
            check_labels(path, &settings).map_err(OperationError::Invalid)?;
            let options = DeviceOptions::parse(&settings).map_err(OperationError::Invalid)?;
            let destination = &options.destination;
            let device = Device {
                id: random_uuid(),
                settings,
                start_position: self.streams.position(StreamStart::Now)?,
                enabled_ms: SystemClocks::default().wall_ms(),
                cluster_id: self.cluster_id()?,
            };
            let subject = format!("enabling audit device {path} to {destination}");
            self.operations
                .authorize_audit_read(caller, &subject, self.deadline())
                .await?;
            check_conflicts(&*self.records().await?, path, destination)?;
            let test_result = self.test(&options).await;
            test_result
                .map_err(|reason| OperationError::Invalid(format!("node {} {reason}", self.node_name)))?;
            let add = |draft: &mut Draft<'_>| -> Result<(), OperationError> {
                let root = NamespacePath::root();
                check_conflicts(&*draft.records(&root)?, path, destination)?;
                Ok(draft.put(&root, path, &device)?)
            };
            self.operations
                .change_records(&requiring_audit(caller), &subject, add, self.deadline())
                .await
        }
        .boxed()
    }

    /// Disables a device. Its writer still tries to write the entries up to that of this change.
    pub fn disable<'a>(&'a self, caller: &'a Caller, path: &'a str) -> OperationFuture<'a, ()> {
        async move {
            let subject = format!("disabling audit device {path}");
            self.operations
                .authorize_audit_read(caller, &subject, self.deadline())
                .await?;
            self.wait_for_claim(path).await;
            let remove = |draft: &mut Draft<'_>| -> Result<(), OperationError> {
                Ok(draft.delete::<Device>(&NamespacePath::root(), path)?)
            };
            self.operations
                .change_records(&requiring_audit(caller), &subject, remove, self.deadline())
                .await
        }
        .boxed()
    }

    /// Only a node that has claimed a device writes its last entries. Nothing here may prevent the disabling.
    async fn wait_for_claim(&self, path: &str) {
        let Ok(records) = self.records().await else { return };
        let Ok(Some(device)) = records.get::<Device>(path) else {
            return;
        };
        let is_unclaimed = |progress: Progress| progress.writer.is_none() && !progress.is_failing;
        let deadline = Instant::now() + CLAIM_TIMEOUT;
        while Instant::now() < deadline
            && !self.is_paused(&device)
            && self.progress().load(&device).is_ok_and(is_unclaimed)
        {
            sleep(CLAIM_POLL_INTERVAL).await;
        }
    }

    /// Lets a device that a restore or recovery has paused continue at its position.
    pub fn resume<'a>(&'a self, caller: &'a Caller, path: &'a str) -> OperationFuture<'a, ()> {
        async move {
            let subject = "resuming an audit device";
            self.operations
                .authorize_audit_read(caller, subject, self.deadline())
                .await?;
            let adopt = |draft: &mut Draft<'_>| -> Result<(), OperationError> {
                let (root, cluster_id) = (NamespacePath::root(), self.cluster_id()?);
                let unknown =
                    || OperationError::Invalid("no audit device is enabled at this path".to_owned());
                let device = draft.get::<Device>(&root, path)?.ok_or_else(unknown)?;
                if device.cluster_id != cluster_id {
                    let device = Device::clone(&device);
                    draft.put(&root, path, &Device { cluster_id, ..device })?;
                }
                Ok(())
            };
            self.operations
                .change_records(&requiring_audit(caller), subject, adopt, self.deadline())
                .await
        }
        .boxed()
    }

    /// Whether a device is enabled at a path, in this node's applied state.
    pub async fn exists(&self, path: &str) -> Result<bool, OperationError> {
        Ok(!matches!(self.records().await?.get::<Device>(path), Ok(None)))
    }

    /// The devices in this node's applied state, sorted by path. The caller must have been authorized.
    pub async fn settings(&self) -> Result<Vec<(String, DeviceSettings)>, OperationError> {
        let devices = self.list().await?.into_iter();
        Ok(devices
            .map(|(path, device)| (path, device.settings.clone()))
            .collect())
    }

    /// The devices' progress in this node's applied state. The caller must have been authorized.
    pub fn status(&self) -> OperationFuture<'_, AuditDeviceList> {
        async move {
            let mut list = AuditDeviceList::default();
            for (path, device) in self.list().await? {
                let (progress, view) = (self.progress().load(&device)?, self.cluster.view());
                let mut status = self.describe(&path, &device, progress.clone());
                let lag = spawn_blocking(move || progress.lag(&view)).await;
                let lag =
                    lag.map_err(|_| OperationError::Damaged("the query was interrupted".to_owned()))??;
                (status.lag_entries, status.lag_ms) = (lag.entries, lag.age_ms);
                list.devices.push(status);
            }
            Ok(list)
        }
        .boxed()
    }

    pub(crate) async fn list(&self) -> Result<Vec<(String, Arc<Device>)>, OperationError> {
        devices_in(&*self.records().await?)
    }

    /// The device at a path, unless the one with this ID was disabled.
    pub(crate) async fn find(&self, path: &str, id: &str) -> Result<Option<Arc<Device>>, OperationError> {
        Ok(self
            .records()
            .await?
            .get::<Device>(path)?
            .filter(|device| device.id == id))
    }

    /// Whether this node has claimed the device.
    pub(crate) fn is_writer(&self, progress: &Progress) -> bool {
        progress.writer.as_ref() == Some(&self.node_name)
    }

    pub(crate) fn is_paused(&self, device: &Device) -> bool {
        !self
            .cluster_id()
            .is_ok_and(|cluster_id| cluster_id == device.cluster_id)
    }

    pub(crate) fn allowlist(&self) -> Arc<Allowlist> {
        self.allowlist
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    pub(crate) fn progress(&self) -> ProgressStore<'_> {
        ProgressStore::new(&self.cluster, &self.sealer)
    }

    /// Changes a device's progress, unless `change` returns false. Returns whether it did.
    pub(crate) async fn update_progress(
        &self,
        device: &Device,
        change: &(dyn Fn(&mut Progress) -> bool + Sync),
    ) -> Result<bool, OperationError> {
        // The IDs are read first: a device that had progress then, and does not exist later, was disabled.
        let (store, mut disabled_ids) = (self.progress(), self.progress().device_ids()?);
        let devices = self.list().await?;
        disabled_ids.retain(|id| !devices.iter().any(|(_, device)| device.id == *id));
        store.update(device, &disabled_ids, change, self.deadline()).await
    }

    async fn test(&self, options: &DeviceOptions) -> Result<(), String> {
        let (allowlist, destination) = (self.allowlist(), &options.destination);
        if options.skips_test {
            let check_result = match destination.clone() {
                Destination::File { path, .. } => {
                    let check = spawn_blocking(move || check_location(&path, &allowlist));
                    match timeout_at(self.deadline(), check).await {
                        Ok(Ok(result)) => result.map_err(|error| error.to_string()),
                        _ => Err("its file system does not respond".to_owned()),
                    }
                }
                _ => allowlist.check(destination),
            };
            return check_result.map_err(|reason| format!("cannot write to {destination}: {reason}"));
        }
        let output = self.outputs.open(options, allowlist.clone()).await?;
        output.write(vec![lines::test_line()], allowlist).await?;
        sleep(confirmation_delay(destination).min(REJECTION_DELAY / 5)).await;
        output.confirm().await
    }

    fn describe(&self, path: &str, device: &Device, progress: Progress) -> AuditDeviceStatus {
        let mut status = AuditDeviceStatus::default();
        status.path = format!("{path}/");
        status.kind = device.settings.kind.clone();
        status.description = device.settings.description.clone();
        status.destination = DeviceOptions::parse(&device.settings).map_or_else(
            |_| "unknown".to_owned(),
            |options| options.destination.to_string(),
        );
        status.state = match (self.is_paused(device), progress.is_failing) {
            (true, _) => AuditDeviceState::Paused,
            (false, true) => AuditDeviceState::Failing,
            (false, false) => AuditDeviceState::Active,
        };
        (status.writer, status.position) = (progress.writer, progress.position);
        (status.last_error, status.gaps) = (progress.last_error, progress.gaps);
        status.skipped_entries = progress.skipped_entries;
        status
    }

    async fn records(&self) -> Result<Arc<Records>, OperationError> {
        let root = NamespacePath::root();
        Ok(self.operations.registry().records(&root, self.deadline()).await?)
    }

    fn cluster_id(&self) -> Result<String, OperationError> {
        Ok(self
            .cluster
            .cluster_id()
            .ok_or(OperationError::NoMajority)?
            .to_string())
    }

    fn deadline(&self) -> Instant {
        Instant::now() + self.request_timeout
    }
}

/// Listing the names scans all records of the namespace, so the result is cached until a device changes.
fn devices_in(records: &Records) -> Result<Vec<(String, Arc<Device>)>, OperationError> {
    struct DeviceIndex(Vec<(String, Arc<Device>)>);
    let index = records.index_of(&[Device::KIND], || {
        let mut devices = Vec::new();
        for path in records.names::<Device>() {
            let device = records.get::<Device>(&path)?;
            devices.extend(device.map(|device| (path, device)));
        }
        Ok::<_, OperationError>(DeviceIndex(devices))
    })?;
    Ok(index.0.clone())
}

fn check_labels(path: &str, settings: &DeviceSettings) -> Result<(), String> {
    if path.len() > PATH_BYTES_MAX || path.split('/').any(|part| matches!(part, "" | "." | "..")) {
        return Err(format!(
            "the device's path must have at most {PATH_BYTES_MAX} bytes, and no empty, `.` or `..` segment"
        ));
    }
    if settings.description.len() > DESCRIPTION_BYTES_MAX {
        return Err(format!(
            "`description` is longer than {DESCRIPTION_BYTES_MAX} bytes"
        ));
    }
    Ok(())
}

fn check_conflicts(records: &Records, path: &str, destination: &Destination) -> Result<(), OperationError> {
    let devices = devices_in(records)?;
    let mut paths = devices
        .iter()
        .map(|(path, _)| path.as_str())
        .chain([BUILT_IN_DEVICE]);
    let is_nested = |outer: &str, inner: &str| Path::new(inner).starts_with(outer);
    let is_file = matches!(
        destination,
        Destination::File { .. } | Destination::StandardOutput
    );
    let mut others = devices
        .iter()
        .filter_map(|(_, device)| DeviceOptions::parse(&device.settings).ok());
    let message = if paths.any(|other| is_nested(other, path) || is_nested(path, other)) {
        "path already in use".to_owned()
    } else if is_file && others.any(|other| other.destination.to_string() == destination.to_string()) {
        "file_path already in use".to_owned()
    } else if devices.len() >= DEVICES_MAX {
        format!("the cluster has reached its limit of {DEVICES_MAX} audit devices; disable one first")
    } else {
        return Ok(());
    };
    Err(OperationError::Invalid(message))
}
