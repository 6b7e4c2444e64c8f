// One version's value, which stays masked until the user reveals it.

import { Copy, Download, Eye, EyeOff, FileDigit, Lock, PackageOpen } from "lucide";
import { useEffect, useMemo, useState } from "preact/hooks";
import {
  Button,
  Card,
  Cli,
  CopyButton,
  copyText,
  EmptyState,
  ErrorBanner,
  SafeText,
  Segmented,
  Time,
  toast,
} from "../../components";
import { decodeText, download } from "../../lib/bytes";
import { formatBytes } from "../../lib/format";
import { useAction, useScrollFocus, useShortcut } from "../../lib/hooks";
import { visibleText } from "../../lib/invisible";
import { option } from "../../lib/shell";
import { MASK } from "./DiffView";
import { parseFields, type SecretField } from "./fields";
import { secretCommand, splitName } from "./paths";
import { findVersion, type OpenSecret, prepareRead, readAgreed, type VersionValue } from "./reading";
import { activateItem, StateBadge, stateOf, undeleteItem } from "./versions";

/** A revealed value is masked again after this time, unless reading it again would use up a read. */
const REVEAL_MS = 120_000;

const VIEWS = [
  { value: "fields", label: "Fields" },
  { value: "text", label: "Text" },
] as const;

interface ValueCardProps {
  secret: OpenSecret;
  /** `undefined`: the active version, whose number is not known. */
  version: number | undefined;
  /** The same version if the user chose it, as opposed to following the active one. */
  chosen: number | undefined;
  revealed: VersionValue | undefined;
  onRevealed: (value: VersionValue | undefined) => void;
}

export function ValueCard({ secret, version, chosen, revealed, onRevealed }: ValueCardProps) {
  const { ref, info, allowed, mount } = secret;
  const described = findVersion(info, version);
  const [view, setView] = useState<"fields" | "text">("fields");
  const text = useMemo(() => revealed && decodeText(revealed.bytes), [revealed]);
  const fields = useMemo(() => (text === undefined ? undefined : parseFields(text)), [text]);
  const isReadable = allowed.has("get") && (!info || described?.state === "enabled");

  const reading = useAction(async (purpose: "reveal" | "copy") => {
    const preparing = prepareRead(secret, chosen);
    // The clipboard must not wait for the user's response to a question.
    if (described?.reads_left !== null && !(await preparing)) return;
    const value = preparing.then((read) => read && readAgreed(read.secret, read.version));
    if (purpose === "reveal") onRevealed(await value);
    else await copyOrReveal(value, onRevealed);
  });
  const toggle = () => (revealed ? onRevealed(undefined) : isReadable && reading.run("reveal"));
  useShortcut("v", toggle);
  useEffect(() => {
    if (!revealed || described?.reads_left !== null) return;
    const timer = setTimeout(() => onRevealed(undefined), REVEAL_MS);
    return () => clearTimeout(timer);
  }, [revealed]);

  const activation = described && activateItem(secret, described);
  const isVersioned = mount.kv_version === 2;
  const title = (
    <span class="row">
      Value
      {isVersioned && (revealed ?? described) && <span class="muted">version {revealed?.version ?? version}</span>}
      {isVersioned && info && described && <StateBadge version={described} info={info} />}
    </span>
  );
  const actions = (
    <>
      {activation && (
        <Button size="small" icon={activation.icon} onClick={activation.onSelect}>
          {version && version < (info?.active ?? 0) ? "Roll back" : "Activate"}
        </Button>
      )}
      {fields && <Segmented label="View" options={VIEWS} value={view} onValue={setView} size="small" />}
      {revealed && (
        <Button
          size="small"
          icon={Download}
          label="Download"
          onClick={() => download(splitName(ref.name)[1], revealed.bytes)}
        />
      )}
      {(revealed ? text !== undefined : isReadable) && (
        <Button
          size="small"
          icon={Copy}
          onClick={async () => {
            if (text === undefined) await reading.run("copy");
            else if (await copyText(text)) toast("The value is copied.");
          }}
        >
          Copy
        </Button>
      )}
      {(revealed || isReadable) && (
        <Button size="small" icon={revealed ? EyeOff : Eye} isBusy={reading.isRunning} onClick={toggle}>
          {revealed ? "Hide" : "Reveal"}
        </Button>
      )}
    </>
  );
  const options = [isVersioned && version !== info?.active && option("--version", version)];
  return (
    <Card
      title={title}
      actions={actions}
      flush
      footer={isReadable && <Cli command={secretCommand("get", ref, { options })} />}
    >
      {reading.error && (
        <div class="card-body">
          <ErrorBanner error={reading.error} />
        </div>
      )}
      {!revealed && isReadable && (
        <button type="button" class="masked" tabIndex={-1} aria-hidden="true" onClick={toggle}>
          <span class="masked-dots">{MASK + MASK}</span>
          <span class="muted small">Revealing or copying is one read in the audit log.</span>
        </button>
      )}
      {!revealed && !isReadable && <Unreadable secret={secret} version={version} />}
      {revealed && text === undefined && (
        <EmptyState icon={FileDigit} title={`Binary data, ${formatBytes(revealed.bytes.length)}`}>
          Download it to use it.
        </EmptyState>
      )}
      {fields?.length && view === "fields" ? (
        <FieldList fields={fields} />
      ) : (
        text !== undefined && <PlainText text={text} />
      )}
    </Card>
  );
}

/** Copies a value that is being read. If that is not possible, it reveals the value, so that the read is not lost. */
async function copyOrReveal(
  reading: Promise<VersionValue | undefined>,
  reveal: (value: VersionValue) => void,
): Promise<void> {
  const blob = reading.then((value) => {
    if (!value || decodeText(value.bytes) === undefined) throw new Error("there is no text to copy");
    return new Blob([value.bytes], { type: "text/plain" });
  });
  try {
    // Safari allows writing only during the click, so the clipboard gets a promise.
    await Promise.all([blob, navigator.clipboard.write([new ClipboardItem({ "text/plain": blob })])]);
    toast("The value is copied.");
  } catch {
    const value = await reading;
    if (!value) return;
    reveal(value);
    toast("The value could not be copied, so it is revealed.", "warning");
  }
}

function FieldList({ fields }: { fields: SecretField[] }) {
  return (
    <dl class="field-list">
      {fields.map(({ key, text }) => (
        <div>
          <dt class="mono muted">
            <SafeText text={key} />
          </dt>
          <dd>
            <code class="grow">{text ? <SafeText text={text} multiline /> : <span class="muted">(empty)</span>}</code>
            <CopyButton text={text} label={`Copy ${visibleText(key)}`} />
          </dd>
        </div>
      ))}
    </dl>
  );
}

function PlainText({ text }: { text: string }) {
  return (
    <pre class="plain-value" ref={useScrollFocus<HTMLPreElement>()}>
      {text ? <SafeText text={text} multiline /> : <span class="muted">(empty)</span>}
    </pre>
  );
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
