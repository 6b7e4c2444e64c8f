// One version's value. One audited read shows the names of its fields, and each stays masked until the user reveals it.

import { Copy, Eye, List, Lock, PackageOpen, Share2, X } from "lucide";
import { useEffect, useLayoutEffect, useMemo, useState } from "preact/hooks";
import { hasVersions } from "../../api/mounts";
import { Button, Card, Cli, EmptyState, ErrorBanner, Time, toast } from "../../components";
import { decodeText } from "../../lib/bytes";
import { useAction, useShortcut } from "../../lib/hooks";
import { option } from "../../lib/shell";
import { ShareDialog, type ShareDialogProps } from "../share/ShareDialog";
import { parseFields, type SecretField } from "./fields";
import { useReveals } from "./masking";
import { secretCommand } from "./paths";
import { findVersion, type OpenSecret, prepareRead, readAgreed, VALUE_LIFETIME_MS, type VersionValue } from "./reading";
import { ValueActions, ValueContents } from "./ValueContents";
import { activateItem, StateBadge, stateOf, undeleteItem } from "./versions";

interface ValueCardProps {
  secret: OpenSecret;
  /** `undefined`: the active version, whose number is not known. */
  version: number | undefined;
  /** The same version if the user chose it, as opposed to following the active one. */
  chosen: number | undefined;
  /** The value, once it has been read. */
  value: VersionValue | undefined;
  onValue: (value: VersionValue | undefined) => void;
}

export function ValueCard(props: ValueCardProps) {
  const { secret, version, value } = props;
  const { ref, info, allowed, mount } = secret;
  const described = findVersion(info, version);
  const isReadable = allowed.has("get") && (!info || described?.state === "enabled");
  const { text, fields, reveals, reading, toggle } = useReading(props, isReadable);
  const sharing = useSharing(props, fields);

  const activation = described && activateItem(secret, described);
  const isVersioned = hasVersions(mount);
  const options = [isVersioned && version !== info?.active && option("--version", version)];
  const title = (
    <span class="row">
      Value
      {isVersioned && (value ?? described) && <span class="muted">version {value?.version ?? version}</span>}
      {isVersioned && info && described && <StateBadge version={described} info={info} />}
    </span>
  );
  const contents = value && { secret, bytes: value.bytes, text, fields, reveals };
  const actions = (
    <>
      {activation && (
        <Button size="small" icon={activation.icon} onClick={activation.onSelect}>
          {version && version < (info?.active ?? 0) ? "Roll back" : "Activate"}
        </Button>
      )}
      {contents && <ValueActions {...contents} />}
      {isReadable && (
        <Button size="small" icon={Share2} isBusy={sharing.isRunning} onClick={() => sharing.run()}>
          Share
        </Button>
      )}
      {!value && isReadable && (
        <Button size="small" icon={Copy} onClick={() => reading.run("copy")}>
          Copy
        </Button>
      )}
      {(value || isReadable) && (
        <Button size="small" icon={value ? X : Eye} isBusy={reading.isRunning} onClick={toggle}>
          {value ? "Hide" : "Reveal"}
        </Button>
      )}
    </>
  );
  const error = reading.error ?? sharing.error;
  const footer = isReadable && <Cli command={secretCommand("get", ref, { options })} />;
  return (
    <Card title={title} actions={actions} flush footer={footer}>
      {error && (
        <div class="card-body">
          <ErrorBanner error={error} />
        </div>
      )}
      {contents && <ValueContents {...contents} onShare={isReadable ? sharing.run : undefined} />}
      {!value && isReadable && <Unread onRead={() => reading.run("list")} />}
      {!value && !isReadable && <Unreadable secret={secret} version={version} />}
      {sharing.dialog}
    </Card>
  );
}

