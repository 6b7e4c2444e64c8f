// The value and the actions of a row, and the rows of new secrets.

import { ArrowRight, Copy, Dices, Flame, FolderInput, Maximize2, Pencil, Trash2, Undo2, X } from "lucide";
import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { hasStatus } from "../../api/errors";
import { hasVersions } from "../../api/mounts";
import type { SecretAction } from "../../api/secrets";
import { Badge, Button, Icon, Input, Menu, type MenuItem, SafeText, Spinner, TextArea, toast } from "../../components";
import { type Bytes, decodeText, encodeText } from "../../lib/bytes";
import { formatBytes, plural, sentence } from "../../lib/format";
import { toError, useAction } from "../../lib/hooks";
import { visibleText } from "../../lib/invisible";
import { historyItem, secretsHistoryHref } from "../history/links";
import { generatePassword, parseFields } from "../secrets/fields";
import { MASKED_INPUT, Mask, MaskedText, RevealButton } from "../secrets/masking";
import { refIn } from "../secrets/paths";
import { copyOrShow } from "../secrets/ValueCard";
import type { DirectoryDraft, Target } from "./draft";
import {
  EDIT_LABELS,
  type Edit,
  fitsInRow,
  isChange,
  isValueEdit,
  openSecret,
  planValue,
  readProblem,
  type ValueEdit,
} from "./edits";

export type BulkAction = "move" | "delete" | "destroy";

/** What the rows ask their editor to do. */
export interface RowContext {
  draft: DirectoryDraft;
  /** Shows a value that was read in a dialog. */
  onView: (name: string, isRevealed: boolean) => void;
  /** Opens an edit in the dialog. */
  onEdit: (id: number) => void;
  onAction: (action: BulkAction, targets: Target[]) => void;
}

/** The actions on whole secrets that these permissions allow. */
export function bulkItems(context: RowContext, allowed: ReadonlySet<SecretAction>, targets: Target[]): MenuItem[] {
  const onSelect = (action: BulkAction) => () => context.onAction(action, targets);
  const mayDelete = allowed.has("soft-delete") || allowed.has("soft-delete-active");
  return [
    allowed.has("get") && allowed.has("delete") && { label: "Move", icon: FolderInput, onSelect: onSelect("move") },
    mayDelete &&
      hasVersions(context.draft.directory.mount) && { label: "Delete", icon: Trash2, onSelect: onSelect("delete") },
    allowed.has("delete") && { label: "Destroy", icon: Flame, isDangerous: true, onSelect: onSelect("destroy") },
  ].filter((item) => !!item);
}

/** Such as `3 fields`. */
function describeValue(bytes: Bytes): string {
  const text = decodeText(bytes);
  if (text === undefined) return `Binary, ${formatBytes(bytes.length)}`;
  const fieldCount = parseFields(text)?.length;
  return fieldCount ? plural(fieldCount, "field") : plural(text.trim().split("\n").length, "line");
}

interface SecretCellProps extends RowContext {
  name: string;
  /** What the user may do in the secret's directory. Each action asks about the secret itself. */
  allowed: ReadonlySet<SecretAction>;
  /** Whether the listing shows that no version is active. */
  isEmpty: boolean;
}

export function SecretCell({ name, allowed, isEmpty, ...context }: SecretCellProps) {
  const { draft, onView, onEdit } = context;
  const { mount } = draft.directory;
  const [label, edit, value] = [visibleText(draft.relative(name)), draft.editOf(name), draft.values.get(name)];
  const isRevealed = !!value && draft.revealed.has(name) && fitsInRow(value.bytes);
  const [focusedId, setFocusedId] = useState<number>();
  const action = useAction((run: () => Promise<unknown>) =>
    run().catch((error) => toast(`${label}: ${sentence(toError(error).message)}`, "danger")),
  );
  async function reveal() {
    if (isRevealed) return draft.update(() => draft.revealed.delete(name));
    const read = await draft.read(await openSecret(mount, name));
    if (read && fitsInRow(read.bytes)) draft.update(() => draft.revealed.add(name));
    else if (read) onView(name, true);
  }
  async function copy() {
    const read = await draft.read(await openSecret(mount, name));
    if (read) await copyOrShow(Promise.resolve(read), () => onView(name, false));
  }
  async function startEditing() {
    const secret = await openSecret(mount, name);
    // This fails before the read if the user may not write.
    let planned = planValue(secret, undefined);
    if (!readProblem(secret)) {
      try {
        const base = await draft.read(secret);
        if (!base) return;
        planned = planValue(secret, base.bytes, base);
      } catch (error) {
        // Without the metadata, only the read shows that there is no value.
        if (secret.info || !hasStatus(error, 404)) throw error;
      }
    }
    const [added] = draft.add([planned]);
    if (added && !planned.isInline) onEdit(added.id);
    else setFocusedId(added?.id);
  }

  if (edit && (isChange(edit, draft.directory.name) || (isValueEdit(edit) && edit.isInline))) {
    return (
      <span class="row value-cell">
        {isValueEdit(edit) ? (
          <ValueInput {...context} edit={edit} label={label} takesFocus={edit.id === focusedId} />
        ) : (
          <span class="row grow">
            <Badge tone={EDIT_LABELS[edit.kind][2]}>{EDIT_LABELS[edit.kind][0]}</Badge>
            {edit.kind === "move" && (
              <>
                <Icon icon={ArrowRight} size={13} />
                <span class="truncate">
                  <SafeText text={edit.to} />
                </span>
              </>
            )}
          </span>
        )}
        <Button
          variant="ghost"
          size="small"
          icon={Undo2}
          label={`Discard the change of ${label}`}
          onClick={() => draft.discard(edit.id)}
        />
      </span>
    );
  }
  const [mayRead, mayEdit] = [!!value || (allowed.has("get") && !isEmpty), allowed.has("put")];
  return (
    <span class="row value-cell">
      <span class="row grow">
        {!value && !isEmpty && <Mask />}
        {!value && isEmpty && <span class="muted truncate">No value</span>}
        {value && (
          <button type="button" class="truncate" title="Show the whole value" onClick={() => onView(name, isRevealed)}>
            {fitsInRow(value.bytes) ? (
              <code>
                <MaskedText text={decodeText(value.bytes) ?? ""} isRevealed={isRevealed} />
              </code>
            ) : (
              <Badge>{describeValue(value.bytes)}</Badge>
            )}
          </button>
        )}
        {action.isRunning && <Spinner />}
      </span>
      {mayRead && <RevealButton name={label} size="small" isRevealed={isRevealed} onClick={() => action.run(reveal)} />}
      <span class="row from-640">
        {mayRead && (
          <Button variant="ghost" size="small" icon={Copy} label={`Copy ${label}`} onClick={() => action.run(copy)} />
        )}
        {mayEdit && (
          <Button
            variant="ghost"
            size="small"
            icon={Pencil}
            label={`Edit ${label}`}
            onClick={() => action.run(startEditing)}
          />
        )}
      </span>
      <Menu
        label={`Actions for ${label}`}
        items={[
          mayRead && { label: "Copy the value", icon: Copy, onSelect: () => action.run(copy) },
          mayEdit && { label: "Edit the value", icon: Pencil, onSelect: () => action.run(startEditing) },
          historyItem(secretsHistoryHref(refIn(mount, name), false)),
          ...bulkItems(context, allowed, [{ name, isDirectory: false }]),
        ]}
      />
    </span>
  );
}

