// Edits a value as fields, as text or as a file. What is typed stays masked until the user reveals it.

import { Braces, Copy, Dices, FileUp, Plus, X } from "lucide";
import { useRef, useState } from "preact/hooks";
import { parseEnvFile } from "../../api/secrets";
import {
  Banner,
  Button,
  copyText,
  ErrorBanner,
  FileDrop,
  Input,
  SafeText,
  Segmented,
  TextArea,
  toast,
} from "../../components";
import { decodeText } from "../../lib/bytes";
import { formatBytes, plural, sentence } from "../../lib/format";
import { useAction } from "../../lib/hooks";
import { convertDraft, type Draft } from "./draft";
import { fieldProblem, generatePassword, type SecretField, withFields } from "./fields";
import { MASKED_INPUT, RevealAllButton, RevealButton, type Reveals, useReveals } from "./masking";

/** Far above any node's limit for a value. It keeps a wrong file from freezing the page. */
const FILE_BYTES_MAX = 32 << 20;

const FORMATS = [
  { value: "fields", label: "Fields" },
  { value: "text", label: "Text" },
  { value: "file", label: "File" },
] as const;

export function DraftEditor({ draft, onDraft }: { draft: Draft; onDraft: (draft: Draft) => void }) {
  const loading = useAction(async (file: File) => {
    if (file.size > FILE_BYTES_MAX)
      throw new Error(`the file has ${formatBytes(file.size)}, which is too large for a secret`);
    onDraft({ format: "file", name: file.name, bytes: new Uint8Array(await file.arrayBuffer()) });
  });
  const texts =
    draft.format === "fields" ? draft.fields.map(({ text }) => text) : draft.format === "text" ? [draft.text] : [];
  // By position in `texts`.
  const reveals = useReveals<number>();
  return (
    <div class="stack tight">
      <div class="row">
        <span class="grow medium small">Value</span>
        {texts.length > 0 && <RevealAllButton keys={[...texts.keys()]} reveals={reveals} />}
        <Segmented
          label="Format"
          size="small"
          options={FORMATS}
          value={draft.format}
          onValue={(format) => {
            reveals.set([]);
            onDraft(convertDraft(draft, format));
          }}
        />
      </div>
      {draft.format === "fields" && (
        <FieldsEditor fields={draft.fields} reveals={reveals} onFields={(fields) => onDraft({ ...draft, fields })} />
      )}
      {draft.format === "text" && (
        <TextArea
          aria-label="Value"
          {...(!reveals.has(0) && MASKED_INPUT)}
          mono
          rows={9}
          value={draft.text}
          onValue={(text) => onDraft({ ...draft, text })}
        />
      )}
      {draft.format === "file" && (
        <>
          <FileDrop
            label={draft.name || "Choose a file, or drop it here"}
            hint={draft.bytes ? `The value has ${formatBytes(draft.bytes.length)}.` : "It is stored byte for byte."}
            onFile={loading.run}
          />
          <ErrorBanner error={loading.error} />
        </>
      )}
      {texts.some((text) => text.includes("\r")) && (
        <Banner>This text has carriage returns, which editing keeps. Upload a file to change its line endings.</Banner>
      )}
      {draft.format !== "file" && draft.binary && (
        <Banner>The value is binary data, which has no text. What you type here replaces it.</Banner>
      )}
    </div>
  );
}

interface FieldsEditorProps {
  fields: SecretField[];
  reveals: Reveals<number>;
  onFields: (fields: SecretField[]) => void;
}

