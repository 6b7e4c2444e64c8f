// The cluster's health. All that changes by the second comes from one stream, so an open tab does not fill the audit log.

import { Activity, CircleAlert, Crown, DatabaseBackup, RotateCw, Server, TriangleAlert } from "lucide";
import { useEffect, useState } from "preact/hooks";
import { native } from "../../api/client";
import { describeNode, useSession } from "../../api/session";
import type { StreamState } from "../../api/streams";
import {
  Badge,
  Banner,
  Button,
  Card,
  Denied,
  ErrorState,
  Icon,
  Loading,
  Page,
  SafeText,
  Stat,
  Time,
} from "../../components";
import { formatBytes, formatTime, plural, sentence } from "../../lib/format";
import { useResource } from "../../lib/hooks";
import { href } from "../../lib/router";
import { NEEDS_OPERATE } from "../access/permissions";
import { AuditDevices } from "./AuditDevices";
import { AuditStorage, type BackupStatus, Backups } from "./Backups";
import { type ClusterState, type Monitor, type Problem, useMonitor } from "./monitor";
import { Nodes, nodeHealth } from "./Nodes";
import { RunbookButton, RunbookDialog } from "./Runbook";
import { SealSlots } from "./SealSlots";
import { formatLatency, formatRate, Traffic } from "./Traffic";
import "../secret-tabs/secret-tabs.css";
import "./cluster.css";

/** Otherwise the last backup would seem ever older in an open tab. Each refresh is audited. */
const BACKUP_REFRESH_MS = 900_000;

const DESCRIPTION = "Nodes, traffic, seal, backups and audit devices.";

const CLI = [
  { label: "Show each node's status", command: "conclave status" },
  { label: "List the members and their lag", command: "conclave cluster list" },
  { label: "Check for problems", command: "conclave doctor" },
  { label: "Unseal a node", command: "conclave seal unseal --addresses https://NODE:8200" },
];

export function ClusterPage() {
  if (useSession().caller.can_operate) return <Overview />;
  return (
    <Page title="Cluster" description={DESCRIPTION}>
      <Card flush>
        <Denied>{NEEDS_OPERATE}</Denied>
      </Card>
    </Page>
  );
}

function Overview() {
  const [attempt, setAttempt] = useState(0);
  const refresh = () => setAttempt(attempt + 1);
  const monitor = useMonitor(attempt);
  const { stream, cluster } = monitor;
  const failure = "error" in stream ? stream.error : undefined;
  return (
    <Page
      title="Cluster"
      description={DESCRIPTION}
      badges={cluster && <HealthBadge stream={stream} problems={cluster.problems} />}
      cli={CLI}
      actions={<Button icon={RotateCw} label="Refresh" onClick={refresh} />}
    >
      {failure && <Outage error={failure} receivedMs={monitor.receivedMs} />}
      {cluster ? (
        <div class={`stack ${failure ? "outdated" : ""}`}>
          <Details monitor={monitor} cluster={cluster} attempt={attempt} />
        </div>
      ) : (
        <Card flush>
          {failure ? <ErrorState error={failure} onRetry={refresh} denied={NEEDS_OPERATE} /> : <Loading rows={8} />}
        </Card>
      )}
      <RunbookDialog />
    </Page>
  );
}

function HealthBadge({ stream, problems }: { stream: StreamState; problems: Problem[] }) {
  const isCritical = problems.some(({ severity }) => severity === "critical");
  return (
    <span role="status" aria-label="Health">
      {stream.kind !== "open" ? (
        <Badge tone="warning" dot>
          {stream.kind === "failed" ? "Disconnected" : "Reconnecting"}
        </Badge>
      ) : problems.length === 0 ? (
        <Badge tone="success" dot>
          Healthy
        </Badge>
      ) : (
        <Badge tone={isCritical ? "danger" : "warning"} dot>
          {plural(problems.length, "problem")}
        </Badge>
      )}
    </span>
  );
}

/** A session works only at an unsealed node with a quorum. The node's state needs no session, and tells which it lacks. */
function Outage({ error, receivedMs }: { error: Error; receivedMs: number | undefined }) {
  const { data: node, reload } = useResource(describeNode, []);
  // Each attempt to reconnect gives a new error.
  useEffect(reload, [error]);
  const age = receivedMs !== undefined && ` The figures below are from ${formatTime(receivedMs)}.`;
  if (node?.state === "sealed") {
    return (
      <Banner
        tone="danger"
        title={
          <>
            <SafeText text={node.node_name} /> is sealed
          </>
        }
        action={
          <Button size="small" href={href("/unseal")}>
            Unseal
          </Button>
        }
      >
        It rejects requests until it is unsealed.{age}
      </Banner>
    );
  }
  if (node?.state === "no_quorum") {
    return (
      <Banner
        tone="danger"
        title={
          <>
            <SafeText text={node.node_name} /> has no quorum
          </>
        }
        action={<RunbookButton runbook="#quorum-is-lost" />}
      >
        It cannot check sessions or tokens. <code>conclave status</code> still works with a client certificate.{age}
      </Banner>
    );
  }
  return age ? (
    <Banner tone="warning">
      <SafeText text={sentence(error.message)} />
      {age}
    </Banner>
  ) : null;
}

