import { Crown, Lock, LockOpen } from "lucide";
import { Badge, Card, type Column, Icon, None, SafeText, Table, type Tone } from "../../components";
import { formatBytes, formatDuration, plural } from "../../lib/format";
import type { NodeState } from "./monitor";
import { formatRate } from "./Traffic";

/** The health states that are not just a role. */
const STATES: Record<string, [label: string, tone: Tone]> = {
  clock: ["Clock skew", "warning"],
  removed: ["Removed", "danger"],
  halted: ["Halted", "danger"],
  sealed: ["Sealed", "danger"],
  no_quorum: ["No quorum", "danger"],
  no_space: ["Disk full", "danger"],
};

export function nodeHealth({ is_reachable, report }: NodeState): [label: string, tone: Tone] {
  if (!is_reachable) return ["Unreachable", "danger"];
  if (!report) return ["Reachable", "neutral"];
  return STATES[report.state ?? ""] ?? ["Healthy", "success"];
}

function lag({ role, is_reachable, lag_entries, lag_ms, last_acknowledged_ms }: NodeState) {
  if (role === "leader") return <None />;
  if (!is_reachable && last_acknowledged_ms !== null) return `Silent for ${formatDuration(last_acknowledged_ms)}`;
  if (lag_entries === null) return <None />;
  const entries = plural(lag_entries, "entry", "entries");
  return typeof lag_ms === "number" ? `${formatDuration(lag_ms)} · ${entries}` : entries;
}

export function Nodes({ nodes, ownName }: { nodes: NodeState[]; ownName: string }) {
  const columns: Column<NodeState>[] = [
    {
      header: "Node",
      cell: ({ name, address }) => (
        <span class="two-lines node-name">
          <span class="nowrap">
            <span class="medium">
              <SafeText text={name} />
            </span>{" "}
            {name === ownName && <span class="muted small">this node</span>}
          </span>
          <span class="muted small numeric">
            <SafeText text={address} />
          </span>
        </span>
      ),
    },
    {
      header: "Health",
      cell: (node) => (
        <Badge tone={nodeHealth(node)[1]} dot>
          {nodeHealth(node)[0]}
        </Badge>
      ),
    },
    {
      header: "Role",
      cell: ({ role }) => (
        <Badge tone={role === "leader" ? "accent" : "neutral"} icon={role === "leader" ? Crown : undefined}>
          {role}
        </Badge>
      ),
    },
    { header: "Lag", cell: (node) => <span class="numeric nowrap">{lag(node)}</span> },
    { header: "Version", cell: ({ report }) => (report ? <SafeText text={report.version} /> : <None />) },
    {
      header: "Free disk",
      cell: ({ report }) => {
        if (!report) return <None />;
        const free = <span class="numeric nowrap">{formatBytes(report.free_bytes)}</span>;
        return report.out_of_space ? <Badge tone="danger">{free}</Badge> : free;
      },
    },
    {
      header: "Seal",
      cell: ({ report }) =>
        report ? (
          <span class="row node-seal" data-tone={report.sealed ? "danger" : "neutral"}>
            <Icon icon={report.sealed ? Lock : LockOpen} size={14} />
            {report.sealed ? "Sealed" : "Unsealed"}
          </span>
        ) : (
          <None />
        ),
    },
    {
      header: "Requests",
      align: "right",
      width: "96px",
      from: 900,
      cell: ({ report }) =>
        report?.traffic ? <span class="numeric">{formatRate(report.traffic.requests_per_s)}</span> : <None />,
    },
  ];
  const hasSealed = nodes.some(({ report }) => report?.sealed);
  return (
    <Card
      flush
      title="Nodes"
      footer={hasSealed && "To unseal a node with unseal keys, open the console at that node's own address."}
    >
      <Table label="Nodes" columns={columns} rows={nodes} rowKey={({ id }) => id} />
    </Card>
  );
}
