// What an identity read and changed, as a checklist of the secrets to rotate.

import {
  Circle,
  CircleCheck,
  CircleHelp,
  Eye,
  KeyRound,
  ListFilter,
  Pencil,
  Radar,
  RefreshCw,
  ShieldCheck,
} from "lucide";
import { useLayoutEffect, useMemo, useState } from "preact/hooks";
import { printedPath } from "../../api/names";
import { type RunningReport, useReport } from "../../api/reports";
import {
  Badge,
  Banner,
  Button,
  Card,
  type Column,
  EmptyState,
  Field,
  Icon,
  Input,
  SafeText,
  Select,
  Stat,
  Table,
  Time,
  type Tone,
} from "../../components";
import { formatNumber, plural } from "../../lib/format";
import { visibleText } from "../../lib/invisible";
import { href, setQuery, useRoute } from "../../lib/router";
import { command, option } from "../../lib/shell";
import { ActionBadge, Holder, shortPrincipal } from "../audit/cells";
import { hasGaps } from "../audit/entry";
import { PERIODS, withValue } from "../audit/FilterBar";
import { ALL_TIME, CREDENTIAL_ERROR, looksLikeCredential, toSelection } from "../audit/filters";
import { secretHref } from "../secrets/paths";
import { AcmeCard, CertificatesCard, isAcmeCredential, isCertificate } from "./CertificatesCard";
import { type ChecklistItem, type ExposureRow, isCaKeyCopy, isKeyCopy, toChecklist } from "./checklist";
import { Meter, Path, ReportActions, ReportView, timeCell } from "./ReportView";

const STATES: Record<string, [label: string, tone: Tone]> = {
  active: ["Still active", "danger"],
  "same-value": ["Same value is active", "danger"],
  "unchanged-fields": ["Partly replaced", "danger"],
  staged: ["In a staged version", "danger"],
  "not-permitted": ["Unknown: no read access", "warning"],
  "version-destroyed": ["Unknown: version destroyed", "warning"],
  unknown: ["May still be active", "warning"],
  "no-active-version": ["No active version", "neutral"],
  inactive: ["Replaced", "success"],
  recoverable: ["Deleted, can be restored", "neutral"],
  destroyed: ["Destroyed", "neutral"],
};

const CREDENTIAL_STATUSES: Record<string, [label: string, tone: Tone]> = {
  valid: ["Still valid", "danger"],
  invalid: ["No longer valid", "neutral"],
  unknown: ["May be valid", "warning"],
};

const mustRevoke = ({ credential_status: status }: ExposureRow) => status !== undefined && status !== "invalid";

function describeFields({ exposedFields, nonSecretFields }: ChecklistItem): string {
  const marked = nonSecretFields.map((field) => `${field} (marked not secret)`);
  return [...exposedFields, ...marked].join(", ");
}

const CHECKLIST_COLUMNS: Column<ChecklistItem>[] = [
  {
    header: "Secret",
    cell: ({ path, printedName, mustRotate }) => (
      <span class="row checklist-item" data-tone={mustRotate ? "neutral" : "success"}>
        <Icon icon={mustRotate ? Circle : CircleCheck} />
        <span class="visually-hidden">{mustRotate ? "To rotate:" : "Done:"}</span>
        <span class="truncate">
          <Path path={printedName ?? printedPath(path)} />
        </span>
      </span>
    ),
  },
  {
    header: "Exposed value",
    width: "var(--status-width)",
    cell: ({ state }) => (
      <Badge tone={STATES[state]?.[1]} dot>
        {STATES[state]?.[0] ?? state}
      </Badge>
    ),
  },
  {
    header: "Unchanged fields",
    cell: (item) => (
      <span class="truncate" title={visibleText(describeFields(item))}>
        <SafeText text={describeFields(item)} />
      </span>
    ),
  },
  {
    header: "Versions read",
    width: "130px",
    from: 900,
    cell: ({ versions }) => versions.map((version) => `v${version}`).join(", "),
  },
  {
    header: "Reads",
    width: "80px",
    align: "right",
    from: 900,
    cell: ({ reads }) => <span class="numeric">{formatNumber(reads)}</span>,
  },
  {
    header: "Last read",
    width: "130px",
    align: "right",
    from: 640,
    cell: ({ lastMs }) => (
      <span class="muted">
        <Time ms={lastMs} />
      </span>
    ),
  },
];

