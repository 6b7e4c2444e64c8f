// Who can read, write or delete a secret now, or use a key, by person and application. The node's authorization code
// decides it.

import { ArrowRight, Check, CircleHelp, Lock } from "lucide";
import type { ComponentChildren } from "preact";
import { useMemo, useState } from "preact/hooks";
import { type RunningReport, useReport } from "../../api/reports";
import type { SecretRef } from "../../api/secrets";
import { Badge, Button, Card, Cli, type Column, Drawer, EmptyState, Icon, SafeText, Table } from "../../components";
import { formatNumber, plural } from "../../lib/format";
import { href } from "../../lib/router";
import { Holder, shortPrincipal } from "../audit/cells";
import { toSelection } from "../audit/filters";
import { ReportActions, ReportView } from "../reports/ReportView";
import { secretCommand, secretPath } from "../secrets/paths";
import { type AccessHolder, type AccessRow, permissionOf, SECTIONS, toHolders, tokenCount } from "./holders";
import { filtersFor, isPattern } from "./selection";
import "./secret-tabs.css";

const PAGE_ROWS = 50;

/** The column headers, by permission. */
type ColumnHeaders = Record<string, string>;

const SECRET_HEADERS: ColumnHeaders = { read: "Read", write: "Write", delete: "Delete" };
const KEY_HEADERS: ColumnHeaders = { use: "Use", read: "Export", write: "Change", delete: "Delete" };

/** A row that allows only using a key has no permission. The CLI shows it as `use` too. */
const withUse = (row: AccessRow): AccessRow => (row.permissions.length > 0 ? row : { ...row, permissions: ["use"] });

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

const distinct = (texts: readonly string[]) => [...new Set(texts)];

function HolderName({ holder: { name, row, rows } }: { holder: AccessHolder }) {
  const { owner, description } = row;
  const tokens = tokenCount(rows);
  const facts = [
    owner ? owner.namespace && `in namespace ${owner.namespace}` : description,
    tokens > 0 && plural(tokens, "token"),
  ];
  const title = owner ? (
    <span class="medium">
      <SafeText text={name} />
    </span>
  ) : (
    <Holder name={name} />
  );
  return twoLines(title, facts.filter(Boolean).join(" · "));
}

function Rules({ rows }: AccessHolder) {
  const [first = "", ...others] = distinct(rows.map(({ rule }) => rule));
  // A condition matters only if no other rule gives the permission without one.
  const free = new Set(rows.flatMap(({ condition, permissions }) => (condition ? [] : permissions)));
  const limited = rows.filter(({ permissions }) => permissions.some((permission) => !free.has(permission)));
  const conditions = distinct(limited.map(({ condition }) => condition)).slice(0, 3);
  const notes = [...conditions, others.length > 0 && `and ${plural(others.length, "other rule")}`];
  return twoLines(
    <code>
      <SafeText text={first} />
    </code>,
    notes.filter(Boolean).join(" · "),
  );
}

const columnsOf = (section: string, headers: ColumnHeaders): Column<AccessHolder>[] => [
  { header: section, cell: (holder) => <HolderName holder={holder} /> },
  ...Object.entries(headers).map(
    ([permission, header]): Column<AccessHolder> => ({
      header,
      width: "1%",
      cell: ({ rows }) => <Allowed {...permissionOf(rows, permission)} />,
    }),
  ),
  { header: "Rule", width: "45%", from: 640, cell: (holder) => <Rules {...holder} /> },
];

export function Allowed({ isAllowed, isUncertain }: { isAllowed: boolean; isUncertain?: boolean }) {
  const [label, tone] = isAllowed ? (isUncertain ? ["Maybe", "warning"] : ["Yes", "success"]) : ["No", undefined];
  return (
    <span class="allowed" data-tone={tone} role="img" aria-label={label} title={label}>
      {isAllowed && <Icon icon={isUncertain ? CircleHelp : Check} size={14} />}
    </span>
  );
}