function Details({ monitor, cluster, attempt }: { monitor: Monitor; cluster: ClusterState; attempt: number }) {
  const { status, nodes, problems } = cluster;
  // These requests are audited, so they are repeated when a problem with their subject starts or ends.
  const revision = (subject: RegExp) =>
    [
      attempt,
      status.node_name,
      ...new Set(problems.map(({ alert }) => alert).filter((alert) => subject.test(alert))),
    ].join();
  const backup = useResource(
    (signal) => native<BackupStatus>("backup/status", { signal }),
    [revision(/Backup|Archive/)],
    { keepPrevious: true },
  );
  const hasSchedule = !!backup.data?.schedule;
  useEffect(() => {
    if (!hasSchedule) return;
    const timer = setInterval(backup.reload, BACKUP_REFRESH_MS);
    return () => clearInterval(timer);
  }, [hasSchedule]);
  const voters = nodes.filter(({ role }) => role === "leader" || role === "follower");
  const healthyCount = nodes.filter((node) => nodeHealth(node)[1] !== "danger").length;
  const spareVotes = voters.filter((node) => node.is_reachable).length - Math.floor(voters.length / 2) - 1;
  const leader = nodes.find(({ role }) => role === "leader");
  const traffic = nodes.flatMap(({ report }) => report?.traffic ?? []);
  const latencies = traffic.flatMap(({ p99_ms }) => p99_ms ?? []);
  const last = backup.data?.last_success;
  return (
    <>
      {problems.length > 0 && <Problems problems={problems} />}
      <div class="stat-row">
        <Stat
          label="Nodes serving"
          icon={Server}
          value={`${healthyCount} of ${nodes.length}`}
          tone={healthyCount < nodes.length ? "warning" : undefined}
          hint={
            spareVotes > 0
              ? `Tolerates ${plural(spareVotes, "failure")}`
              : spareVotes < 0
                ? "No quorum"
                : "Tolerates no failure"
          }
        />
        <Stat
          label="Leader"
          icon={Crown}
          value={<SafeText text={leader?.name ?? "None"} />}
          tone={leader ? undefined : "danger"}
          hint={`Term ${status.term}`}
        />
        <Stat
          label="Requests"
          icon={Activity}
          value={formatRate(traffic.reduce((sum, sample) => sum + sample.requests_per_s, 0))}
          hint={latencies.length > 0 ? `All nodes · p99 ≤ ${formatLatency(Math.max(...latencies))}` : "All nodes"}
        />
        <Stat
          label="Last backup"
          icon={DatabaseBackup}
          value={last ? <Time ms={last.time_ms} /> : backup.data ? "None" : "—"}
          tone={backup.data?.overdue ? "danger" : undefined}
          hint={
            last
              ? `${formatBytes(last.bytes)}, verified`
              : backup.data && (backup.data.schedule ? "Scheduled" : "Not scheduled")
          }
        />
      </div>
      <Nodes nodes={nodes} ownName={status.node_name} />
      <Traffic nodeName={status.node_name} samples={monitor.samples} intervalMs={monitor.intervalMs} />
      <div class="columns cluster-cards">
        <SealSlots revision={revision(/Seal/)} />
        <Backups backup={backup} />
        <AuditStorage status={status} backup={backup.data} />
      </div>
      <AuditDevices revision={revision(/AuditDevice/)} />
    </>
  );
}

function Problems({ problems }: { problems: Problem[] }) {
  return (
    <Card flush title="Active problems">
      <ul class="problems" aria-label="Active problems">
        {problems.map(({ alert, severity, node, summary, runbook }) => (
          <li data-tone={severity === "critical" ? "danger" : "warning"}>
            <span class="timeline-icon">
              <Icon icon={severity === "critical" ? CircleAlert : TriangleAlert} size={14} />
            </span>
            <span class="two-lines grow">
              <span class="medium">
                <SafeText text={summary} />
              </span>
              <span class="muted small">
                <SafeText text={[severity, node, alert].filter(Boolean).join(" · ")} />
              </span>
            </span>
            <RunbookButton runbook={runbook} />
          </li>
        ))}
      </ul>
    </Card>
  );
}
