// A key's versions, with their last use. A row opens the version's public key and callers.

import { Archive, Download, Scissors, Undo2 } from "lucide";
import { useMemo, useState } from "preact/hooks";
import {
  Async,
  Badge,
  Button,
  Card,
  Cli,
  type Column,
  CopyButton,
  Drawer,
  ErrorBanner,
  Loading,
  Menu,
  None,
  Properties,
  SafeText,
  Spinner,
  Table,
  Time,
} from "../../components";
import "../audit/audit.css";
import "../reports/reports.css";
import { download } from "../../lib/bytes";
import { formatNumber, withLocalTimes } from "../../lib/format";
import { useAction, useResource } from "../../lib/hooks";
import { Holder, shortPrincipal } from "../audit/cells";
import { Sentence } from "../tasks/text";
import { loadUsage, reinstateFrom, retireBelow, trimBelow } from "./changes";
import {
  type KeyCaller,
  type KeyDescription,
  type KeyUsage,
  type KeyVersion,
  keyCommand,
  listVersions,
  type OpenKey,
  type VersionUsage,
} from "./model";

export function Versions({ openKey: key }: { openKey: OpenKey }) {
  const { description, allowed } = key;
  const revision = [description?.latest_version, description?.min_available_version];
  const usage = useResource(
    async (signal) => (allowed.has("usage") ? loadUsage(key, undefined, signal) : undefined),
    revision,
    {
      keepPrevious: true,
    },
  );
  const versions = useMemo(() => listVersions(description, usage.data), [description, usage.data]);
  const [openVersion, setOpenVersion] = useState<number>();
  const change = useAction((apply: typeof trimBelow, version: number) => apply(key, version));
  const decryptsFrom = description?.min_decryption_version ?? 0;
  const oldest = usage.data?.versions.at(-1)?.version ?? Math.max(description?.min_available_version ?? 0, 1);

  function menu(row: KeyVersion) {
    const isRetired = row.version < decryptsFrom;
    // Numbers can have gaps, so the limit is the next version that exists.
    const next = () => versions[versions.indexOf(row) - 1]?.version ?? row.version + 1;
    const mayConfigure = !!description && allowed.has("config");
    const items = [
      mayConfigure &&
        !isRetired &&
        row.version < description.latest_version && {
          label: "Retire this and older versions",
          icon: Archive,
          onSelect: () => change.run(retireBelow, next()),
        },
      mayConfigure &&
        isRetired && {
          label: "Reinstate this and newer versions",
          icon: Undo2,
          onSelect: () => change.run(reinstateFrom, row.version),
        },
      allowed.has("trim") &&
        isRetired && {
          label: "Trim this and older versions",
          icon: Scissors,
          isDangerous: true,
          onSelect: () => change.run(trimBelow, next()),
        },
    ];
    return <Menu label={`Actions for version ${row.version}`} items={items} />;
  }
  const columns: (Column<KeyVersion> | false)[] = [
    {
      header: "Version",
      // After a restore, numbers have ten digits.
      width: (versions[0]?.version ?? 0) > 9_999 ? "200px" : "150px",
      cell: ({ version }) => <VersionName version={version} description={description} />,
    },
    { header: "Created", width: "120px", from: usage.data && 900, cell: ({ createdMs }) => <Time ms={createdMs} /> },
    ...(usage.data ? usageColumns(usage.data) : []),
    { header: "", width: "56px", align: "right", cell: menu },
  ];
  const opened = versions.find(({ version }) => version === openVersion);
  return (
    <>
      <ErrorBanner error={change.error ?? usage.error} />
      <Card
        flush
        title="Versions"
        description={
          allowed.has("usage")
            ? usage.data && `A version is in use if it was used or exported in the last ${usage.data.in_use_days} days.`
            : "To see who uses them, you need read on this key's usage."
        }
        actions={
          <>
            {usage.isLoading && <Spinner />}
            {allowed.has("trim") && oldest < decryptsFrom && (
              <Button size="small" icon={Scissors} onClick={() => change.run(trimBelow, decryptsFrom)}>
                Trim retired versions
              </Button>
            )}
          </>
        }
        footer={allowed.has("usage") && <Cli command={keyCommand("usage", key)} />}
      >
        <Table
          label="Versions"
          columns={columns}
          rows={versions}
          rowKey={({ version }) => version}
          onRowClick={({ version }) => setOpenVersion(version)}
          windowed
          empty={
            usage.isLoading ? (
              <Loading rows={2} />
            ) : (
              <p class="line muted">
                {description ? `The latest is version ${description.latest_version}.` : "Unknown."}
              </p>
            )
          }
        />
      </Card>
      {!!usage.data?.notices.length && (
        <ul class="report-notes" aria-label="Notes on the usage">
          {usage.data.notices.map((notice) => (
            <li>
              <Sentence text={withLocalTimes(notice)} />
            </li>
          ))}
        </ul>
      )}
      {opened && (
        <VersionDrawer openKey={key} row={opened} usage={usage.data} onClose={() => setOpenVersion(undefined)} />
      )}
    </>
  );
}

