// Requests a certificate: for a key that the user has, or with a new one. A private key stays in this component.

import { Download, Lock } from "lucide";
import { useState } from "preact/hooks";
import { encodePath, vault } from "../../api/client";
import {
  Async,
  Banner,
  Button,
  Card,
  Cli,
  confirm,
  Dialog,
  EmptyState,
  ErrorBanner,
  Field,
  Input,
  Properties,
  Segmented,
  Select,
  TextArea,
  Time,
} from "../../components";
import { download } from "../../lib/bytes";
import { useAction, useResource } from "../../lib/hooks";
import { useRoute } from "../../lib/router";
import { Code } from "../access/parts";
import { useCapabilities } from "../access/scope";
import { toOptions } from "../access/settings";
import { Form } from "../tasks/TaskFlow";
import { CopyField, Notices } from "../tasks/text";
import { caHref } from "./links";
import { fileStem, isRoleName, loadRoles, type OpenMount, pemFile } from "./model";
import { EMPTY_ORDER, namesOf, type Order, orderBody, orderCommand } from "./order";
import { rejectPrivateKey } from "./revoke";
import { describeSshSerial } from "./target";

const VERBS = {
  pki: { issue: "Generate a key", sign: "Sign a request" },
  ssh: { sign: "Sign my key", issue: "Generate a key" },
};

/** The response of `issue` and `sign`. An SSH certificate is `signed_key`. */
interface Issued {
  serial_number: string;
  expiration: number;
  certificate?: string;
  ca_chain?: string[];
  signed_key?: string;
  private_key?: string;
}

interface IssueResponse {
  data: Issued;
  warnings: string[] | null;
  /** Empty unless the role has `generate_lease`. */
  lease_id: string;
}

export function IssueForm({ mount }: { mount: OpenMount }) {
  const roles = useResource((signal) => loadRoles(mount, signal), []);
  if (roles.data?.names.length || (roles.data && !roles.data.isListed))
    return <Ordering mount={mount} {...roles.data} />;
  return (
    <Card flush>
      <Async resource={roles}>
        {() => (
          <EmptyState
            icon={Lock}
            title="This mount has no role"
            action={<Button href={caHref(mount, { tab: "roles" })}>Roles</Button>}
          >
            A role decides which names and lifetimes a certificate can have.
          </EmptyState>
        )}
      </Async>
    </Card>
  );
}

function Ordering({ mount, names, isListed }: { mount: OpenMount; names: string[]; isListed: boolean }) {
  const isSsh = mount.kind === "ssh";
  const linkedRole = useRoute().query.get("role");
  const hasChoices = names.length > 0 && (isListed || !mount.hasUnnamedRoles);
  const [typed, setTyped] = useState<Order>(() => {
    const preferred = [linkedRole, ...mount.namedRoles, isSsh ? "user" : "default"];
    const role = preferred.find((name) => name && names.includes(name)) ?? names[0] ?? "";
    return { ...EMPTY_ORDER, role, verb: isSsh ? "sign" : "issue", isHost: isSsh && role === "host" };
  });
  const [result, setResult] = useState<IssueResponse & { name: string }>();
  const routeOf = (verb: string, role: string) => `${mount.path}${verb}/${role}`;
  // A typed name is not asked about at each key press. The node decides when it is sent.
  const can = useCapabilities(["issue", "sign"].map((verb) => routeOf(verb, hasChoices ? typed.role : "*")));
  const allVerbs = toOptions(VERBS[mount.kind]);
  const allowedVerbs = allVerbs.filter(({ value }) => hasChoices && can?.(routeOf(value, typed.role), "update"));
  const verbs = allowedVerbs.length > 0 ? allowedVerbs : allVerbs;
  const verb = (verbs.find(({ value }) => value === typed.verb) ?? verbs[0])?.value as Order["verb"];
  const order = { ...typed, verb, role: typed.role.trim() };
  const sending = useAction(async () => {
    if (!isRoleName(order.role)) throw new Error("a role's name cannot have a slash, or be “.” or “..”");
    if (verb === "sign") rejectPrivateKey(order.publicPart);
    const options = { body: orderBody(mount.kind, order), namespace: mount.namespace };
    const response = await vault<IssueResponse>(encodePath(routeOf(verb, order.role)), options);
    // Most roles take the names from a CSR, so the typed ones may not be the certificate's.
    setResult({ ...response, name: (verb === "issue" && namesOf(order)[0]) || "" });
  });
  function edit(changes: Partial<Order>) {
    setTyped((last) => ({ ...last, ...changes }));
    sending.clearError();
  }
  return (
    <>
      <Card
        title={isSsh ? "Sign a key" : "Issue a certificate"}
        description="The audit log records its serial number, its names and you as the requester."
        footer={<Cli command={orderCommand(mount, order)} />}
      >
        <div class="order-form">
          <Form onSubmit={sending.run}>
            <Field label="Role">
              {hasChoices ? (
                <Select
                  value={typed.role}
                  options={names.map((value) => ({ value, label: value }))}
                  onValue={(role) => edit({ role, isHost: isSsh && role === "host" })}
                />
              ) : (
                <Input value={typed.role} onValue={(role) => edit({ role })} required />
              )}
            </Field>
            {verbs.length > 1 && (
              <div class="row">
                <Segmented
                  label="Key"
                  value={verb}
                  options={verbs}
                  onValue={(value) => edit({ verb: value as Order["verb"] })}
                />
              </div>
            )}
            {isSsh ? <SshFields order={order} onEdit={edit} /> : <PkiFields order={order} onEdit={edit} />}
            <Field label="Lifetime" hint="Leave it empty for the role's.">
              <Input value={order.ttl} onValue={(ttl) => edit({ ttl })} placeholder="Such as 12h or 30d" />
            </Field>
            <ErrorBanner error={sending.error} />
            <div class="row">
              <Button type="submit" variant="primary" isBusy={sending.isRunning}>
                {verb === "sign" ? "Sign" : "Issue"}
              </Button>
            </div>
          </Form>
        </div>
      </Card>
      {result && <ResultDialog {...result} onClose={() => setResult(undefined)} />}
    </>
  );
}

