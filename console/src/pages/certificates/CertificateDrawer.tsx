// The details of one certificate, with its download and revocation.

import { Ban, CircleHelp, Download, Radar, SearchX } from "lucide";
import { useSession } from "../../api/session";
import { Async, Badge, Button, Drawer, EmptyState, Properties, type Property, SafeText, Time } from "../../components";
import { formatNumber } from "../../lib/format";
import { useAction, useResource } from "../../lib/hooks";
import { href, hrefWithQuery, setQuery, useRoute } from "../../lib/router";
import { Code } from "../access/parts";
import { readSettings } from "../access/SettingsDialog";
import { Holder } from "../audit/cells";
import { loadIssuers } from "./issuers";
import { caHref } from "./links";
import { caCommand, downloadRoute, fileStem, type OpenMount, shownSerial } from "./model";
import { confirmRevocation } from "./revoke";
import { type Certificate, findCertificate, titleOf } from "./search";

const STATES = {
  valid: ["Valid", "success"],
  revoked: ["Revoked", "danger"],
  expired: ["Expired", "neutral"],
} as const;

const KINDS = {
  leaf: "Server or client certificate",
  ca: "CA certificate",
  "ssh-user": "SSH user certificate",
  "ssh-host": "SSH host certificate",
};

export function StateBadge({ state }: Certificate) {
  const [label, tone] = STATES[state];
  return (
    <Badge tone={tone} dot>
      {label}
    </Badge>
  );
}

/** The revocation of a certificate that is not stored has only an upper bound of its expiry. */
export function CertificateExpiry({ not_after, stored, exact }: Certificate & { exact?: boolean }) {
  if (stored && not_after) return <Time ms={Date.parse(not_after)} exact={exact} />;
  return <span class="muted">{stored ? "Never" : "Unknown"}</span>;
}

interface CertificateDrawerProps {
  mount: OpenMount;
  serial: string;
  /** Its row, if the list has it. Otherwise the drawer searches for it. */
  listed: Certificate | undefined;
  onChanged: (certificate: Certificate) => void;
}

export function CertificateDrawer({ mount, serial, listed, onChanged }: CertificateDrawerProps) {
  const expiry = useRoute().query.get("expires");
  const search = useResource(
    async (signal) =>
      listed ? { certificate: listed, isComplete: true } : findCertificate(mount, serial, expiry, signal),
    [],
  );
  const certificate = listed ?? search.data?.certificate;
  const isCa = certificate?.kind === "ca";
  const issuers = useResource(async (signal) => (isCa ? loadIssuers(mount, signal) : []), [isCa]);
  const saving = useAction((name: string) => downloadRoute(mount, `cert/${serial}/raw/pem`, `${fileStem(name)}.pem`));
  const close = () => setQuery({ serial: undefined, signer: undefined, expires: undefined });
  if (!certificate) {
    return (
      <Drawer title="Certificate" description={<Code text={shownSerial(mount, serial)} />} onClose={close}>
        <Async resource={search}>
          {({ isComplete }) =>
            isComplete ? (
              <EmptyState
                icon={SearchX}
                title="It is not in the inventory"
                action={
                  mount.can("revoke", "update") && (
                    <Button href={hrefWithQuery({ form: "revoke", expires: undefined })}>Revoke it</Button>
                  )
                }
              >
                It expired more than three days ago, its role stores no certificates, or a restore lost it.
              </EmptyState>
            ) : (
              <EmptyState icon={CircleHelp} title="It was not found so far">
                The inventory is too large for this search. Filter it by the certificate's name.
              </EmptyState>
            )
          }
        </Async>
      </Drawer>
    );
  }
  async function revoke(valid: Certificate) {
    const time = await confirmRevocation(mount, { serial_number: serial }, valid);
    if (time === undefined) return;
    // The node does not revoke a certificate that has expired since the list was loaded.
    const changed: Certificate = { ...valid, state: time ? "revoked" : "expired", revocation_time: time };
    search.update(() => ({ certificate: changed, isComplete: true }));
    onChanged(changed);
  }
  const canDownload = mount.kind === "pki" && certificate.stored;
  // The node does not put one of the mount's own issuers, such as its root, on a CRL through this route.
  const ownIssuer = issuers.data?.find(({ serial_number }) => serial_number === certificate.serial_number);
  const mayBeOwnIssuer = isCa && (issuers.isLoading || !!ownIssuer);
  const canRevoke = certificate.state === "valid" && mount.can("revoke", "update") && !mayBeOwnIssuer;
  const buttons = (
    <>
      {canDownload && (
        <Button icon={Download} isBusy={saving.isRunning} onClick={() => saving.run(titleOf(certificate))}>
          Download
        </Button>
      )}
      {canRevoke && (
        <Button variant="danger" icon={Ban} onClick={() => revoke(certificate)}>
          Revoke
        </Button>
      )}
    </>
  );
  return (
    <Drawer
      title={<SafeText text={certificate.stored ? titleOf(certificate) : shownSerial(mount, serial)} />}
      description={certificate.kind ? KINDS[certificate.kind] : "Only its revocation is stored."}
      onClose={close}
      error={saving.error}
      cli={canDownload ? caCommand(mount, "show", serial) : undefined}
      footer={(canDownload || canRevoke) && buttons}
    >
      <Facts mount={mount} certificate={certificate} />
      {ownIssuer && certificate.state === "valid" && (
        <p class="muted">
          This is an issuer of this mount. Only <Code text={`${mount.path}issuer/${ownIssuer.id}/revoke`} /> revokes it.
          Clients trust a root until it is removed from their trust stores.
        </p>
      )}
    </Drawer>
  );
}