const ACTIVITY_COLUMNS: Column<ExposureRow>[] = [
  { header: "Kind", width: "110px", from: 640, cell: ({ kind }) => kind },
  { header: "Action", width: "120px", cell: ({ action }) => <ActionBadge action={action} /> },
  {
    header: "Target",
    cell: ({ path, current_path, printed_name, version, detail, principal }) => (
      <span class="audit-target" title={detail ?? undefined}>
        {path && (
          <a href={secretHref(current_path ?? path)}>
            <Path path={current_path ? printedPath(current_path) : (printed_name ?? path)} />
          </a>
        )}
        {path && version !== null && <span class="muted small">v{version}</span>}
        {!path && !detail && <Holder name={shortPrincipal(principal)} />}
        {detail && (
          <span class={path ? "muted" : undefined}>
            <SafeText text={detail} />
          </span>
        )}
      </span>
    ),
  },
  {
    header: "Status",
    width: "150px",
    cell: ({ credential_status: status, explanation }) =>
      status && (
        <span title={explanation}>
          <Badge tone={CREDENTIAL_STATUSES[status]?.[1]} dot>
            {CREDENTIAL_STATUSES[status]?.[0] ?? status}
          </Badge>
        </span>
      ),
  },
  {
    header: "Times",
    width: "80px",
    align: "right",
    from: 900,
    cell: ({ count }) => <span class="numeric">{formatNumber(count)}</span>,
  },
  {
    header: "Last",
    width: "130px",
    align: "right",
    from: 640,
    cell: ({ last_ms }) => (
      <span class="muted">
        <Time ms={last_ms} />
      </span>
    ),
  },
];

export function exposureCommand(query: URLSearchParams): string {
  return command(
    "conclave",
    "report",
    "exposure",
    option("--since", query.get("since")),
    identityOperand(query.get("identity") || "IDENTITY"),
  );
}

const identityOperand = (identity: string) => (identity.startsWith("-") ? ["--", identity] : identity);

export function ExposureReport() {
  const { query } = useRoute();
  const [identity, since] = [query.get("identity") ?? "", query.get("since") || undefined];
  const [draft, setDraft] = useState(identity);
  useLayoutEffect(() => setDraft(identity), [identity]);
  const isCredential = looksLikeCredential(draft);
  const [runCount, setRunCount] = useState(0);
  return (
    <>
      <form
        class="report-options"
        onSubmit={(event) => {
          event.preventDefault();
          if (isCredential) return;
          setQuery({ identity: draft.trim() }, { replace: false });
          if (draft.trim() === identity) setRunCount(runCount + 1);
        }}
      >
        <Field label="Identity" error={isCredential ? CREDENTIAL_ERROR : undefined}>
          <Input
            value={draft}
            onValue={setDraft}
            placeholder="user:ada, role:ci, device:build-1, or a token's accessor"
            required
          />
        </Field>
        <Field label="Period">
          <Select
            value={since ?? ALL_TIME}
            options={withValue(PERIODS, since ?? ALL_TIME)}
            onValue={(value) => setQuery({ since: value !== ALL_TIME && value })}
          />
        </Field>
        <Button type="submit" variant="primary">
          Run report
        </Button>
      </form>
      {identity ? (
        <Result key={runCount} identity={identity} since={since} />
      ) : (
        <Card flush>
          <EmptyState icon={Radar} tone="accent" title="Find out what to rotate">
            When a token leaks or a person leaves, enter the identity. You get every secret that it read, also with
            tokens that it created, and whether that value is still active.
          </EmptyState>
        </Card>
      )}
    </>
  );
}

function Result({ identity, since }: { identity: string; since: string | undefined }) {
  const report = useReport<ExposureRow>(
    "exposure",
    () => ({ selection: toSelection({ identity, since }, Date.now()) }),
    [identity, since],
  );
  const entriesHref = href("/audit", { identity, view: "all", since: since ?? ALL_TIME });
  return (
    <ReportView report={report}>
      {(data) =>
        data.rows.length > 0 ? (
          <Findings rows={data.rows} isIncomplete={hasGaps(data.coverage)} report={report} entriesHref={entriesHref} />
        ) : hasGaps(data.coverage) ? (
          <Card flush>
            <EmptyState icon={CircleHelp} title="Activity unknown">
              No request of this identity was found, but the report is incomplete.
            </EmptyState>
          </Card>
        ) : (
          <Card flush>
            <EmptyState icon={Radar} title="No activity found">
              The audit log has no successful request of{" "}
              <strong>
                <SafeText text={identity} />
              </strong>{" "}
              in this period. Check the spelling.
            </EmptyState>
          </Card>
        )
      }
    </ReportView>
  );
}