export function AccessTab({ isKey, ...secret }: SecretRef & { isKey?: boolean }) {
  const filters = filtersFor(secret);
  const report = useReport<AccessRow>("access", () => ({ selection: toSelection(filters, Date.now()) }), [filters]);
  return (
    <ReportView report={report}>
      {({ rows }) => <Holders secret={secret} report={report} all={rows} isKey={isKey} />}
    </ReportView>
  );
}

interface HoldersProps {
  secret: SecretRef;
  report: RunningReport<AccessRow>;
  all: AccessRow[];
  isKey: boolean | undefined;
}

function Holders({ secret, report, all, isKey }: HoldersProps) {
  const [rows, holders] = useMemo(() => {
    const own = all.filter(({ path }) => !isPattern(secret) || path === secretPath(secret)).map(withUse);
    return [own, toHolders(own, shortPrincipal)] as const;
  }, [all]);
  const [opened, setOpened] = useState<AccessHolder>();
  return (
    <Card
      flush
      title="Who has access"
      description="As of now. Open a row to see the logins, tokens and rules behind it."
      actions={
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
      }
      footer={<Cli command={secretCommand("report access", secret)} />}
    >
      {holders.length === 0 && (
        <EmptyState icon={Lock} title="No one has access">
          {isKey
            ? "No policy allows anything with this key."
            : "No grant or policy allows reading, writing or deleting this secret."}
        </EmptyState>
      )}
      {SECTIONS.map((section) => (
        <Section
          key={section}
          label={section}
          headers={isKey ? KEY_HEADERS : SECRET_HEADERS}
          holders={holders.filter((holder) => holder.section === section)}
          onOpen={setOpened}
        />
      ))}
      {opened && <HolderDrawer {...opened} onClose={() => setOpened(undefined)} />}
    </Card>
  );
}

function Section({
  label,
  headers,
  holders,
  onOpen,
}: {
  label: string;
  headers: ColumnHeaders;
  holders: AccessHolder[];
  onOpen: (holder: AccessHolder) => void;
}) {
  // A policy gives nobody access until it is assigned, and then its holders are in another section.
  const [limit, setLimit] = useState(label === "Policies" ? 0 : PAGE_ROWS);
  if (holders.length === 0) return null;
  return (
    <div class="access-section">
      {limit > 0 && (
        <Table
          label={label}
          columns={columnsOf(label, headers)}
          rows={holders.slice(0, limit)}
          rowKey={({ key }) => key}
          onRowClick={onOpen}
        />
      )}
      {holders.length > limit && (
        <div class="timeline-more">
          <Button size="small" onClick={() => setLimit(limit * 4 || PAGE_ROWS)}>
            {limit > 0
              ? `Show more of ${formatNumber(holders.length)}`
              : `Show ${plural(holders.length, "policy", "policies")} with a matching rule`}
          </Button>
        </div>
      )}
    </div>
  );
}

function HolderDrawer({ name, row: { owner }, rows, onClose }: AccessHolder & { onClose: () => void }) {
  const [noun, page] = owner?.kind === "person" ? ["person", "/people/person"] : ["application", "/applications/app"];
  const shown = rows.slice(0, PAGE_ROWS);
  return (
    <Drawer
      title={<SafeText text={name} />}
      description={
        rows.length > shown.length &&
        `The first ${shown.length} of ${formatNumber(rows.length)} rows. The CSV file has all.`
      }
      onClose={onClose}
      footer={
        owner && (
          <Button icon={ArrowRight} href={href(page, { namespace: owner.namespace, id: owner.id })}>
            Open the {noun}
          </Button>
        )
      }
    >
      <ul class="stack access-rows">
        {shown.map(({ who, description, permissions, rule, condition }) => (
          <li class="stack tight">
            {twoLines(<Holder name={who} />, description)}
            <span class="row">
              {permissions.map((permission) => (
                <Badge>{permission}</Badge>
              ))}
            </span>
            {twoLines(
              <code>
                <SafeText text={rule} />
              </code>,
              condition,
            )}
          </li>
        ))}
      </ul>
    </Drawer>
  );
}
