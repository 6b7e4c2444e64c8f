import { Braces, Dices, Plus, X } from "lucide";
import { Banner, Button, ErrorBanner, FileDrop, Input, Segmented, TextArea } from "../../components";
import { formatBytes } from "../../lib/format";
import { useAction } from "../../lib/hooks";
import { convertDraft, type Draft } from "./draft";
import { fieldProblem, generatePassword, type SecretField } from "./fields";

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
  return (
    <div class="stack tight">
      <div class="row">
        <span class="grow medium small">Value</span>
        <Segmented
          label="Format"
          size="small"
          options={FORMATS}
          value={draft.format}
          onValue={(format) => onDraft(convertDraft(draft, format))}
        />
      </div>
      {draft.format === "fields" && (
        <FieldsEditor fields={draft.fields} onFields={(fields) => onDraft({ ...draft, fields })} />
      )}
      {draft.format === "text" && (
        <TextArea aria-label="Value" mono rows={9} value={draft.text} onValue={(text) => onDraft({ ...draft, text })} />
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

function FieldsEditor({ fields, onFields }: { fields: SecretField[]; onFields: (fields: SecretField[]) => void }) {
  function addField(event: MouseEvent) {
    const editor = (event.currentTarget as HTMLElement).closest(".fields-editor");
    onFields([...fields, { key: "", text: "", isJson: false }]);
    requestAnimationFrame(() => [...(editor?.querySelectorAll("input") ?? [])].at(-1)?.focus());
  }
  return (
    <div class="fields-editor stack tight">
      {fields.map((field, index) => {
        const change = (changed: Partial<SecretField>) => onFields(fields.with(index, { ...field, ...changed }));
        const problem = field.key || field.text ? fieldProblem(fields, index) : undefined;
        const number = index + 1;
        return (
          <div class="field-row">
            <Input
              aria-label={`Name of field ${number}`}
              placeholder="name"
              mono
              value={field.key}
              onValue={(key) => change({ key })}
            />
            <TextArea
              aria-label={`Value of field ${number}`}
              aria-invalid={!!problem}
              placeholder="value"
              mono
              rows={Math.min(field.text.split("\n", 8).length, 8)}
              value={field.text}
              onValue={(text) => change({ text })}
            />
            <span class="field-tools">
              <Button
                variant="ghost"
                icon={Dices}
                label={`Generate a random value for field ${number}`}
                onClick={() => change({ text: generatePassword(), isJson: false })}
              />
              <Button
                variant="ghost"
                icon={Braces}
                label={`Store field ${number} as JSON instead of a string`}
                pressed={field.isJson}
                onClick={() => change({ isJson: !field.isJson })}
              />
              <Button
                variant="ghost"
                icon={X}
                label={`Remove field ${number}`}
                onClick={() => onFields(fields.toSpliced(index, 1))}
              />
            </span>
            {problem && <p class="field-error small">{problem}</p>}
          </div>
        );
      })}
      <div>
        <Button size="small" icon={Plus} onClick={addField}>
          Add a field
        </Button>
      </div>
    </div>
  );
}
