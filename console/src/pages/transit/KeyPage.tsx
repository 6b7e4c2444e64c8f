// A key: its versions and settings, a form to try it, and who has access. It offers only what the user may do.

import { RefreshCw, SearchX, Settings2, Trash2 } from "lucide";
import { ApiError, ignoreStatus } from "../../api/errors";
import { mountPath } from "../../api/mounts";
import { type Caller, useSession } from "../../api/session";
import {
  Async,
  Badge,
  Button,
  Card,
  Cli,
  EmptyState,
  ErrorBanner,
  lazy,
  Menu,
  Page,
  Properties,
} from "../../components";
import { formatDuration } from "../../lib/format";
import { useAction, useResource } from "../../lib/hooks";
import { href, useRoute } from "../../lib/router";
import { formHref, readSettings, useOpenForm } from "../access/SettingsDialog";
import { includesCapability, ownCapabilities } from "../access/scope";
import { deleteKey, rotateKey } from "./changes";
import { KeySettingsDialog } from "./forms";
import { keyHref, mountHref } from "./links";
import {
  isKeyName,
  KEY_OPERATIONS,
  type KeyDescription,
  type KeyPermission,
  type KeyRef,
  keyCommand,
  keyRoute,
  type OpenKey,
} from "./model";
import { operationsOf, TryKey } from "./TryKey";
import { Versions } from "./Versions";

const AccessTab = lazy(async () => (await import("../secret-tabs/AccessTab")).AccessTab);

type Requirement = [permission: KeyPermission, path: string, capability: string];

/** Reads the key only if that is allowed, so that opening the page leaves no denial in the audit log. */
async function loadKey(caller: Caller, key: KeyRef, signal: AbortSignal) {
  if (!isKeyName(key.name)) return { allowed: new Set<KeyPermission>(), description: undefined, exists: false };
  const requirements: Requirement[] = [
    ["read", keyRoute(key), "read"],
    ["delete", keyRoute(key), "delete"],
    ["usage", keyRoute(key, "keys", "usage"), "read"],
    ["upsert", keyRoute(key, "encrypt"), "create"],
    ...(["config", "rotate", "trim"] as const).map(
      (name): Requirement => [name, keyRoute(key, "keys", name), "update"],
    ),
    ...KEY_OPERATIONS.map((name): Requirement => [name, keyRoute(key, name), "update"]),
  ];
  const [paths, { namespace }] = [[...new Set(requirements.map(([, path]) => path))], key.mount];
  const capabilities = await ownCapabilities(caller, namespace, paths, signal).catch(ignoreStatus(403));
  const granted = requirements.filter(
    ([, path, capability]) => !capabilities || includesCapability(capabilities.get(path), capability),
  );
  const allowed = new Set(granted.map(([permission]) => permission));
  if (allowed.size === 0 && !caller.can_audit) throw new ApiError(403, "denied", "access denied");
  try {
    const description = allowed.has("read")
      ? await readSettings<KeyDescription>(keyRoute(key), namespace, signal)
      : undefined;
    return { allowed, description, exists: !!description || !allowed.has("read") };
  } catch (error) {
    // Without the default policy, a token cannot ask for its capabilities.
    ignoreStatus(403)(error);
    allowed.delete("read");
    return { allowed, description: undefined, exists: true };
  }
}