function Facts({ mount, certificate }: { mount: OpenMount; certificate: Certificate }) {
  const { caller } = useSession();
  const { names, name_count, role, requester, entity_id, subject } = certificate;
  const isSsh = mount.kind === "ssh";
  const mayHaveRevokedCa = !isSsh && certificate.stored && certificate.state === "revoked";
  const caRevokedS = useResource(async (signal) => {
    const route = `${mount.path}cert/${certificate.serial_number}`;
    return mayHaveRevokedCa
      ? readSettings<{ issuer_revocation_time?: number }>(route, mount.namespace, signal)
      : undefined;
  }, []).data?.issuer_revocation_time;
  const time = (label: string, value: string | null): Property | false =>
    !!value && [label, <Time ms={Date.parse(value)} exact />];
  const code = (label: string, value: string | null): Property | false => !!value && [label, <Code text={value} />];
  // The inventory has only the start of a token's accessor, which the report does not take.
  const identity = entity_id ? `entity:${entity_id}` : !requester?.startsWith("token:") && requester;
  const nameList = (
    <ul>
      {names.map((name) => (
        <li>
          <SafeText text={name} />
        </li>
      ))}
      {name_count > names.length && <li class="muted">And {formatNumber(name_count - names.length)} more</li>}
    </ul>
  );
  return (
    <>
      <Properties
        items={[
          ["State", <StateBadge {...certificate} />],
          time("Revoked", certificate.revocation_time),
          !!caRevokedS && ["Its CA was revoked", <Time ms={caRevokedS * 1000} exact />],
          names.length > 0 && [isSsh ? "Principals" : "Names", nameList],
          isSsh && code("Key ID", subject),
          time("Valid from", certificate.not_before),
          ["Expires", <CertificateExpiry {...certificate} exact />],
          code("Serial number", shownSerial(mount, certificate.serial_number)),
          !!certificate.issuer_id && [
            "Issuer",
            <a class="link" href={caHref(mount, { tab: "issuers" })}>
              <Code text={certificate.issuer_id} />
            </a>,
          ],
          !!role && ["Role", <SafeText text={role} />],
          time("Issued", certificate.issue_time),
          !!requester && ["Requester", <Holder name={requester} />],
          code("Credential", certificate.credential === requester ? null : certificate.credential),
          code("Auth method", certificate.auth_mount),
        ]}
      />
      {caller.can_audit && identity && (
        <div class="row">
          <Button size="small" icon={Radar} href={href("/reports/exposure", { identity })}>
            Exposure report of the requester
          </Button>
        </div>
      )}
    </>
  );
}
