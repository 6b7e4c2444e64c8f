// The certificates of a mount, the earliest expiry first. The filters are in the URL, and the node applies them.

import { Award, Ban, Search, SearchX } from "lucide";
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";
import {
  Async,
  Badge,
  Button,
  Card,
  Checkbox,
  Cli,
  type Column,
  Denied,
  EmptyState,
  ErrorBanner,
  Field,
  Input,
  None,
  SafeText,
  Select,
  Table,
} from "../../components";
import { formatNumber, plural } from "../../lib/format";
import { useAction, useResource, useShortcut } from "../../lib/hooks";
import { hrefWithQuery, setQuery, useRoute } from "../../lib/router";
import { option } from "../../lib/shell";
import { RowName } from "../access/parts";
import { formHref, useOpenForm } from "../access/SettingsDialog";
import { type Option, toOptions } from "../access/settings";
import { Holder } from "../audit/cells";
import { CREDENTIAL_ERROR, looksLikeCredential } from "../audit/filters";
import { CertificateDrawer, CertificateExpiry, StateBadge } from "./CertificateDrawer";
import { loadIssuers, signingOptions } from "./issuers";
import { caCommand, type OpenMount, shownSerial } from "./model";
import { RevokeDialog } from "./revoke";
import { type Certificate, type InventoryQuery, loadCertificates, titleOf } from "./search";

/** The inventory's parameters, which are also the URL's, and the CLI's options for them. */
const FILTERS = {
  name: "--name",
  role: "--role",
  requester: "--requester",
  issuer_ref: "--issuer",
  state: "--state",
  expires_before: "--expires-within",
  without_successor: "--without-successor",
};

const STATES = toOptions({ "": "Not expired", valid: "Valid", revoked: "Revoked", expired: "Expired", all: "All" });
const PERIODS = toOptions({ "": "At any time", "1d": "Within a day", "7d": "Within 7 days", "30d": "Within 30 days" });

const KIND_BADGES: Record<string, string> = { ca: "CA", "ssh-host": "Host" };

/** Two imported issuers can have used one serial number. */
const keyOf = ({ issuer_id, serial_number }: Certificate) => `${issuer_id} ${serial_number}`;

const columnsOf = (mount: OpenMount): Column<Certificate>[] => [
  {
    header: "Name",
    cell: (certificate) => (
      <span class="row certificate-name">
        <span class="truncate">
          <RowName text={certificate.stored ? titleOf(certificate) : shownSerial(mount, certificate.serial_number)} />
        </span>
        {certificate.name_count > 1 && <span class="muted small">+{formatNumber(certificate.name_count - 1)}</span>}
        {KIND_BADGES[certificate.kind ?? ""] && <Badge>{KIND_BADGES[certificate.kind ?? ""]}</Badge>}
      </span>
    ),
  },
  { header: "Role", width: "16%", from: 900, cell: ({ role }) => (role ? <SafeText text={role} /> : <None />) },
  {
    header: "Requester",
    width: "22%",
    from: 900,
    cell: ({ requester }) => (requester ? <Holder name={requester} /> : <span class="muted">Unknown</span>),
  },
  { header: "State", width: "116px", cell: (certificate) => <StateBadge {...certificate} /> },
  { header: "Expires", width: "130px", from: 640, cell: (certificate) => <CertificateExpiry {...certificate} /> },
];

export function Inventory({ mount }: { mount: OpenMount }) {
  const [{ query }, form] = [useRoute(), useOpenForm()];
  const [searchCount, setSearchCount] = useState(0);
  const searchAgain = () => setSearchCount((count) => count + 1);
  const issuers = useResource(async (signal) => signingOptions(await loadIssuers(mount, signal)), []).data ?? [];
  const given = Object.keys(FILTERS).filter((name) => query.get(name));
  const filters = Object.fromEntries(given.map((name) => [name, query.get(name) ?? ""]));
  const revokeButton = mount.can("revoke", "update") && (
    <Button size="small" icon={Ban} href={formHref("revoke")}>
      Revoke by serial number
    </Button>
  );
  return (
    <>
      {mount.can("inventory", "read") ? (
        <>
          <Filters filters={filters} issuers={issuers} onRepeat={searchAgain} />
          <Results key={JSON.stringify([filters, searchCount])} mount={mount} filters={filters} action={revokeButton} />
        </>
      ) : (
        <Card flush title={<SafeText text={mount.path} />} actions={revokeButton}>
          <Denied>
            The list of certificates needs <code>read</code> on <code>inventory</code> in this mount.
          </Denied>
        </Card>
      )}
      {form === "revoke" && <RevokeDialog mount={mount} issuers={issuers} onRevoked={searchAgain} />}
    </>
  );
}

