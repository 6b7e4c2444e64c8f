//! Restarts, failures that stop the node, shutdown and metrics, on a paused clock.

use super::*;
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use std::sync::Mutex;
use tokio::{task::spawn_blocking, time::timeout};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);

const RUNNING: &str = "conclave_task_running";
const FAILURES: &str = "conclave_task_failures_total";
const LAST_SUCCESS_TIME: &str = "conclave_task_last_success_timestamp_seconds";

/// The times at which a task was started.
#[derive(Clone, Default)]
struct Starts(Arc<Mutex<Vec<Instant>>>);

impl Starts {
    /// A restarting task. `body` gets the number of earlier starts.
    fn task(&self, body: fn(usize) -> TaskFuture) -> Task {
        let starts = self.clone();
        Task::restarting("test", move || {
            let earlier_starts = starts.count();
            starts.0.lock().unwrap().push(Instant::now());
            body(earlier_starts)
        })
    }

    fn count(&self) -> usize {
        self.0.lock().unwrap().len()
    }

    fn gaps_ms(&self) -> Vec<u128> {
        let times = self.0.lock().unwrap();
        let gaps = times.windows(2).map(|pair| pair[1] - pair[0]);
        gaps.map(|gap| gap.as_millis()).collect()
    }
}

fn panics_after(duration: Duration) -> TaskFuture {
    Box::pin(async move {
        sleep(duration).await;
        panic!("a planted panic")
    })
}

fn panics() -> TaskFuture {
    Box::pin(async { panic!("a planted panic") })
}

fn returns() -> TaskFuture {
    Box::pin(future::ready(()))
}

fn runs_forever() -> TaskFuture {
    Box::pin(future::pending())
}

/// Starts a task under a new supervisor, with metrics of its own.
fn supervise(task: Task) -> (Supervisor, PrometheusHandle) {
    let (supervisor, recorder) = (Supervisor::new(), PrometheusBuilder::new().build_recorder());
    metrics::with_local_recorder(&recorder, || supervisor.spawn(task));
    (supervisor, recorder.handle())
}

fn value(metrics: &PrometheusHandle, name: &str) -> Option<f64> {
    let (text, series) = (metrics.render(), format!("{name}{{task=\"test\"}} "));
    text.lines()
        .find_map(|line| line.strip_prefix(&series)?.parse().ok())
}

#[tokio::test(start_paused = true)]
async fn a_panicked_task_is_restarted_and_counted() {
    let task = Starts::default().task(|start| if start == 0 { panics() } else { runs_forever() });
    let (supervisor, metrics) = supervise(task);
    let values = || [RUNNING, FAILURES].map(|name| value(&metrics, name));
    assert_eq!(values(), [Some(1.0), Some(0.0)]);
    sleep(RESTART_PAUSE_MIN / 2).await;
    assert_eq!(values(), [Some(0.0), Some(1.0)]);
    sleep(HOUR).await;
    assert_eq!(values(), [Some(1.0), Some(1.0)]);
    assert_eq!(supervisor.critical_failure(), None);
}

#[tokio::test(start_paused = true)]
async fn pauses_double_up_to_the_limit() {
    let starts = Starts::default();
    supervise(starts.task(|_| panics()));
    sleep(HOUR).await;
    let gaps_ms = starts.gaps_ms();
    assert_eq!(gaps_ms[..3], [200, 400, 800]);
    assert_eq!(gaps_ms[10..13], [204_800, 300_000, 300_000]);
}

#[tokio::test(start_paused = true)]
async fn a_long_run_resets_the_pause() {
    let starts = Starts::default();
    supervise(starts.task(|start| match start {
        0 | 1 => panics(),
        2 => panics_after(HEALTHY_RUN),
        _ => runs_forever(),
    }));
    sleep(HOUR).await;
    assert_eq!(starts.gaps_ms(), [200, 400, HEALTHY_RUN.as_millis() + 200]);
}