function Findings({
  rows,
  isIncomplete,
  report,
  entriesHref,
}: {
  rows: ExposureRow[];
  isIncomplete: boolean;
  report: RunningReport<ExposureRow>;
  entriesHref: string;
}) {
  const checklist = useMemo(() => toChecklist(rows), [rows]);
  const activity = useMemo(
    () =>
      rows
        .filter(({ kind }) => kind !== "read")
        .sort(
          (a, b) =>
            Number(mustRevoke(b)) - Number(mustRevoke(a)) ||
            Number(b.kind === "credential") - Number(a.kind === "credential"),
        ),
    [rows],
  );
  const [acme, certificates, others] = useMemo(
    () => [
      activity.filter(isAcmeCredential),
      activity.filter(isCertificate),
      activity.filter((row) => !isCertificate(row) && !isAcmeCredential(row)),
    ],
    [activity],
  );
  const openCount = checklist.filter((item) => item.mustRotate).length;
  const doneCount = checklist.length - openCount;
  const countOf = (kind: string) => activity.reduce((sum, row) => sum + (row.kind === kind ? row.count : 0), 0);
  const formatCount = (count: number) => {
    if (!isIncomplete) return formatNumber(count);
    return count > 0 ? `${formatNumber(count)}+` : "Unknown";
  };
  const cardsToRevokeIn = [
    acme.some(mustRevoke) && "ACME",
    certificates.some(mustRevoke) && "Certificates",
    others.some(mustRevoke) && "Other activity",
  ].filter(Boolean);
  const doneTone = isIncomplete ? "warning" : "success";
  return (
    <>
      {cardsToRevokeIn.length > 0 && (
        <Banner tone="warning" title="Some of its credentials are still valid">
          Revoke those that are marked under {cardsToRevokeIn.join(" and ")}.
        </Banner>
      )}
      {rows.some(isCaKeyCopy) && (
        <Banner tone="danger" title="This identity has a copy of a CA's key">
          It can sign certificates that no report shows. Replace the CA, and revoke it at its parent or remove it from
          all trust stores.
        </Banner>
      )}
      {countOf("backup") > 0 && (
        <Banner tone="danger" title={`This identity took ${plural(countOf("backup"), "backup")}`}>
          Together with a seal key, a backup discloses every secret.
        </Banner>
      )}
      {rows.some((row) => row.must_rotate && isKeyCopy(row)) && (
        <Banner tone="danger" title="This identity has a copy of a transit key">
          Rotating it is not enough. Also rewrap its data, and trim the versions in the checklist.
        </Banner>
      )}
      <div class="stat-row">
        <Stat
          label="To rotate"
          icon={RefreshCw}
          value={formatCount(openCount)}
          tone={openCount > 0 ? "danger" : doneTone}
        />
        <Stat label="Secrets read" icon={Eye} value={formatCount(checklist.length)} />
        <Stat label="Changes" icon={Pencil} value={formatCount(countOf("change"))} />
        <Stat label="Credentials created" icon={KeyRound} value={formatCount(countOf("credential"))} />
      </div>
      <Card
        flush
        title="Rotation checklist"
        description="Checked off once no exposed field is in use. Also revoke the old values where they were valid."
        actions={
          <>
            {checklist.length > 0 && (
              <span class="row small muted numeric checklist-progress">
                {formatNumber(doneCount)} of {formatNumber(checklist.length)} done
                <Meter label="Secrets rotated" tone="success" fraction={doneCount / checklist.length} />
              </span>
            )}
            <ReportActions
              name="exposure"
              report={report}
              rows={rows}
              headings="KIND ACTION SECRET VERSION STATUS ROTATE TIMES LAST PRINCIPAL DETAIL"
              cells={csvCells}
            />
          </>
        }
      >
        <Table
          label="Rotation checklist"
          columns={CHECKLIST_COLUMNS}
          rows={checklist}
          rowKey={({ path }) => path}
          rowHref={({ path }) => secretHref(path)}
          windowed
          empty={
            isIncomplete ? (
              <EmptyState icon={CircleHelp} title="Reads unknown">
                No read was found, but the report is incomplete.
              </EmptyState>
            ) : (
              <EmptyState icon={ShieldCheck} tone="success" title="Nothing to rotate">
                This identity read no secret and exported no key in the period.
              </EmptyState>
            )
          }
        />
      </Card>
      {acme.length > 0 && <AcmeCard rows={acme} />}
      {certificates.length > 0 && <CertificatesCard rows={certificates} />}
      {others.length > 0 && (
        <Card
          flush
          title="Other activity"
          actions={
            <Button size="small" icon={ListFilter} href={entriesHref}>
              Audit entries
            </Button>
          }
        >
          <Table
            label="Other activity"
            columns={ACTIVITY_COLUMNS}
            rows={others}
            rowKey={(row) => JSON.stringify(row)}
            windowed
          />
        </Card>
      )}
    </>
  );
}

function csvCells(row: ExposureRow) {
  const detail = [row.current_path && `now ${row.current_path}`, row.detail, row.explanation]
    .filter(Boolean)
    .join("; ");
  const status = row.status ?? row.credential_status;
  const remedy = row.must_rotate ? "yes" : mustRevoke(row) ? "revoke" : "no";
  return [
    row.kind,
    row.action,
    row.path,
    row.version,
    status,
    status && remedy,
    row.count,
    timeCell(row.last_ms),
    row.principal,
    detail,
  ];
}
