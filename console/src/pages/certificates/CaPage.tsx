// The PKI and SSH sections: each finds the mount that the URL names, and shows the tabs that the user may use.

import { Award, Plus, SearchX, SquareTerminal } from "lucide";
import type { ComponentChildren } from "preact";
import { loadMounts, type Mount, useMounts } from "../../api/mounts";
import { useSession } from "../../api/session";
import { Async, Button, Card, Cli, EmptyState, lazy, Page, SafeText } from "../../components";
import { useResource } from "../../lib/hooks";
import { href, useRoute } from "../../lib/router";
import { trimSlashes } from "../../lib/vaultLinks";
import { EnableDialog, MountPicker, otherMountButtons } from "../access/engines";
import { formHref, useOpenForm } from "../access/SettingsDialog";
import { useCapabilities, useScope } from "../access/scope";
import { NamespacePicker } from "../tasks/scope";
import { Inventory } from "./Inventory";
import { IssueForm } from "./IssueForm";
import { caHref } from "./links";
import { caCommand, type Engine, mountName, type OpenMount, openMount } from "./model";
import { PkiIssuers } from "./PkiIssuers";
import { RevocationWarnings, useRevocationStatus } from "./Revocations";
import { Roles } from "./Roles";
import { SshIssuers } from "./SshIssuers";
import { SshSetupDialog } from "./SshSetup";
import "../access/access.css";
import "../tasks/tasks.css";
import "./certificates.css";

const PkiSetupPage = lazy(async () => (await import("./PkiSetup")).PkiSetupPage);

const SECTIONS = {
  pki: {
    title: "PKI",
    description: "X.509 certificates for servers and clients, from your own CAs.",
    icon: Award,
    invitation: "One task creates a root CA, an intermediate CA and a role for your domains.",
    example: ["--domain", "example.com"],
  },
  ssh: {
    title: "SSH",
    description: "Certificates for SSH users and hosts, from a CA that they trust.",
    icon: SquareTerminal,
    invitation: "Hosts then trust one CA instead of each user's key, and users get certificates that expire in hours.",
    example: ["--user", "deploy"],
  },
};

export const PkiPage = () => (useRoute().segments[1] === "setup" ? <PkiSetupPage /> : <CaPage engine="pki" />);

export const SshPage = () => <CaPage engine="ssh" />;

function CaPage({ engine }: { engine: Engine }) {
  const { title, description, icon, invitation, example } = SECTIONS[engine];
  const { caller } = useSession();
  const { namespace } = useScope();
  const [{ query }, form] = [useRoute(), useOpenForm()];
  const path = trimSlashes(query.get("mount") ?? "");
  // The mounts may have changed since the login.
  const refreshed = useResource(loadMounts, []);
  const all = useMounts().filter(({ kind }) => kind === engine);
  const local = all.filter((mount) => mount.namespace === namespace);
  const mount = path ? local.find((candidate) => candidate.path === `${path}/`) : usualMount(local, engine);
  const opened = useResource(
    async (signal) => mount && openMount(caller, mount, signal),
    [mount?.accessor, mount?.namespace, mount?.path],
  );
  const newMounts = ["sys/mounts/*", `sys/mounts/${engine}`];
  const can = useCapabilities(newMounts);
  const canEnable = newMounts.some((route) => can?.(route, "update"));
  const setupButtons = canEnable && (
    <>
      <Button href={formHref("mount")}>New empty mount</Button>
      <Button
        variant={mount ? "secondary" : "primary"}
        icon={Plus}
        href={engine === "pki" ? href("/pki/setup", { namespace }) : formHref("setup")}
      >
        Set up a CA
      </Button>
    </>
  );
  const actions = (
    <>
      <NamespacePicker />
      {local.length > 1 && mount && <MountPicker mounts={local} current={mount} hrefOf={caHref} />}
      {mount && setupButtons}
    </>
  );
  const offered = opened.data ? offeredTabs(opened.data, query.has("serial")) : [];
  const current = offered.find(({ id }) => id === query.get("tab")) ?? offered[0];
  const tabs = offered.map(({ id, label }, index) => ({
    label,
    href: caHref(mount as Mount, { tab: index > 0 && id }),
    isCurrent: id === current?.id,
  }));
  const noMount = path ? (
    <EmptyState
      icon={SearchX}
      title="There is no such mount"
      action={<Button href={href(`/${engine}`, { namespace })}>Back to {title}</Button>}
    >
      No {title} mount has this path, or your policies allow nothing in it.
    </EmptyState>
  ) : (
    <EmptyState
      icon={icon}
      tone="accent"
      title={`No ${title} mount in this namespace`}
      action={[setupButtons, otherMountButtons(all, caHref)]}
    >
      {canEnable ? invitation : "None exists, or your policies allow nothing in it."}
    </EmptyState>
  );
  return (
    <Page
      title={title}
      description={mount?.description ? <SafeText text={mount.description} /> : description}
      actions={actions}
      tabs={tabs.length > 1 ? tabs : undefined}
    >
      {opened.data && current ? (
        <MountContent key={opened.data.openedMs} mount={opened.data} tab={current.id} />
      ) : mount ? (
        <Card flush>
          <Async resource={opened}>{() => null}</Async>
        </Card>
      ) : (
        <Card
          flush
          footer={canEnable && <Cli command={caCommand({ kind: engine, namespace, path: engine }, "setup", example)} />}
        >
          <Async resource={refreshed}>{() => noMount}</Async>
        </Card>
      )}
      {form === "mount" && <EnableDialog kind={engine} title={title} isFirst={local.length === 0} hrefOf={caHref} />}
      {form === "setup" && engine === "ssh" && (
        <SshSetupDialog path={mount ? mountName(mount) : "ssh"} onDone={opened.reload} />
      )}
    </Page>
  );
}

/** The mount of a root CA sorts before that of its intermediate, but issues almost nothing. */
const usualMount = (mounts: readonly Mount[], engine: Engine): Mount | undefined =>
  mounts.find(({ path }) => path === `${engine}/`) ?? mounts.find(({ path }) => !path.endsWith("-root/")) ?? mounts[0];

/** With `isCertificateLinked`, a user who may not read the inventory is told so. */
function offeredTabs({ kind, can, canIssue, creatableRole, namedRoles }: OpenMount, isCertificateLinked: boolean) {
  const hasRoles = can("roles/", "list") || !!creatableRole || namedRoles.some((name) => can(`roles/${name}`, "read"));
  const hasInventory = can("inventory", "read") || can("revoke", "update") || isCertificateLinked;
  return [
    hasInventory && { id: "certificates", label: "Certificates" },
    canIssue && { id: "issue", label: kind === "ssh" ? "Sign a key" : "Issue" },
    { id: "issuers", label: "Issuers" },
    hasRoles && { id: "roles", label: "Roles" },
  ].filter((offer) => !!offer);
}

function MountContent({ mount, tab }: { mount: OpenMount; tab: string }) {
  const status = useRevocationStatus(mount, tab === "issuers");
  const Issuers = mount.kind === "ssh" ? SshIssuers : PkiIssuers;
  const content: Record<string, ComponentChildren> = {
    certificates: <Inventory mount={mount} />,
    issue: <IssueForm mount={mount} />,
    issuers: <Issuers mount={mount} status={status} />,
    roles: <Roles mount={mount} />,
  };
  return (
    <>
      <RevocationWarnings mount={mount} status={status} />
      {content[tab]}
    </>
  );
}