/** Reads the value on request, tracks which parts are revealed, and forgets the value after a while. */
function useReading({ secret, version, chosen, value, onValue }: ValueCardProps, isReadable: boolean) {
  const described = findVersion(secret.info, version);
  const text = useMemo(() => value && decodeText(value.bytes), [value]);
  const fields = useMemo(() => parseFields(text ?? "") ?? [], [text]);
  // The names of fields, or `undefined` for the whole text.
  const reveals = useReveals<string | undefined>();
  useLayoutEffect(() => {
    if (!value) reveals.set([]);
  }, [value]);

  const reading = useAction(async (purpose: "list" | "reveal" | "copy") => {
    // An earlier reveal may have returned after the user chose another version.
    reveals.set([]);
    const preparing = prepareRead(secret, chosen);
    // The clipboard must not wait for the user's response to a question.
    if (described?.reads_left !== null && !(await preparing)) return;
    const request = preparing.then((read) => read && readAgreed(read.secret, read.version));
    if (purpose === "copy") return copyOrShow(request, onValue);
    const read = await request;
    reveals.set(read && purpose === "reveal" && !hasFields(read) ? [undefined] : []);
    onValue(read);
  });
  const toggle = () => (value ? onValue(undefined) : isReadable && reading.run("reveal"));
  useShortcut("v", toggle);
  useEffect(() => {
    if (!value || described?.reads_left !== null) return;
    const timer = setTimeout(() => onValue(undefined), VALUE_LIFETIME_MS);
    return () => clearTimeout(timer);
  }, [value]);
  return { text, fields, reveals, reading, toggle };
}

/** Shares the version that is shown, or otherwise the one that a read would return now. */
function useSharing({ secret, chosen, value }: ValueCardProps, fields: readonly SecretField[]) {
  const { ref, info, mount } = secret;
  const [shared, setShared] = useState<Omit<ShareDialogProps, "secret" | "onClose">>();
  const sharing = useAction(async (field?: string) => {
    const current = value ? info : await secret.refresh();
    const number = value?.version ?? chosen ?? current?.active ?? undefined;
    setShared({
      version: hasVersions(mount) ? number : undefined,
      field,
      fields: fields.map(({ key }) => key),
      readsLeft: findVersion(current, number)?.reads_left,
    });
  });
  const dialog = shared && (
    <ShareDialog secret={ref} {...shared} onRead={secret.reload} onClose={() => setShared(undefined)} />
  );
  return { ...sharing, dialog };
}

function Unread({ onRead }: { onRead: () => void }) {
  return (
    <div class="unread">
      <div class="grow">
        <p class="medium">The value has not been read</p>
        <p class="muted small">Showing its fields is one read in the audit log. Their values stay masked.</p>
      </div>
      <Button icon={List} onClick={onRead}>
        Show fields
      </Button>
    </div>
  );
}

const hasFields = (value: VersionValue) => !!parseFields(decodeText(value.bytes) ?? "")?.length;

/** Copies a plain value that is being read. Any other is shown masked, so that the read is not lost. */
export async function copyOrShow(reading: Promise<VersionValue | undefined>, show: (value: VersionValue) => void) {
  const blob = reading.then((value) => {
    if (!value || hasFields(value) || decodeText(value.bytes) === undefined)
      throw new Error("there is no text to copy");
    return new Blob([value.bytes], { type: "text/plain" });
  });
  try {
    // Safari allows writing only during the click, so the clipboard gets a promise.
    await Promise.all([blob, navigator.clipboard.write([new ClipboardItem({ "text/plain": blob })])]);
    toast("The value is copied.");
  } catch {
    const value = await reading;
    if (!value) return;
    show(value);
    toast(hasFields(value) ? "Nothing is copied yet. Choose a field." : "The value could not be copied.", "warning");
  }
}

function Unreadable({ secret, version }: { secret: OpenSecret; version: number | undefined }) {
  const described = findVersion(secret.info, version);
  if (!secret.info || described?.state === "enabled") {
    return (
      <EmptyState icon={Lock} title="You may not read this value">
        Your policies do not allow reading this secret's data.
      </EmptyState>
    );
  }
  if (!described) {
    return (
      <EmptyState icon={PackageOpen} title={version ? `There is no version ${version}` : "No version is active"} />
    );
  }
  const restore = undeleteItem(secret, described);
  return (
    <EmptyState
      icon={PackageOpen}
      tone="warning"
      title={`Version ${version} is ${stateOf(described, secret.info)[0].toLowerCase()}`}
      action={
        restore && (
          <Button icon={restore.icon} onClick={restore.onSelect}>
            Undelete
          </Button>
        )
      }
    >
      Its value cannot be read.{" "}
      {described.recoverable_until_ms && (
        <>
          It will be destroyed <Time ms={described.recoverable_until_ms} />.
        </>
      )}
    </EmptyState>
  );
}
