// Who uses a secret, and who still has an old version.

import { Users } from "lucide";
import { useReport } from "../../api/reports";
import type { SecretRef } from "../../api/secrets";
import { useSession } from "../../api/session";
import { Badge, Banner, Card, Cli, type Column, EmptyState, None, SafeText, Table, Time } from "../../components";
import { formatNumber, plural } from "../../lib/format";
import { href } from "../../lib/router";
import { Holder, identityFilter, shortPrincipal } from "../audit/cells";
import type { Identity } from "../audit/entry";
import { ALL_TIME, toSelection } from "../audit/filters";
import { dayCell, describeDay, ReportActions, ReportView, timeCell } from "../reports/ReportView";
import { secretCommand, secretPath } from "../secrets/paths";
import { filtersFor, isPattern } from "./selection";

interface ConsumerRow {
  path: string;
  consumer: string;
  address: string | null;
  principal: string;
  identity: Identity | null;
  version: number;
  active_version: number | null;
  reads: number;
  last_read_ms: number | null;
  last_used_day_ms: number;
}

const isOutdated = ({ version, active_version }: ConsumerRow) => version !== active_version;

const COLUMNS: Column<ConsumerRow>[] = [
  {
    header: "Consumer",
    cell: ({ consumer, principal }) => <Holder name={shortPrincipal(consumer)} title={principal} />,
  },
  {
    header: "Address",
    width: "150px",
    from: 640,
    cell: ({ address }) =>
      address ? (
        <span class="muted numeric">
          <SafeText text={address} />
        </span>
      ) : (
        <None />
      ),
  },
  {
    header: "Version",
    width: "140px",
    cell: (row) => (
      <Badge tone={isOutdated(row) ? "warning" : "success"} dot>
        v{row.version} · {isOutdated(row) ? "not active" : "active"}
      </Badge>
    ),
  },
  {
    header: "Reads",
    width: "80px",
    align: "right",
    from: 640,
    cell: ({ reads }) => <span class="numeric">{formatNumber(reads)}</span>,
  },
  {
    header: "Last read",
    width: "120px",
    align: "right",
    from: 900,
    cell: ({ last_read_ms: ms }) => (ms === null ? <None /> : <Time ms={ms} />),
  },
  { header: "Last used", width: "120px", align: "right", from: 900, cell: (row) => describeDay(row.last_used_day_ms) },
];

export function ConsumersTab(secret: SecretRef & { info?: { active: number | null } | undefined }) {
  const filters = filtersFor(secret);
  const { caller } = useSession();
  const report = useReport<ConsumerRow>("consumers", () => ({ selection: toSelection(filters, Date.now()) }), [
    filters,
    secret.info?.active,
  ]);
  return (
    <ReportView report={report}>
      {({ rows: all }) => {
        const rows = all
          .filter(({ path }) => !isPattern(secret) || path === secretPath(secret))
          .sort(
            (a, b) => Number(isOutdated(b)) - Number(isOutdated(a)) || (b.last_read_ms ?? 0) - (a.last_read_ms ?? 0),
          );
        // This session's own reveals hold no value that could fail.
        const outdatedCount = rows.filter((row) => isOutdated(row) && row.principal !== caller.principal).length;
        return (
          <>
            {outdatedCount > 0 && (
              <Banner
                tone="warning"
                title={`${plural(outdatedCount, "consumer")} last used a version that is not active`}
              >
                They may fail if you revoke the old value before they reload it.
              </Banner>
            )}
            <Card
              flush
              title="Consumers"
              description="Everyone who read or polled this secret, with the version that they got last."
              actions={
                <ReportActions
                  name="consumers"
                  report={report}
                  rows={rows}
                  headings="SECRET CONSUMER FROM VERSION ACTIVE READS LAST_READ LAST_USED"
                  cells={(row) => [
                    row.path,
                    row.consumer,
                    row.address,
                    row.version,
                    row.active_version,
                    row.reads,
                    timeCell(row.last_read_ms),
                    dayCell(row.last_used_day_ms),
                  ]}
                />
              }
              footer={<Cli command={secretCommand("report consumers", secret)} />}
            >
              <Table
                label="Consumers"
                columns={COLUMNS}
                rows={rows}
                rowKey={({ consumer, address, version }) => `${version} ${address} ${consumer}`}
                rowHref={({ principal, identity }) =>
                  href("/audit", {
                    ...filters,
                    identity: identityFilter({ principal, identity: identity ?? undefined }),
                    since: ALL_TIME,
                  })
                }
                windowed
                empty={
                  <EmptyState icon={Users} title="No consumers">
                    No read or poll of this secret is recorded.
                  </EmptyState>
                }
              />
            </Card>
          </>
        );
      }}
    </ReportView>
  );
}
