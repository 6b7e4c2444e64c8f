// The CA keys of an SSH mount, what hosts and users must trust, and the KRL.

import { Download, SquareTerminal } from "lucide";
import { ignoreStatus } from "../../api/errors";
import { Async, Badge, Button, Card, Cli, EmptyState, ErrorBanner, SafeText, Table, Time } from "../../components";
import { download } from "../../lib/bytes";
import { useResource } from "../../lib/hooks";
import { Code, RowName } from "../access/parts";
import { formHref } from "../access/SettingsDialog";
import { CopyField } from "../tasks/text";
import { type Issuer, loadIssuers, referenceOf } from "./issuers";
import { caCommand, fetchFile, type OpenMount } from "./model";
import { isWithheld, ListsCard, type RevocationStatus } from "./Revocations";

const KEYS_FILE = "conclave-ca.pub";
const SSHD_CONFIG = `TrustedUserCAKeys /etc/ssh/${KEYS_FILE}\nRevokedKeys /etc/ssh/conclave.krl`;

interface SshIssuer extends Issuer {
  fingerprint: string;
  creation_time: string;
}

export function SshIssuers({ mount, status }: { mount: OpenMount; status: RevocationStatus }) {
  // The keys are withheld with the KRL, and an imported KRL can revoke one.
  const revision = [status.data?.lists.some(isWithheld) ?? false];
  const loaded = useResource(
    async (signal) => (await fetchFile(mount, "public_keys", signal).catch(ignoreStatus(404)))?.text() ?? "",
    revision,
  );
  const issuers = useResource((signal) => loadIssuers<SshIssuer>(mount, signal), revision);
  const keys = loaded.data;
  if (!keys && !issuers.data?.length) {
    const setup = mount.can("config/ca", "update") && (
      <Button href={formHref("setup")}>Set up a CA in this mount</Button>
    );
    return (
      <Card flush>
        <Async resource={loaded} rows={2}>
          {() => (
            <EmptyState icon={SquareTerminal} tone="accent" title="No issuer yet" action={setup}>
              A mount signs keys once it has a CA key.
            </EmptyState>
          )}
        </Async>
      </Card>
    );
  }
  const hostCommands = [caCommand(mount, "ca-keys", KEYS_FILE), caCommand(mount, "krl", "conclave.krl")];
  return (
    <>
      {!!issuers.data?.length && <IssuerTable mount={mount} issuers={issuers.data} />}
      <ErrorBanner error={issuers.error ?? loaded.error} />
      {keys && (
        <Card
          title="Keys to trust"
          description="On each host, run both commands in /etc/ssh, and then on a timer. They need no token."
          actions={
            <Button size="small" icon={Download} onClick={() => download(KEYS_FILE, keys)}>
              Download the keys
            </Button>
          }
          footer={<Cli command={hostCommands.join("\n")} />}
        >
          <CopyField label="Public keys" value={keys.trim()} />
          <CopyField label="Lines for sshd_config" value={SSHD_CONFIG} />
          <p class="muted small">
            Fetch the KRL before you set <code>RevokedKeys</code>: without that file, sshd rejects every key. To trust
            host certificates, put <code>@cert-authority *.DOMAIN</code> before each key in <code>known_hosts</code>.
          </p>
        </Card>
      )}
      <ListsCard mount={mount} status={status} nameOf={() => "KRL of all issuers"} />
    </>
  );
}

function IssuerTable({ mount, issuers }: { mount: OpenMount; issuers: SshIssuer[] }) {
  return (
    <Card
      flush
      title={<SafeText text={`Issuers of ${mount.path}`} />}
      description="Hosts trust all that are not revoked, and the default one signs. Deleting one revokes its certificates."
      footer={<Cli command={caCommand(mount, "issuer list")} />}
    >
      <Table
        label="Issuers"
        columns={[
          {
            header: "Issuer",
            cell: (issuer) => (
              <>
                <RowName text={referenceOf(issuer)} /> {issuer.is_default && <Badge tone="accent">Default</Badge>}{" "}
                {issuer.revoked && <Badge tone="danger">Revoked</Badge>}
              </>
            ),
          },
          { header: "Fingerprint", from: 900, cell: ({ fingerprint }) => <Code text={fingerprint} /> },
          { header: "Created", from: 640, cell: ({ creation_time }) => <Time ms={Date.parse(creation_time)} /> },
        ]}
        rows={issuers}
        rowKey={({ id }) => id}
      />
    </Card>
  );
}