function FieldsEditor({ fields, reveals, onFields }: FieldsEditorProps) {
  const [editor, envInput] = [useRef<HTMLDivElement>(null), useRef<HTMLInputElement>(null)];
  const [warnings, setWarnings] = useState<string[]>([]);
  // The user can type while a file is parsed.
  const latest = useRef({ fields, onFields });
  latest.current = { fields, onFields };
  function addField() {
    onFields([...fields, { key: "", text: "", isJson: false }]);
    requestAnimationFrame(() =>
      [...(editor.current?.querySelectorAll<HTMLElement>(".field-row input") ?? [])].at(-1)?.focus(),
    );
  }
  function removeField(index: number) {
    const remaining = [...fields.keys()].toSpliced(index, 1);
    reveals.set(remaining.flatMap((before, after) => (reveals.has(before) ? after : [])));
    onFields(fields.toSpliced(index, 1));
  }
  const importing = useAction(async (file: File) => {
    const variables = await parseEnvFile(file);
    const imported = variables.map(({ name, bytes }) => {
      const text = decodeText(bytes);
      if (text === undefined) throw new Error(`the value of ${name} is not text`);
      return { key: name, text, isJson: false };
    });
    reveals.set([]);
    latest.current.onFields(withFields(latest.current.fields, imported));
    setWarnings(variables.flatMap(({ name, warning }) => (warning ? `${name}: ${sentence(warning)}` : [])));
    toast(`${plural(imported.length, "field")} set from the file.`);
  });
  return (
    <div ref={editor} class="stack tight">
      {fields.map((field, index) => (
        <FieldRow
          field={field}
          number={index + 1}
          problem={field.key || field.text ? fieldProblem(fields, index) : undefined}
          isRevealed={reveals.has(index)}
          onToggle={() => reveals.toggle(index)}
          onChange={(changed) => onFields(fields.with(index, { ...field, ...changed }))}
          onRemove={() => removeField(index)}
        />
      ))}
      <div class="row wrap">
        <Button size="small" icon={Plus} onClick={addField}>
          Add a field
        </Button>
        <Button
          size="small"
          variant="ghost"
          icon={FileUp}
          isBusy={importing.isRunning}
          onClick={() => envInput.current?.click()}
        >
          Set fields from .env
        </Button>
        <input
          ref={envInput}
          type="file"
          hidden
          onChange={({ currentTarget: input }) => {
            const file = input.files?.[0];
            if (file) void importing.run(file);
            // Choosing the same file again must fire another event.
            input.value = "";
          }}
        />
      </div>
      <ErrorBanner error={importing.error} />
      {warnings.length > 0 && (
        <Banner tone="warning">
          <SafeText text={warnings.join("\n")} multiline />
        </Banner>
      )}
    </div>
  );
}

interface FieldRowProps {
  field: SecretField;
  number: number;
  problem: string | undefined;
  isRevealed: boolean;
  onToggle: () => void;
  onChange: (changed: Partial<SecretField>) => void;
  onRemove: () => void;
}

function FieldRow({ field, number, problem, isRevealed, onToggle, onChange, onRemove }: FieldRowProps) {
  return (
    <div class="field-row">
      <Input
        aria-label={`Name of field ${number}`}
        placeholder="name"
        mono
        value={field.key}
        onValue={(key) => onChange({ key })}
      />
      {/* A password input would drop line breaks, and make the browser offer to store the value. */}
      <TextArea
        aria-label={`Value of field ${number}`}
        aria-invalid={!!problem}
        placeholder="value"
        {...(!isRevealed && MASKED_INPUT)}
        mono
        rows={field.text.split("\n", isRevealed ? 8 : 3).length}
        value={field.text}
        onValue={(text) => onChange({ text })}
      />
      <span class="field-tools">
        <RevealButton name={`field ${number}`} isRevealed={isRevealed} onClick={onToggle} />
        <Button
          variant="ghost"
          icon={Copy}
          label={`Copy field ${number}`}
          onClick={async () => (await copyText(field.text)) && toast("The field is copied.")}
        />
        <Button
          variant="ghost"
          icon={Dices}
          label={`Generate a random value for field ${number}`}
          onClick={() => onChange({ text: generatePassword(), isJson: false })}
        />
        <Button
          variant="ghost"
          icon={Braces}
          label={`Store field ${number} as JSON instead of a string`}
          pressed={field.isJson}
          onClick={() => onChange({ isJson: !field.isJson })}
        />
        <Button variant="ghost" icon={X} label={`Remove field ${number}`} onClick={onRemove} />
      </span>
      {problem && <p class="field-error small">{problem}</p>}
    </div>
  );
}
