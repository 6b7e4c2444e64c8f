// The page of one secret. Opening it reads its metadata, never its value.

import { Columns3, FilePlus, Link, Pencil, Plus, SearchX, ShieldCheck } from "lucide";
import type { ComponentChildren } from "preact";
import { useEffect, useLayoutEffect, useState } from "preact/hooks";
import { hasStatus } from "../../api/errors";
import { hasVersions } from "../../api/mounts";
import { printedSecret } from "../../api/names";
import { getInfo, type SecretRef } from "../../api/secrets";
import { useSession } from "../../api/session";
import { Async, Badge, Button, Card, copyText, EmptyState, Menu, Page, SafeText, toast } from "../../components";
import { sentence } from "../../lib/format";
import { toError, useAction, useResource, useShortcut } from "../../lib/hooks";
import { navigate, useRoute } from "../../lib/router";
import { HistoryButton, secretsHistoryHref } from "../history/links";
import { loadEvents, previousVersion } from "../history/previousVersion";
import { AccessTab } from "../secret-tabs/AccessTab";
import { ConsumersTab } from "../secret-tabs/ConsumersTab";
import { HistoryTab } from "../secret-tabs/HistoryTab";
import { breadcrumbs } from "./breadcrumbs";
import { EditorDialog, type EditorTarget, interruptedTarget } from "./EditorDialog";
import { MetadataCard } from "./Metadata";
import {
  directoryHref,
  nameProblem,
  type SecretsLocation,
  secretCommand,
  secretHref,
  secretPath,
  splitName,
  stagesHref,
} from "./paths";
import { findVersion, loadSecret, type OpenSecret, prepareRead, readAgreed, type VersionValue } from "./reading";
import { ValueCard } from "./ValueCard";
import { VersionsCard } from "./VersionsCard";
import { activateItem, destroySecretItem, softDeleteItem } from "./versions";

const AUDIT_TABS = [
  { id: "history", label: "Activity", Content: HistoryTab },
  { id: "consumers", label: "Consumers", Content: ConsumersTab },
  { id: "access", label: "Access", Content: AccessTab },
];

