// The certificates and ACME accounts in an exposure report. They stay valid when the credential that obtained them is revoked.

import { useMounts } from "../../api/mounts";
import { Badge, Card, Cli, type Column, SafeText, Table, Time } from "../../components";
import { plural } from "../../lib/format";
import { caPathHref } from "../certificates/links";
import type { ExposureRow } from "./checklist";
import { Path } from "./ReportView";

const DETAIL = /^certificate ([\da-f:]+) for (.*)$/s;
/** The detail of the one row for all that have expired in a mount. */
const EXPIRED = "expired certificates";

export const isCertificate = ({ kind, action, detail }: ExposureRow): boolean =>
  kind === "credential" && action === "use" && (detail === EXPIRED || DETAIL.test(detail ?? ""));

export const isAcmeCredential = ({ kind, detail }: ExposureRow): boolean =>
  kind === "credential" && /^ACME (account|binding key) \S+$/.test(detail ?? "");

const expiryOf = ({ explanation }: ExposureRow) => /^expires (\d[^;]*);/.exec(explanation ?? "")?.[1];

function CertificateStatus({ credential_status: status, detail, explanation }: ExposureRow) {
  const [label, tone] =
    status === "invalid"
      ? ([detail === EXPIRED ? "Expired" : "Revoked", "neutral"] as const)
      : status === "valid"
        ? (["Still valid", "danger"] as const)
        : (["May be valid", "warning"] as const);
  return (
    <span title={explanation}>
      <Badge tone={tone} dot>
        {label}
      </Badge>
    </span>
  );
}

const COLUMNS: Column<ExposureRow>[] = [
  {
    header: "Certificate for",
    cell: ({ detail, count }) => (
      <span class="truncate medium">
        <SafeText text={DETAIL.exec(detail ?? "")?.[2] ?? plural(count, "expired certificate")} />
      </span>
    ),
  },
  { header: "Mount", width: "20%", from: 640, cell: ({ path }) => path && <Path path={path} /> },
  { header: "Status", width: "150px", cell: (row) => <CertificateStatus {...row} /> },
  { header: "Issued", width: "130px", from: 900, cell: ({ last_ms }) => <Time ms={last_ms} /> },
  {
    header: "Expires",
    width: "130px",
    from: 900,
    cell: (row) => expiryOf(row) && <Time ms={Date.parse(expiryOf(row) ?? "")} />,
  },
];

const ACME_COLUMNS: Column<ExposureRow>[] = [
  {
    header: "Credential",
    cell: ({ detail, explanation }) => (
      <div class="stack tight breakable">
        <SafeText text={detail ?? ""} />
        {explanation?.startsWith("revoke: ") && <Cli command={explanation.slice("revoke: ".length)} />}
      </div>
    ),
  },
  ...COLUMNS.filter(({ header }) => header === "Mount" || header === "Status"),
];

export const AcmeCard = ({ rows }: { rows: readonly ExposureRow[] }) => (
  <Card flush title="ACME" description="Revoke these first, because they can obtain more certificates.">
    <Table label="ACME" columns={ACME_COLUMNS} rows={rows} rowKey={({ path, detail }) => `${path} ${detail}`} />
  </Card>
);

export function CertificatesCard({ rows }: { rows: readonly ExposureRow[] }) {
  const mounts = useMounts();
  function rowHref(row: ExposureRow) {
    const serial = DETAIL.exec(row.detail ?? "")?.[1];
    return serial && caPathHref(row.path ?? "", mounts, { serial, expires: expiryOf(row) });
  }
  return (
    <Card
      flush
      title="Certificates"
      description="They stay valid when the credential that obtained them is revoked. Open one to revoke it."
    >
      <Table
        label="Certificates"
        columns={COLUMNS}
        rows={rows}
        rowKey={({ path, detail }) => `${path} ${detail}`}
        rowHref={rowHref}
        windowed
      />
    </Card>
  );
}
