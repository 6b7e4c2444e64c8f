// Scheduled backups, and the size and archive of the audit log.

import { Async, Badge, Banner, Card, Cli, Properties, SafeText, Time } from "../../components";
import { formatBytes, formatDuration, formatNumber, plural, sentence } from "../../lib/format";
import type { Resource } from "../../lib/hooks";
import { command } from "../../lib/shell";
import { Meter, Path } from "../reports/ReportView";
import type { NodeStatus } from "./monitor";

type Failure = { time_ms: number; message: string } | null;

export interface BackupStatus {
  schedule: { to: string; every_ms: number; keep: number | null } | null;
  last_success: { location: string; time_ms: number; bytes: number; duration_ms: number; node: string } | null;
  last_success_unknown?: boolean;
  overdue: boolean;
  running: { started_ms: number; written_bytes: number } | null;
  last_failure: Failure;
  retention_failure: Failure;
  archive: string | null;
  archive_failure: Failure;
}

function FailureBanner({ title, failure }: { title: string; failure: Failure | undefined }) {
  if (!failure) return null;
  return (
    <Banner
      tone="danger"
      title={
        <>
          {title} <Time ms={failure.time_ms} />
        </>
      }
    >
      <SafeText text={sentence(failure.message)} />
    </Banner>
  );
}

export function Backups({ backup }: { backup: Resource<BackupStatus> }) {
  const schedule = backup.data?.schedule;
  const cli = schedule ? command("conclave", "backup", "list", schedule.to) : "conclave backup -o conclave.backup";
  return (
    <Card
      title="Backups"
      actions={
        backup.data?.overdue && (
          <Badge tone="danger" dot>
            Overdue
          </Badge>
        )
      }
      footer={<Cli command={cli} />}
    >
      <Async resource={backup} rows={2}>
        {({ last_success: last, last_success_unknown, running, last_failure, retention_failure }) => (
          <>
            <FailureBanner title="A backup failed" failure={last_failure} />
            <FailureBanner title="Deleting old backups failed" failure={retention_failure} />
            {!schedule && (
              <p class="muted">
                This node takes no scheduled backups. To turn them on, add a <code>[backup]</code> section with{" "}
                <code>to</code> and <code>every</code> to each node's configuration.
              </p>
            )}
            {(schedule || last) && (
              <Properties
                items={[
                  !!schedule && [
                    "Schedule",
                    `Every ${formatDuration(schedule.every_ms)}, keeping ${schedule.keep ?? "all"}`,
                  ],
                  !!schedule && ["Destination", <Path path={schedule.to} />],
                  [
                    "Last verified",
                    last ? (
                      <>
                        <Time ms={last.time_ms} /> by <SafeText text={last.node} />
                      </>
                    ) : last_success_unknown ? (
                      "Unknown while this node is sealed"
                    ) : (
                      "None yet"
                    ),
                  ],
                  !!last && ["Size", `${formatBytes(last.bytes)}, in ${formatDuration(last.duration_ms)}`],
                  !!running && [
                    "Running",
                    <>
                      Started <Time ms={running.started_ms} />
                    </>,
                  ],
                ]}
              />
            )}
          </>
        )}
      </Async>
    </Card>
  );
}

const AT_LIMIT: Record<string, string> = {
  "prune-oldest": "The oldest entries are pruned",
  "prune-archived": "Archived entries are pruned",
  "refuse-disclosures": "Secret reads fail",
};

export function AuditStorage({ status, backup }: { status: NodeStatus; backup: BackupStatus | undefined }) {
  const { audit_bytes, audit_limit_bytes, audit_keep_days, audit_full_in_ms, audit_archived_records } = status;
  const used = audit_bytes / audit_limit_bytes;
  return (
    <Card title="Audit log" footer={<Cli command="conclave audit limit" />}>
      <FailureBanner title="Archiving failed" failure={backup?.archive_failure} />
      <div class="stack tight">
        <div class="row numeric">
          <span class="grow">
            <span class="medium">{formatBytes(audit_bytes)}</span>{" "}
            <span class="muted">of {formatBytes(audit_limit_bytes)}</span>
          </span>
          <span class="muted">{plural(status.audit_records, "entry", "entries")} logged</span>
        </div>
        <Meter
          label="Size of the audit log"
          fraction={used}
          tone={used > 0.8 && audit_full_in_ms !== null ? "warning" : "accent"}
        />
      </div>
      <Properties
        items={[
          ["When full", AT_LIMIT[status.audit_at_limit.replace("_", "-")] ?? status.audit_at_limit],
          audit_full_in_ms !== null && ["Full in", formatDuration(audit_full_in_ms)],
          audit_keep_days > 0 && ["Maximum age", plural(audit_keep_days, "day")],
          !!backup && ["Archive", backup.archive ? <Path path={backup.archive} /> : "None on this node"],
          audit_archived_records > 0 && ["Archived", `${formatNumber(audit_archived_records)} entries`],
        ]}
      />
    </Card>
  );
}