export function SecretPage({ location }: { location: SecretsLocation }) {
  const { ref, mount } = location;
  const { query } = useRoute();
  const { can_audit } = useSession().caller;
  const loaded = useResource((signal) => loadSecret(ref, signal), [ref]);
  async function refresh() {
    const shown = loaded.data?.info;
    if (!shown) return undefined;
    const current = await getInfo(ref).catch((error) => {
      if (hasStatus(error, 404)) loaded.reload();
      throw error;
    });
    if (current.active !== shown.active) toast("The active version has changed since you opened this page.", "warning");
    loaded.update((data) => ({ ...data, info: current }));
    return current;
  }
  const secret: OpenSecret | undefined = loaded.data?.exists
    ? { ref, mount, ...loaded.data, reload: loaded.reload, refresh }
    : undefined;
  const info = secret?.info;
  const tab = can_audit ? AUDIT_TABS.find(({ id }) => id === query.get("tab")) : undefined;
  const chosen = (info && Number.parseInt(query.get("version") ?? "", 10)) || undefined;
  const version = chosen ?? info?.active ?? undefined;

  const [lastRead, setLastRead] = useState<VersionValue>();
  const value = !info || lastRead?.version === version ? lastRead : undefined;
  useLayoutEffect(() => setLastRead((last) => (last?.version === version ? last : undefined)), [version]);
  useLayoutEffect(() => setLastRead(undefined), [tab]);

  const [editor, setEditor] = useState<EditorTarget | undefined>(interruptedTarget);
  useEffect(() => {
    // A new active version hides the revealed value, which a limited read might not return again.
    if (editor || tab || (value && findVersion(info, version)?.reads_left !== null)) return;
    const onFocus = () => refresh().catch(() => undefined);
    addEventListener("focus", onFocus);
    return () => removeEventListener("focus", onFocus);
  }, [info, value, editor, tab]);

  const canRead = secret?.allowed.has("get") && (!info || findVersion(info, version)?.state === "enabled");
  const create = () => setEditor({ mount, name: ref.name });
  const opening = useAction(async () => {
    if (!secret) return;
    if (value || !canRead) return setEditor({ secret, base: value });
    try {
      const read = await prepareRead(secret, chosen);
      if (!read) return;
      const base = await readAgreed(read.secret, read.version);
      // If the user cancels, a limited read must not be lost.
      if (findVersion(read.secret.info, read.version)?.reads_left !== null) setLastRead(base);
      setEditor({ secret: read.secret, base });
    } catch (error) {
      // Without the metadata, only the read shows that there is no value.
      if (!info && hasStatus(error, 404)) setEditor({ secret, base: undefined });
      else toast(sentence(toError(error).message), "danger");
    }
  });
  function onSaved() {
    setLastRead(undefined);
    loaded.reload();
  }
  const canWrite = secret?.allowed.has("put");
  useShortcut("e", canWrite ? opening.run : undefined);

  const actions = secret && (
    <>
      {canWrite && (
        <Button variant="primary" icon={Pencil} isBusy={opening.isRunning} onClick={opening.run}>
          Edit
        </Button>
      )}
      {!info && secret.allowed.has("create") && !canWrite && (
        <Button variant="primary" icon={Plus} onClick={create}>
          Create it
        </Button>
      )}
      <MoreActions
        secret={secret}
        onReplace={canWrite && canRead ? () => setEditor({ secret, base: undefined }) : undefined}
      />
    </>
  );
  let content: ComponentChildren;
  if (tab) {
    content = !loaded.isLoading || loaded.data ? <tab.Content {...ref} info={info} /> : null;
  } else if (secret) {
    content = (
      <div class={info ? "secret-layout" : undefined}>
        <div class="stack">
          <ValueCard secret={secret} version={version} chosen={chosen} value={value} onValue={setLastRead} />
          {info && hasVersions(mount) && <VersionsCard secret={secret} info={info} selected={version} />}
        </div>
        {info && <MetadataCard secret={secret} info={info} />}
      </div>
    );
  } else {
    content = (
      <Card flush>
        <Async resource={loaded} denied={nameProblem(ref.name) ?? "Your policies allow nothing on this secret."}>
          {({ allowed }) => <Missing secret={ref} onCreate={allowed.has("create") ? create : undefined} />}
        </Async>
      </Card>
    );
  }
  return (
    <Page
      title={printedSecret(ref)}
      breadcrumbs={breadcrumbs(location)}
      badges={info?.is_protected && <Badge icon={ShieldCheck}>Protected</Badge>}
      description={info?.description && <SafeText text={info.description} />}
      cli={[
        {
          label: "Show the metadata and versions",
          command: secretCommand("secret show", ref, { options: ["--long"] }),
        },
        { label: "Read the value", command: secretCommand("get", ref) },
        { label: "Write a new version", command: secretCommand("put", ref, { options: ["--activate"] }) },
      ]}
      actions={
        <>
          {loaded.data && <HistoryButton href={secretsHistoryHref(ref, false)} />}
          {actions}
        </>
      }
      tabs={
        can_audit
          ? [{ id: undefined, label: "Overview" }, ...AUDIT_TABS].map(({ id, label }) => ({
              label,
              href: secretHref(ref, { tab: id }),
              isCurrent: id === tab?.id,
            }))
          : undefined
      }
    >
      {content}
      {editor && <EditorDialog target={editor} onSaved={onSaved} onClose={() => setEditor(undefined)} />}
    </Page>
  );
}

function MoreActions({ secret, onReplace }: { secret: OpenSecret; onReplace: (() => void) | undefined }) {
  const { ref, info } = secret;
  const active = findVersion(info, info?.active);
  const mayRollBack = secret.allowed.has("activate") && (info?.versions.length ?? 0) > 1;
  const events = useResource(
    async (signal) => (mayRollBack && info ? loadEvents(ref, info, signal) : []),
    [mayRollBack, info?.active, info?.state],
  );
  const previous = info && events.data && findVersion(info, previousVersion(info, events.data));
  const copyName = async () => (await copyText(printedSecret(ref))) && toast("The name is copied.");
  return (
    <Menu
      label="More actions"
      class="button secondary square"
      items={[
        { label: "Copy the name", icon: Link, onSelect: copyName },
        {
          label: "Compare stages",
          icon: Columns3,
          onSelect: () => navigate(stagesHref([], { from: splitName(secretPath(ref))[0] })),
        },
        onReplace && { label: "Replace without reading", icon: FilePlus, onSelect: onReplace },
        previous && activateItem(secret, previous),
        active && softDeleteItem(secret, active),
        destroySecretItem(secret),
      ]}
    />
  );
}

function Missing({ secret, onCreate }: { secret: SecretRef; onCreate: (() => void) | undefined }) {
  const actions = (
    <>
      <Button href={directoryHref(`${secretPath(secret)}/`)}>Open it as a directory</Button>
      {onCreate && (
        <Button variant="primary" icon={Plus} onClick={onCreate}>
          Create it
        </Button>
      )}
    </>
  );
  return (
    <EmptyState icon={SearchX} title="There is no such secret" action={actions}>
      It was destroyed, or it never existed.
    </EmptyState>
  );
}