interface ValueInputProps extends RowContext {
  edit: Edit & ValueEdit;
  label: string;
  takesFocus?: boolean;
}

function ValueInput({ draft, onEdit, edit, label, takesFocus }: ValueInputProps) {
  const [isRevealed, setRevealed] = useState(edit.kind === "change" && draft.revealed.has(edit.name));
  const control = useRef<HTMLTextAreaElement>(null);
  useLayoutEffect(() => {
    if (takesFocus) control.current?.focus();
  }, [takesFocus]);
  const setText = (text: string) => draft.replace(edit.id, { ...edit, bytes: encodeText(text) });
  const open = (
    <Button
      variant="ghost"
      size="small"
      icon={Maximize2}
      label={`Edit ${label} as fields, text or a file`}
      onClick={() => onEdit(edit.id)}
    />
  );
  if (!edit.isInline) {
    return (
      <>
        <span class="row grow">
          <Badge tone="accent">{edit.bytes && describeValue(edit.bytes)}</Badge>
        </span>
        {open}
      </>
    );
  }
  return (
    <>
      {/* A password input would drop pasted line breaks, and make the browser offer to store the value. */}
      <TextArea
        ref={control}
        aria-label={`Value of ${label}`}
        placeholder={edit.kind === "change" && !edit.base ? "new value" : "value"}
        {...(!isRevealed && MASKED_INPUT)}
        mono
        rows={1}
        value={(edit.bytes && decodeText(edit.bytes)) ?? ""}
        onValue={setText}
        // A line break that the row cannot show would end up in the value.
        onKeyDown={(event) => event.key === "Enter" && event.preventDefault()}
      />
      <span class="row from-640">
        <RevealButton name={label} size="small" isRevealed={isRevealed} onClick={() => setRevealed(!isRevealed)} />
        <Button
          variant="ghost"
          size="small"
          icon={Dices}
          label={`Generate a random value for ${label}`}
          onClick={() => setText(generatePassword())}
        />
      </span>
      {open}
    </>
  );
}

/** `problems` are by the ID of an edit. */
export function NewRows({ problems, ...context }: RowContext & { problems: ReadonlyMap<number, string> }) {
  const { draft } = context;
  const additions = draft.edits.filter(isValueEdit).filter(({ kind }) => kind === "add");
  if (additions.length === 0) return null;
  return (
    <ul class="new-rows" aria-label="New secrets">
      {additions.map((edit, index) => (
        <NewRow
          key={edit.id}
          {...context}
          edit={edit}
          label={`new secret ${index + 1}`}
          problem={problems.get(edit.id)}
        />
      ))}
    </ul>
  );
}

function NewRow({ problem, ...props }: ValueInputProps & { problem: string | undefined }) {
  const { draft, edit, label } = props;
  // After an upload there can be a thousand rows, and a keystroke changes one.
  return useMemo(
    () => (
      <li>
        <Input
          aria-label={`Name of ${label}`}
          aria-invalid={!!problem}
          placeholder="name"
          mono
          value={draft.relative(edit.name)}
          onValue={(name) => draft.replace(edit.id, { ...edit, name: draft.directory.name + name })}
        />
        <span class="row value-cell">
          <ValueInput {...props} />
          <Button
            variant="ghost"
            size="small"
            icon={X}
            label={`Remove ${label}`}
            onClick={() => draft.discard(edit.id)}
          />
        </span>
        {problem && <p class="field-error small">{problem}</p>}
      </li>
    ),
    [edit, label, problem],
  );
}