/** Text is applied on Enter, not while it is typed, because each search is audited. */
function Filters({ filters, issuers, onRepeat }: { filters: InventoryQuery; issuers: Option[]; onRepeat: () => void }) {
  const [draft, setDraft] = useState(filters);
  useLayoutEffect(() => setDraft(filters), [JSON.stringify(filters)]);
  useShortcut("/", () => document.querySelector<HTMLElement>(".inventory-filters input")?.focus());
  function apply(changes: InventoryQuery = {}) {
    const next = { ...draft, ...changes };
    setDraft(next);
    if (Object.values(next).some(looksLikeCredential)) return;
    const values = Object.fromEntries(Object.keys(FILTERS).map((name) => [name, next[name]?.trim() ?? ""]));
    if (Object.entries(values).every(([name, value]) => value === (filters[name] ?? ""))) onRepeat();
    else setQuery(values, { replace: false });
  }
  const text = (name: string, label: string, placeholder?: string) => (
    <Field label={label} error={looksLikeCredential(draft[name] ?? "") ? CREDENTIAL_ERROR : undefined}>
      <Input
        value={draft[name] ?? ""}
        onValue={(value) => setDraft({ ...draft, [name]: value })}
        placeholder={placeholder}
      />
    </Field>
  );
  function choice(name: string, label: string, options: typeof STATES) {
    const value = draft[name] ?? "";
    const other = options.some((known) => known.value === value) ? [] : [{ value, label: value }];
    // A revoked certificate needs no successor, and the node rejects that combination.
    const onValue = (chosen: string) =>
      apply({ [name]: chosen, ...(chosen === "revoked" && { without_successor: "" }) });
    return (
      <Field label={label}>
        <Select value={value} options={[...options, ...other]} onValue={onValue} />
      </Field>
    );
  }
  return (
    <form
      class="inventory-filters"
      aria-label="Filters"
      onSubmit={(event) => {
        event.preventDefault();
        apply();
      }}
    >
      {text("name", "Name", "A name, or *.example.com")}
      {text("role", "Role")}
      {text("requester", "Requester", "user:ada, role:ci")}
      {issuers.length > 0
        ? choice("issuer_ref", "Issuer", [{ value: "", label: "Any" }, ...issuers])
        : text("issuer_ref", "Issuer")}
      {choice("state", "State", STATES)}
      {choice("expires_before", "Expires", PERIODS)}
      <Button type="submit" icon={Search}>
        Search
      </Button>
      <Checkbox
        checked={draft.without_successor === "true"}
        disabled={draft.state === "revoked"}
        onValue={(isChecked) => apply({ without_successor: isChecked ? "true" : "" })}
      >
        Only those that have not been renewed
      </Checkbox>
    </form>
  );
}

interface ResultsProps {
  mount: OpenMount;
  filters: InventoryQuery;
  action: ComponentChildren;
}

function Results({ mount, filters, action }: ResultsProps) {
  const { query } = useRoute();
  const [serial, signer] = [query.get("serial"), query.get("signer")];
  const isOpen = (row: Certificate) => row.serial_number === serial && (!signer || row.issuer_id === signer);
  const found = useResource((signal) => loadCertificates(mount, filters, signal), []);
  const { certificates = [], next_cursor: cursor } = found.data ?? {};
  const more = useAction(async () => {
    const page = await loadCertificates(mount, { ...filters, cursor: cursor ?? "" });
    found.update((last) => ({ ...page, certificates: [...last.certificates, ...page.certificates] }));
  });
  const replace = (changed: Certificate) =>
    found.update((last) => ({
      ...last,
      certificates: last.certificates.map((row) => (keyOf(row) === keyOf(changed) ? changed : row)),
    }));
  const options = Object.entries(FILTERS).map(([name, flag]) =>
    name === "without_successor" ? filters[name] === "true" && flag : option(flag, filters[name]),
  );
  const empty = cursor ? (
    <EmptyState icon={Search} title="None found so far">
      The search has not reached the end of the inventory.
    </EmptyState>
  ) : Object.keys(filters).length > 0 ? (
    <EmptyState icon={SearchX} title="No certificate matches">
      {filters.requester && !filters.requester.includes(":")
        ? "The requester was taken for a token's accessor. Name a person as user:NAME or entity:ID."
        : filters.name && "A name must match completely, unless it has a *."}
    </EmptyState>
  ) : (
    <EmptyState icon={Award} tone="accent" title="No current certificates">
      Each certificate that this mount stores appears here, with its requester.
    </EmptyState>
  );
  const count = plural(certificates.length, "certificate");
  return (
    <>
      <Card
        flush
        title={<SafeText text={mount.path} />}
        description={certificates.length > 0 && `${cursor ? "The first " : ""}${count}, the earliest expiry first`}
        actions={action}
        footer={<Cli command={caCommand(mount, "inventory", options)} />}
      >
        <Async resource={found}>
          {() => (
            <Table
              label="Certificates"
              columns={columnsOf(mount)}
              rows={certificates}
              rowKey={keyOf}
              rowHref={({ serial_number, issuer_id, not_after }) =>
                hrefWithQuery({ serial: serial_number, signer: issuer_id, expires: not_after })
              }
              isSelected={isOpen}
              windowed
              empty={empty}
            />
          )}
        </Async>
        {cursor && (
          <div class="list-more">
            <Button size="small" isBusy={more.isRunning} onClick={() => more.run()}>
              {certificates.length > 0 ? "Show more" : "Continue the search"}
            </Button>
          </div>
        )}
      </Card>
      <ErrorBanner error={more.error} />
      {serial && found.data && (
        <CertificateDrawer
          key={serial}
          mount={mount}
          serial={serial}
          listed={certificates.find(isOpen)}
          onChanged={replace}
        />
      )}
    </>
  );
}