function usageColumns(report: KeyUsage): (Column<KeyVersion> | false)[] {
  return [
    { header: "Last use", cell: ({ usage }) => (usage ? <LastUse usage={usage} /> : <None />) },
    report.versions.some(({ encryptions }) => encryptions !== null) && {
      header: "Encryptions",
      width: "150px",
      align: "right",
      from: 900,
      cell: ({ usage }) => usage && <Encryptions usage={usage} report={report} />,
    },
    { header: "Backup", width: "110px", from: 640, cell: ({ usage }) => usage && <BackupState usage={usage} /> },
  ];
}

const VersionName = ({ version, description }: { version: number; description: KeyDescription | undefined }) => (
  <span class="row">
    <span class="medium numeric">v{version}</span>
    {version === description?.latest_version && <Badge tone="success">Latest</Badge>}
    {version < (description?.min_decryption_version ?? 0) && <Badge>Retired</Badge>}
  </span>
);

const UseState = ({ usage: { state } }: { usage: VersionUsage }) => (
  <Badge tone={state === "in_use" ? "accent" : state === "unused" ? "neutral" : "warning"} dot>
    {state === "in_use" ? "In use" : state === "unused" ? "Unused" : "Unknown"}
  </Badge>
);

function LastUse({ usage }: { usage: VersionUsage }) {
  const [last] = usage.callers;
  return (
    <span class="row last-use">
      <UseState usage={usage} />
      {usage.last_used_time && (
        <span class="truncate from-640">
          {last && (
            <>
              <Holder name={shortPrincipal(last.caller)} title={last.caller} />
              <span class="muted"> · {last.operation} · </span>
            </>
          )}
          <span class="muted">
            <Time ms={Date.parse(usage.last_used_time)} />
          </span>
        </span>
      )}
    </span>
  );
}

function Encryptions({ usage, report }: { usage: VersionUsage; report: KeyUsage }) {
  if (usage.encryptions === null) return <None />;
  const count = formatNumber(usage.encryptions) + (usage.encryptions_complete ? "" : "+");
  const title = `${usage.encryptions_complete ? "" : "Earlier ones are unknown. "}The safe limit is ${formatNumber(report.encryption_limit)}.`;
  return (
    <span class="numeric" title={title}>
      {usage.encryptions >= report.encryption_warning ? <Badge tone="danger">{count}</Badge> : count}
    </span>
  );
}

const BackupState = ({ usage }: { usage: VersionUsage }) =>
  usage.backed_up ? <span class="muted">Backed up</span> : <Badge tone="warning">No backup</Badge>;

const CALLER_COLUMNS: Column<KeyCaller>[] = [
  { header: "Caller", cell: ({ caller }) => <Holder name={shortPrincipal(caller)} title={caller} /> },
  { header: "Operation", cell: ({ operation }) => <SafeText text={operation} /> },
  { header: "Address", from: 640, cell: ({ address }) => (address ? <SafeText text={address} /> : <None />) },
  { header: "Last use", align: "right", cell: ({ time }) => <Time ms={Date.parse(time)} /> },
];

interface VersionDrawerProps {
  openKey: OpenKey;
  row: KeyVersion;
  usage: KeyUsage | undefined;
  onClose: () => void;
}

function VersionDrawer({ openKey: key, row, usage: report, onClose }: VersionDrawerProps) {
  const { version, createdMs, publicKey, usage } = row;
  // The report on all versions has fewer callers for each.
  const detailed = useResource(
    async (signal) =>
      (usage && !usage.callers_complete && (await loadUsage(key, version, signal)).versions[0]) || usage,
    [version, !usage],
  );
  const fileName = `${key.name}-v${version}.${publicKey?.startsWith("-----") ? "pem" : "txt"}`;
  return (
    <Drawer title={<SafeText text={`Version ${version} of ${key.name}`} />} onClose={onClose}>
      <Properties
        items={[
          ["Created", <Time ms={createdMs} exact />],
          usage && ["State", <UseState usage={usage} />],
          !!usage?.known_since && ["Uses known since", <Time ms={Date.parse(usage.known_since)} exact />],
          !!report &&
            !!usage &&
            usage.encryptions !== null && ["Encryptions", <Encryptions usage={usage} report={report} />],
          usage && ["Backup", <BackupState usage={usage} />],
        ]}
      />
      {publicKey && (
        <section class="detail-section">
          <div class="row">
            <h3 class="grow">Public key</h3>
            <CopyButton text={publicKey} label="Copy the public key" />
            <Button
              variant="ghost"
              size="small"
              icon={Download}
              label="Download the public key"
              onClick={() => download(fileName, publicKey)}
            />
          </div>
          <pre class="credential multiline">{publicKey.trimEnd()}</pre>
        </section>
      )}
      {usage && (
        <section class="detail-section">
          <h3>Callers</h3>
          <Async resource={detailed} rows={2}>
            {({ callers, callers_complete, state }) => (
              <>
                <Table
                  label="Callers"
                  columns={CALLER_COLUMNS}
                  rows={callers}
                  rowKey={({ caller, operation }) => `${operation} ${caller}`}
                  empty={
                    <p class="muted">
                      {state === "unused" ? "No use is recorded." : "None is known, but some may be missing."}
                    </p>
                  }
                />
                {!callers_complete && <p class="muted small">These are the latest. The audit log has the others.</p>}
              </>
            )}
          </Async>
        </section>
      )}
    </Drawer>
  );
}
