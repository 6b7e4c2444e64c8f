// Shows and edits a value that does not fit into a row: one with fields, several lines or binary data.

import { useMemo, useState } from "preact/hooks";
import { printedSecret } from "../../api/names";
import type { SecretRef } from "../../api/secrets";
import { Banner, Button, Card, confirmDiscard, Dialog, SafeText } from "../../components";
import { areEqual, type Bytes, decodeText } from "../../lib/bytes";
import { DraftEditor } from "../secrets/DraftEditor";
import { type Draft, draftBytes, draftOf } from "../secrets/draft";
import { parseFields } from "../secrets/fields";
import { useReveals } from "../secrets/masking";
import { secretCommand } from "../secrets/paths";
import { ValueActions, ValueContents } from "../secrets/ValueContents";
import type { ValueEdit } from "./edits";

interface ValueDialogProps {
  secret: SecretRef;
  bytes: Bytes;
  /** Whether a value without fields starts revealed. */
  isRevealed: boolean;
  onClose: () => void;
}

export function ValueDialog({ secret, bytes, isRevealed, onClose }: ValueDialogProps) {
  const text = useMemo(() => decodeText(bytes), [bytes]);
  const fields = useMemo(() => parseFields(text ?? "") ?? [], [text]);
  const reveals = useReveals<string | undefined>(isRevealed && fields.length === 0 ? [undefined] : []);
  const contents = { secret: { ref: secret }, bytes, text, fields, reveals };
  return (
    <Dialog
      title={<SafeText text={printedSecret(secret)} />}
      size="large"
      onClose={onClose}
      cli={secretCommand("get", secret)}
    >
      <Card flush title="Value" actions={<ValueActions {...contents} />}>
        <ValueContents {...contents} onShare={undefined} />
      </Card>
    </Dialog>
  );
}

interface EditValueProps {
  secret: SecretRef;
  edit: ValueEdit;
  /** Called while the user types, so that the directory's draft protects the text. */
  onBytes: (bytes: Bytes | undefined) => void;
  onClose: () => void;
}

export function EditValueDialog({ secret, edit, onBytes, onClose }: EditValueProps) {
  const [initial] = useState(edit.bytes);
  const [draft, setDraft] = useState(() => draftOf(initial));
  const bytes = useMemo(() => draftBytes(draft), [draft]);
  function change(changed: Draft) {
    setDraft(changed);
    const typed = draftBytes(changed);
    if (typed) onBytes(typed.length > 0 || initial ? typed : undefined);
  }
  async function cancel() {
    const isUntouched = !!bytes && areEqual(bytes, initial ?? new Uint8Array());
    if (!isUntouched && !(await confirmDiscard())) return;
    onBytes(initial);
    onClose();
  }
  return (
    <Dialog
      title="Edit the value"
      description={<SafeText text={printedSecret(secret)} />}
      size="large"
      onClose={cancel}
      onSubmit={() => bytes && onClose()}
      footer={
        <>
          <span class="grow muted small">Nothing is saved until you review.</span>
          <Button onClick={cancel}>Cancel</Button>
          <Button type="submit" variant="primary" disabled={!bytes}>
            Apply
          </Button>
        </>
      }
    >
      {edit.kind === "change" && !edit.base && (
        <Banner>The current value was not read. This replaces all of it.</Banner>
      )}
      <DraftEditor draft={draft} onDraft={change} />
    </Dialog>
  );
}