export function KeyPage({ mount, name }: KeyRef) {
  const { caller } = useSession();
  const [tab, form] = [useRoute().query.get("tab"), useOpenForm()];
  const loaded = useResource((signal) => loadKey(caller, { mount, name }, signal), []);
  const key: OpenKey | undefined = loaded.data?.exists
    ? { mount, name, ...loaded.data, reload: loaded.reload }
    : undefined;
  const deletion = useAction(deleteKey);
  const offered = [
    key && (key.allowed.has("read") || key.allowed.has("usage")) && { id: undefined, label: "Versions" },
    key && operationsOf(key).length > 0 && { id: "try", label: "Try it" },
    key && caller.can_audit && { id: "access", label: "Access" },
  ].filter((offer) => !!offer);
  const current = offered.find(({ id }) => id === tab) ?? offered[0] ?? { id: "try" };
  const tabs = offered.map(({ id, label }) => ({
    label,
    href: keyHref(mount, name, { tab: id }),
    isCurrent: id === current.id,
  }));
  return (
    <Page
      title={name}
      breadcrumbs={[
        { label: "Transit", href: href("/transit", { namespace: mount.namespace }) },
        { label: mountPath(mount).slice(0, -1), href: mountHref(mount) },
      ]}
      badges={key?.description && <KeyBadges description={key.description} />}
      actions={<Actions mount={mount} name={name} openKey={key} onDelete={deletion.run} />}
      tabs={tabs.length > 1 ? tabs : undefined}
    >
      <ErrorBanner error={deletion.error} />
      {!key ? (
        <Card flush>
          <Async resource={loaded} denied="Your policies allow nothing with this key.">
            {() => (
              <EmptyState
                icon={SearchX}
                title="There is no such key"
                action={<Button href={mountHref(mount)}>Show all keys</Button>}
              >
                If it was deleted in the last seven days, the list of keys offers to recover it.
              </EmptyState>
            )}
          </Async>
        </Card>
      ) : current.id === "access" ? (
        <AccessTab namespace={mount.namespace} mount={mount.path} name={name} isKey />
      ) : current.id === "try" ? (
        <TryKey openKey={key} />
      ) : (
        <>
          {key.description && <Facts openKey={key} description={key.description} />}
          <Versions openKey={key} />
        </>
      )}
      {key && form === "settings" && <KeySettingsDialog openKey={key} />}
    </Page>
  );
}

interface ActionsProps extends KeyRef {
  /** A key that does not exist still has audit entries. */
  openKey: OpenKey | undefined;
  onDelete: (key: OpenKey) => void;
}

function Actions({ mount, name, openKey: key, onDelete }: ActionsProps) {
  const { caller } = useSession();
  const auditQuery = { namespace: mount.namespace || "root", mount: mount.path.slice(0, -1), secret: name };
  const auditHref = href("/audit", { ...auditQuery, view: "all", since: "all" });
  return (
    <>
      {caller.can_audit && <Button href={auditHref}>Audit entries</Button>}
      {key?.allowed.has("config") && (
        <Button icon={Settings2} href={formHref("settings")}>
          Settings
        </Button>
      )}
      {key?.allowed.has("rotate") && key.description?.imported_key_allow_rotation !== false && (
        <Button variant="primary" icon={RefreshCw} onClick={() => rotateKey(key)}>
          Rotate
        </Button>
      )}
      {key?.allowed.has("delete") && (
        <Menu
          label="More actions"
          class="button secondary square"
          items={[{ label: "Delete", icon: Trash2, isDangerous: true, onSelect: () => onDelete(key) }]}
        />
      )}
    </>
  );
}

const KeyBadges = ({ description }: { description: KeyDescription }) => (
  <>
    <Badge>{description.type}</Badge>
    {description.imported_key && <Badge>Imported</Badge>}
    {description.exportable && <Badge tone="warning">Exportable</Badge>}
  </>
);

function Facts({ openKey: key, description }: { openKey: OpenKey; description: KeyDescription }) {
  const { auto_rotate_period: periodS, min_decryption_version: decryptsFrom, derived } = description;
  const exportRule = description.allow_plaintext_backup ? "Allowed, also as a backup" : "Allowed";
  const rotation = description.imported_key_allow_rotation === false ? "By importing a version" : "On request";
  return (
    <Card footer={<Cli command={keyCommand("show", key)} />}>
      <div class="columns key-facts">
        <Properties
          items={[
            ["Rotation", periodS ? `Every ${formatDuration(periodS * 1000, 4)}` : rotation],
            ["Decrypts and verifies", `From version ${decryptsFrom}`],
            ["Encrypts and signs", `From version ${Math.max(decryptsFrom, description.min_encryption_version)}`],
            ["Derivation", description.convergent_encryption ? "Convergent" : derived ? "For each context" : "None"],
          ]}
        />
        <Properties
          items={[
            ["Audit log", description.log_every_use ? "Every call" : "Repeated calls are counted"],
            ["Export", description.exportable ? exportRule : "Not allowed"],
            ["Deletion", description.deletion_allowed ? "Allowed" : "Not allowed"],
          ]}
        />
      </div>
    </Card>
  );
}