interface FieldsProps {
  order: Order;
  onEdit: (changes: Partial<Order>) => void;
}

function PublicPart({ order, onEdit, ...field }: FieldsProps & { label: string; hint: string; placeholder: string }) {
  if (order.verb !== "sign") return null;
  return (
    <Field label={field.label} hint={field.hint}>
      <TextArea
        value={order.publicPart}
        onValue={(publicPart) => onEdit({ publicPart })}
        placeholder={field.placeholder}
        rows={5}
        mono
        required
      />
    </Field>
  );
}

function PkiFields({ order, onEdit }: FieldsProps) {
  const hint =
    order.verb === "sign"
      ? "Only for a role that does not take the names from the request."
      : "DNS names, IP addresses, email addresses or URIs, with spaces or commas between them.";
  return (
    <>
      <PublicPart
        {...{ order, onEdit }}
        label="Certificate request"
        hint="A CSR in PEM. Its private key stays with you."
        placeholder="-----BEGIN CERTIFICATE REQUEST-----"
      />
      <Field label="Names" hint={hint}>
        <Input
          value={order.names}
          onValue={(names) => onEdit({ names })}
          placeholder="www.example.com"
          required={order.verb === "issue"}
        />
      </Field>
    </>
  );
}

function SshFields({ order, onEdit }: FieldsProps) {
  return (
    <>
      <PublicPart
        {...{ order, onEdit }}
        label="Public key"
        hint="The contents of a file such as ~/.ssh/id_ed25519.pub."
        placeholder="ssh-ed25519 AAAA…"
      />
      <Field label="Certificate for">
        <Select
          value={order.isHost ? "host" : "user"}
          options={toOptions({ user: "A user", host: "A host" })}
          onValue={(kind) => onEdit({ isHost: kind === "host" })}
        />
      </Field>
      <Field
        label={order.isHost ? "Host names" : "User names"}
        hint={`With spaces or commas between them.${order.isHost ? "" : " Leave it empty for the role's default user."}`}
      >
        <Input value={order.names} onValue={(names) => onEdit({ names })} required={order.isHost} />
      </Field>
    </>
  );
}

function ResultDialog(props: IssueResponse & { name: string; onClose: () => void }) {
  const { serial_number, expiration, certificate = "", ca_chain = [], signed_key, private_key } = props.data;
  // These are the names by which `ssh` finds a key's certificate.
  const [keyFile, certificateFile] = signed_key
    ? [`id_${sshKeyName(signed_key)}`, `id_${sshKeyName(signed_key)}-cert.pub`]
    : [`${fileStem(props.name)}.key`, `${fileStem(props.name)}.pem`];
  const text = signed_key ?? pemFile([certificate, ...ca_chain]);
  const [isKeySaved, setKeySaved] = useState(false);
  function saveKey(key: string) {
    download(keyFile, pemFile([key]));
    setKeySaved(true);
  }
  async function askToClose() {
    const question = {
      title: "Close without downloading the private key?",
      message: "It cannot be shown again.",
      confirmLabel: "Discard the key",
      isDangerous: true,
    };
    if (!private_key || isKeySaved || (await confirm(question))) props.onClose();
  }
  return (
    <Dialog
      title="Your new certificate"
      size="medium"
      onClose={askToClose}
      onSubmit={props.onClose}
      footer={
        <Button type="submit" variant="primary">
          Done
        </Button>
      }
    >
      <Notices items={props.warnings ?? []} />
      {props.lease_id && (
        <Banner tone="danger" title="Logging out can revoke this certificate">
          Its role has <code>generate_lease</code>, so it is revoked when this session's token expires or is revoked.
          For a certificate that must last, use a role without leases.
        </Banner>
      )}
      {private_key && (
        <>
          <Banner tone="warning">Save the private key now. It is not stored, and cannot be shown again.</Banner>
          <CopyField label="Private key" value={pemFile([private_key])} isSecret />
        </>
      )}
      <div class="issued-certificate">
        <CopyField label={signed_key ? "Certificate" : "Certificate and chain"} value={text.trim()} />
      </div>
      <Properties
        items={[
          ["Serial number", <Code text={signed_key ? describeSshSerial(serial_number) : serial_number} />],
          ["Expires", <Time ms={expiration * 1000} exact />],
        ]}
      />
      <div class="row wrap">
        {private_key && (
          <Button icon={Download} onClick={() => saveKey(private_key)}>
            Download the private key
          </Button>
        )}
        <Button icon={Download} onClick={() => download(certificateFile, text)}>
          Download the certificate
        </Button>
      </div>
    </Dialog>
  );
}

function sshKeyName(certificate: string): string {
  const algorithm = /^\S*?(ed25519|ecdsa)/.exec(certificate)?.[1] ?? "rsa";
  return certificate.startsWith("sk-") ? `${algorithm}_sk` : algorithm;
}