#[tokio::test(start_paused = true)]
async fn a_panic_while_creating_the_future_is_a_failure() {
    let starts = Starts::default();
    supervise(starts.task(|start| {
        assert!(start > 0, "a planted panic");
        runs_forever()
    }));
    sleep(HOUR).await;
    assert_eq!(starts.count(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_return_is_a_failure_unless_the_task_may_finish() {
    let body: fn(usize) -> TaskFuture = |start| if start == 0 { returns() } else { runs_forever() };
    let (_, endless) = supervise(Starts::default().task(body));
    let (_, finite) = supervise(Starts::default().task(body).may_finish());
    sleep(HOUR).await;
    let values = |metrics: &PrometheusHandle| [RUNNING, FAILURES].map(|name| value(metrics, name));
    assert_eq!(values(&endless), [Some(1.0), Some(1.0)]);
    assert_eq!(values(&finite), [Some(0.0), Some(0.0)]);
}

#[tokio::test(start_paused = true)]
async fn the_first_failure_of_a_critical_task_is_reported_without_its_payload() {
    for (body, cause) in [(panics(), "panicked"), (returns(), "returned unexpectedly")] {
        let (supervisor, metrics) = supervise(Task::critical("test", body));
        supervisor.spawn(Task::critical("later", panics_after(SECOND)));
        let failure = timeout(HOUR, supervisor.wait_for_critical_failure()).await;
        let failure = failure.unwrap();
        assert_eq!(failure.to_string(), format!("the background task test {cause}"));
        sleep(HOUR).await;
        assert_eq!(supervisor.critical_failure(), Some(failure));
        assert_eq!(value(&metrics, FAILURES), Some(1.0));
    }
}

#[tokio::test]
async fn a_panic_of_a_blocking_job_can_reach_the_supervisor() {
    let body = async {
        let job = spawn_blocking(|| panic!("a planted panic"));
        job.await.unwrap_or_else(resume_panic)
    };
    let (supervisor, _) = supervise(Task::critical("test", Box::pin(body)));
    assert!(supervisor.wait_for_critical_failure().await.has_panicked);
}

#[tokio::test(start_paused = true)]
async fn a_drain_waits_for_drained_tasks_and_leaves_the_others_running() {
    let (supervisor, resource) = (Supervisor::new(), Arc::new(()));
    let (stop, handle) = (supervisor.stop_signal(), resource.clone());
    let listener = async move {
        stop.cancelled().await;
        sleep(SECOND).await;
    };
    let writer = async move {
        future::pending::<()>().await;
        drop(handle);
    };
    supervisor.spawn(Task::critical("listener", Box::pin(listener)).drained());
    supervisor.spawn(Task::critical("writer", Box::pin(writer)));

    let started_at = Instant::now();
    timeout(HOUR, supervisor.drain()).await.unwrap();
    assert_eq!(started_at.elapsed(), SECOND);
    assert_eq!(Arc::strong_count(&resource), 2);

    supervisor.cancel_remaining();
    sleep(SECOND).await;
    assert_eq!(Arc::strong_count(&resource), 1);
    assert_eq!(supervisor.critical_failure(), None);
}

#[tokio::test(start_paused = true)]
async fn after_the_signal_only_tasks_that_are_not_drained_restart() {
    let (drained, other) = (Starts::default(), Starts::default());
    let body: fn(usize) -> TaskFuture = |start| if start == 0 { panics() } else { runs_forever() };
    let (supervisor, _) = supervise(drained.task(body).drained());
    supervisor.spawn(other.task(body));
    sleep(RESTART_PAUSE_MIN / 2).await;

    let started_at = Instant::now();
    timeout(HOUR, supervisor.drain()).await.unwrap();
    assert_eq!(started_at.elapsed(), Duration::ZERO);
    sleep(HOUR).await;
    assert_eq!((drained.count(), other.count()), (1, 2));
}

#[tokio::test(start_paused = true)]
async fn only_a_task_with_rounds_exports_its_last_success() {
    let body: fn(usize) -> TaskFuture = |_| {
        Box::pin(async {
            record_success();
            runs_forever().await
        })
    };
    let (_, with_rounds) = supervise(Starts::default().task(body).with_rounds());
    let (_, without_rounds) = supervise(Starts::default().task(body));
    record_success();
    assert_eq!(value(&with_rounds, LAST_SUCCESS_TIME), Some(0.0));
    sleep(SECOND).await;
    assert!(value(&with_rounds, LAST_SUCCESS_TIME) > Some(0.0));
    assert_eq!(value(&without_rounds, LAST_SUCCESS_TIME), None);
}

#[tokio::test(start_paused = true)]
async fn a_standalone_task_restarts_until_its_owner_is_dropped() {
    let starts = Starts::default();
    let owner = Arc::new(starts.clone());
    spawn_standalone("test", &owner, |starts| {
        starts.0.lock().unwrap().push(Instant::now());
        panics()
    });
    sleep(RESTART_PAUSE_MIN * 2).await;
    drop(owner);
    sleep(HOUR).await;
    assert_eq!(starts.count(), 2);
}
