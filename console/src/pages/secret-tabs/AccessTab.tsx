// Who can read, write or delete a secret now, as the node's authorization code decides it.

import { Check, CircleHelp, Lock } from "lucide";
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { useReport } from "../../api/reports";
import type { SecretRef } from "../../api/secrets";
import { Button, Card, Cli, type Column, EmptyState, Icon, SafeText, Select, Table } from "../../components";
import { formatNumber } from "../../lib/format";
import { Holder, shortPrincipal } from "../audit/cells";
import { toSelection } from "../audit/filters";
import { ReportActions, ReportView } from "../reports/ReportView";
import { secretCommand, secretPath } from "../secrets/paths";
import { filtersFor, isPattern } from "./selection";
import "./secret-tabs.css";

const PAGE_ROWS = 100;

interface AccessRow {
  path: string;
  kind: string;
  who: string;
  description: string;
  permissions: string[];
  rule: string;
  condition: string;
}

const KINDS = new Map([
  ["role", "Users and roles"],
  ["group", "Groups"],
  ["entity", "Entities"],
  ["principal", "Grants"],
  ["device", "Devices"],
  ["key", "Keys"],
  ["policy", "Policies"],
  ["token", "Tokens"],
  ["unknown", "Decided elsewhere"],
]);

const permissionColumn = (header: string): Column<AccessRow> => ({
  header,
  width: "1%",
  cell: ({ kind, permissions }) => (
    <Allowed isAllowed={permissions.includes(header.toLowerCase())} isUncertain={kind === "unknown"} />
  ),
});

const twoLines = (first: ComponentChildren, second: string) => (
  <span class="two-lines">
    {first}
    {second && (
      <span class="muted small">
        <SafeText text={second} />
      </span>
    )}
  </span>
);

const COLUMNS: Column<AccessRow>[] = [
  {
    header: "Who",
    cell: ({ who, description }) => twoLines(<Holder name={shortPrincipal(who)} title={who} />, description),
  },
  ...["Read", "Write", "Delete"].map(permissionColumn),
  {
    header: "Rule",
    width: "45%",
    from: 640,
    cell: ({ rule, condition }) =>
      twoLines(
        <code>
          <SafeText text={rule} />
        </code>,
        condition,
      ),
  },
];

export function Allowed({ isAllowed, isUncertain }: { isAllowed: boolean; isUncertain?: boolean }) {
  const [label, tone] = isAllowed ? (isUncertain ? ["Maybe", "warning"] : ["Yes", "success"]) : ["No", undefined];
  return (
    <span class="allowed" data-tone={tone} role="img" aria-label={label} title={label}>
      {isAllowed && <Icon icon={isUncertain ? CircleHelp : Check} size={14} />}
    </span>
  );
}

export function AccessTab(secret: SecretRef) {
  const filters = filtersFor(secret);
  const report = useReport<AccessRow>("access", () => ({ selection: toSelection(filters, Date.now()) }), [filters]);
  const [kind, setKind] = useState("");
  const [limit, setLimit] = useState(PAGE_ROWS);
  return (
    <ReportView report={report}>
      {({ rows: all }) => {
        const order = [...KINDS.keys()];
        const rows = all
          .filter(({ path }) => !isPattern(secret) || path === secretPath(secret))
          .sort((a, b) => order.indexOf(a.kind) - order.indexOf(b.kind));
        const listed = rows.filter((row) => !kind || row.kind === kind);
        const choices = [...KINDS].flatMap(([value, label]) => {
          const count = rows.filter((row) => row.kind === value).length;
          return count > 0 || value === kind ? [{ value, label: `${label} (${formatNumber(count)})` }] : [];
        });
        return (
          <Card
            flush
            title="Who has access"
            description="Evaluated now, by the code that authorizes requests."
            actions={
              <>
                <div class="compact">
                  <Select
                    label="Kind"
                    value={kind}
                    onValue={setKind}
                    options={[{ value: "", label: `Everyone (${formatNumber(rows.length)})` }, ...choices]}
                  />
                </div>
                <ReportActions
                  name="access"
                  report={report}
                  rows={rows}
                  headings="SECRET KIND WHO DESCRIPTION CAN RULE CONDITION"
                  cells={(row) => [
                    row.path,
                    row.kind,
                    row.who,
                    row.description,
                    row.permissions.join(","),
                    row.rule,
                    row.condition,
                  ]}
                />
              </>
            }
            footer={<Cli command={secretCommand("report access", secret)} />}
          >
            <Table
              label="Who has access"
              columns={COLUMNS}
              rows={listed.slice(0, limit)}
              rowKey={(row) => JSON.stringify(row)}
              empty={
                <EmptyState icon={Lock} title="No one has access">
                  No grant or policy allows reading, writing or deleting this secret.
                </EmptyState>
              }
            />
            {listed.length > limit && (
              <div class="timeline-more">
                <Button size="small" onClick={() => setLimit(limit * 4)}>
                  Show more of {formatNumber(listed.length)}
                </Button>
              </div>
            )}
          </Card>
        );
      }}
    </ReportView>
  );
}
