// A value that has been read: its fields, its text or its size, and what can be done with it.

import { Braces, Copy, Download, FileDigit, List, Share2 } from "lucide";
import { Button, CopyButton, copyText, EmptyState, Menu, SafeText, toast } from "../../components";
import { type Bytes, download } from "../../lib/bytes";
import { formatBytes } from "../../lib/format";
import { useScrollFocus } from "../../lib/hooks";
import { visibleText } from "../../lib/invisible";
import type { SecretField } from "./fields";
import { MaskedText, RevealAllButton, RevealButton, type Reveals } from "./masking";
import { splitName } from "./paths";
import type { OpenSecret } from "./reading";

interface ReadValueProps {
  secret: Pick<OpenSecret, "ref">;
  bytes: Bytes;
  /** `undefined` for binary data. */
  text: string | undefined;
  /** Empty unless the value is a JSON object. */
  fields: SecretField[];
  /** By the name of a field, or `undefined` for the whole text. */
  reveals: Reveals<string | undefined>;
}

export function ValueActions({ secret, bytes, text, fields, reveals }: ReadValueProps) {
  const save = () => download(splitName(secret.ref.name)[1], bytes);
  if (text === undefined || fields.length === 0) {
    return <Button size="small" icon={Download} label="Download" onClick={save} />;
  }
  const showsText = reveals.has(undefined);
  const copy = async () => (await copyText(text)) && toast("All fields are copied.");
  return (
    <>
      <Menu
        label="Actions for all fields"
        items={[
          { label: "Copy as JSON", icon: Copy, onSelect: copy },
          showsText
            ? { label: "Show as fields", icon: List, onSelect: () => reveals.set([]) }
            : { label: "Reveal as JSON", icon: Braces, onSelect: () => reveals.set([undefined]) },
          { label: "Download", icon: Download, onSelect: save },
        ]}
      />
      {!showsText && <RevealAllButton keys={fields.map(({ key }) => key)} reveals={reveals} />}
    </>
  );
}

interface ValueContentsProps extends ReadValueProps {
  /** `undefined` if the version can no longer be read. */
  onShare: ((field: string) => void) | undefined;
}

export function ValueContents({ bytes, text, fields, reveals, onShare }: ValueContentsProps) {
  if (text === undefined) {
    return (
      <EmptyState icon={FileDigit} title={`Binary data, ${formatBytes(bytes.length)}`}>
        Download it to use it.
      </EmptyState>
    );
  }
  if (fields.length === 0 || reveals.has(undefined)) {
    return (
      <div class="plain-value">
        <MaskedValue text={text} reveals={reveals} />
      </div>
    );
  }
  return (
    <dl class="field-list">
      {fields.map((field) => (
        <div key={field.key}>
          <dt class="mono">
            <SafeText text={field.key} />
          </dt>
          <dd>
            <MaskedValue
              name={field.key}
              text={field.text}
              isJson={field.isJson}
              reveals={reveals}
              onShare={onShare && (() => onShare(field.key))}
            />
          </dd>
        </div>
      ))}
    </dl>
  );
}

interface MaskedValueProps extends Pick<ReadValueProps, "reveals"> {
  /** The field's name. `undefined` for the whole text. */
  name?: string;
  text: string;
  isJson?: boolean;
  onShare?: (() => void) | undefined;
}

function MaskedValue({ name, text, isJson, reveals, onShare }: MaskedValueProps) {
  const [label, isRevealed] = [visibleText(name ?? "the value"), reveals.has(name)];
  return (
    <>
      <code class="grow field-value" ref={useScrollFocus<HTMLElement>()}>
        <span>
          <MaskedText text={text} isJson={isJson} isRevealed={isRevealed} />
        </span>
      </code>
      <span class="field-tools">
        <RevealButton name={label} size="small" isRevealed={isRevealed} onClick={() => reveals.toggle(name)} />
        <CopyButton text={text} label={`Copy ${label}`} />
        {onShare && <Button variant="ghost" size="small" icon={Share2} label={`Share ${label}`} onClick={onShare} />}
      </span>
    </>
  );
}
