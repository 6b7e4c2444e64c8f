// Creates a secret or a new version in two steps: edit, then review the changes. The write is a check-and-set against the
// version that was active when the editor opened.

import { useMemo, useState } from "preact/hooks";
import { hasPhrase, ignoreStatus } from "../../api/errors";
import type { Mount } from "../../api/mounts";
import { hasVersions } from "../../api/mounts";
import { printedSecret } from "../../api/names";
import { getInfo, writeValue } from "../../api/secrets";
import { Banner, Button, Checkbox, confirmDiscard, Dialog, SafeText, toast } from "../../components";
import { areEqual, type Bytes } from "../../lib/bytes";
import { useAction } from "../../lib/hooks";
import { navigate } from "../../lib/router";
import { option } from "../../lib/shell";
import { interruptedState, useUnsavedWork } from "../../lib/unsaved";
import { ValueDiff } from "./DiffView";
import { DraftEditor } from "./DraftEditor";
import { type Draft, draftBytes, draftOf, lostFieldsProblem, rebaseDraft } from "./draft";
import { type ChosenPath, initialPath, isAmbiguous, PathFields } from "./PathFields";
import { directoryProblem, nameProblem, refIn, secretCommand, secretHref } from "./paths";
import { findVersion, type OpenSecret, readVersion, type VersionValue } from "./reading";

export type EditorTarget = (
  | { secret?: undefined; mount: Mount; name: string }
  /** Without `base`, the current value was not read. */
  | { secret: OpenSecret; base: VersionValue | undefined }
) & {
  /** A value that comes from another secret. The editor opens on its review, and the page stays after saving. */
  copy?: { bytes: Bytes; title: string };
};

/** What the editor needs to resume after a new login. */
interface EditorState {
  target: EditorTarget;
  path: ChosenPath;
  base: VersionValue | undefined;
  cas: number | undefined;
  draft: Draft;
  activate: boolean;
}

const WORK_NAME = "value";

/** The target of the editor that was open on this page when the session ended. */
export const interruptedTarget = () => interruptedState<EditorState>(WORK_NAME)?.target;

function initialState(target: EditorTarget): EditorState {
  const { secret, copy } = target;
  if (!secret)
    return { target, path: initialPath(target), base: undefined, cas: 0, draft: draftOf(copy?.bytes), activate: true };
  const [{ base }, path] = [target, { mount: secret.mount, name: secret.ref.name }];
  const cas = secret.info ? (secret.info.active ?? 0) : base?.version;
  return { target, path, base, cas, draft: draftOf((copy ?? base)?.bytes), activate: true };
}

interface EditorDialogProps {
  target: EditorTarget;
  onSaved?: () => void;
  onClose: () => void;
}

export function EditorDialog({ target, onSaved, onClose }: EditorDialogProps) {
  const { secret, copy } = target;
  const [initial] = useState(() => interruptedState<EditorState>(WORK_NAME) ?? initialState(target));
  const [path, setPath] = useState(initial.path);
  const [base, setBase] = useState(initial.base);
  const [cas, setCas] = useState(initial.cas);
  const [draft, setDraft] = useState(initial.draft);
  const [activate, setActivate] = useState(initial.activate);
  const [acceptsNoFields, setAcceptsNoFields] = useState(false);
  const [step, setStep] = useState<"edit" | "review" | "conflict" | "rebased">(copy ? "review" : "edit");
  const ref = refIn(path.mount, path.name);
  const bytes = useMemo(() => draftBytes(draft), [draft]);
  const isUntouched = base ? !!bytes && areEqual(base.bytes, bytes) : bytes?.length === 0;
  const isUnchanged = isUntouched && !!base && base.version === cas;
  const hasNoEdits = isUntouched || (!!copy && !!bytes && areEqual(copy.bytes, bytes));
  const isNamed = !!secret || (path.name !== "" && !nameProblem(path.name) && !isAmbiguous(path));
  const fieldsProblem = useMemo(() => bytes && lostFieldsProblem(base?.bytes, bytes), [base, bytes]);
  const canStage = !!secret && hasVersions(path.mount);
  const state: EditorState = { target, path, base, cas, draft, activate };
  useUnsavedWork(WORK_NAME, hasNoEdits ? undefined : state, close);

  async function save() {
    if (!bytes) return;
    const written = await writeValue(ref, bytes, { activate, cas }).catch((error: Error) => {
      if (!hasPhrase(error.message, "otherActiveVersion")) throw error;
      if (!secret) throw new Error("a secret with this name already exists");
      setStep("conflict");
    });
    if (!written) return;
    const status = written.is_active ? "active" : "staged";
    if (!secret) toast(`${printedSecret(ref)} is created.`);
    else if (written.is_new) toast(`Version ${written.version} is saved and ${status}.`);
    else toast(`Version ${written.version} already has this value, and is ${status}.`);
    onClose();
    onSaved?.();
    if (!copy) navigate(secretHref(ref, { version: !written.is_active && written.version }), { replace: !!secret });
  }

  /** Moves the edit onto the version that is active now. */
  async function rebase() {
    if (!secret) return;
    const info = secret.info && (await getInfo(ref).catch(ignoreStatus(404)));
    const isGone = !!secret.info && findVersion(info, info?.active)?.state !== "enabled";
    const theirs = base && !isGone ? await readVersion({ ...secret, info }, info?.active ?? undefined) : undefined;
    if (base && !isGone && !theirs) return;
    if (theirs) setDraft(rebaseDraft(draft, base?.bytes, theirs.bytes));
    setBase(theirs);
    setCas(secret.info ? (info?.active ?? 0) : theirs?.version);
    setStep("rebased");
    secret.reload();
  }

  const submitting = useAction(async () => {
    if (step === "edit") setStep("review");
    else await (step === "conflict" ? rebase() : save());
  });
  async function close(): Promise<boolean> {
    const mayClose = !submitting.isRunning && (hasNoEdits || (await confirmDiscard()));
    if (mayClose) onClose();
    return mayClose;
  }
  function goBack() {
    submitting.clearError();
    setStep("edit");
  }
  const canSubmit = !!bytes && isNamed && !isUnchanged && (!fieldsProblem || acceptsNoFields);
  const labels = { edit: "Review changes", conflict: "Load their version", review: "Save", rebased: "Save" };
  return (
    <Dialog
      title={copy?.title ?? (step !== "edit" ? "Review the changes" : secret ? "New version" : "New secret")}
      description={(secret || step !== "edit") && <SafeText text={printedSecret(ref)} />}
      size="large"
      onClose={close}
      onSubmit={() => canSubmit && submitting.run()}
      error={submitting.error}
      cli={step === "edit" ? undefined : putCommand(path, draft, activate && canStage, cas)}
      footer={
        <>
          {step !== "edit" && canStage && (
            <span class="grow">
              <Checkbox checked={activate} onValue={setActivate}>
                Activate immediately
              </Checkbox>
            </span>
          )}
          <Button onClick={step === "edit" ? close : goBack}>
            {step === "edit" ? "Cancel" : copy ? "Edit first" : "Back"}
          </Button>
          <Button type="submit" variant="primary" disabled={!canSubmit} isBusy={submitting.isRunning}>
            {labels[step]}
          </Button>
        </>
      }
    >
      {step === "edit" && !secret && (
        <PathFields
          label="Name"
          placeholder="app/database"
          path={path}
          problem={path.name.endsWith("/") && isUntouched ? directoryProblem(path.name) : nameProblem(path.name)}
          onPath={setPath}
        />
      )}
      {secret && !base && <Banner>The current value was not read. The new version replaces all of it.</Banner>}
      {base && !!cas && base.version !== cas && (
        <Banner tone="warning">
          This starts from version {base.version}. Activating it replaces version {cas}, whose changes are not shown
          here.
        </Banner>
      )}
      {step === "conflict" && (
        <Banner tone="danger" title="Another user changed this secret, so nothing was saved">
          Load their version to compare it with yours.
        </Banner>
      )}
      {step === "rebased" && (
        <Banner tone="warning" title={base ? `This compares with version ${base.version} now` : "Nothing is saved yet"}>
          Check the changes again before you save.
        </Banner>
      )}
      {step === "edit" ? (
        <DraftEditor draft={draft} onDraft={setDraft} />
      ) : (
        bytes && <ValueDiff before={base?.bytes} after={bytes} />
      )}
      {fieldsProblem && (
        <Banner tone="warning" title="This is not a valid JSON object">
          <div class="stack tight">
            <p>{fieldsProblem}. Vault clients would get the whole value as one field.</p>
            <Checkbox checked={acceptsNoFields} onValue={setAcceptsNoFields}>
              Store it as it is, without fields
            </Checkbox>
          </div>
        </Banner>
      )}
      {step !== "edit" && bytes?.length === 0 && <Banner tone="warning">The value is empty.</Banner>}
      {step !== "edit" && secret && !hasVersions(path.mount) && (
        <Banner tone="warning">A KV v1 mount keeps no versions. Saving destroys the current value.</Banner>
      )}
    </Dialog>
  );
}

function putCommand(path: ChosenPath, draft: Draft, activate: boolean, cas: number | undefined): string {
  const file = draft.format === "file" && option("--file", draft.name);
  return secretCommand("put", refIn(path.mount, path.name), {
    options: [
      path.isLiteral && path.mount.is_default && "--literal",
      file,
      activate && "--activate",
      option("--cas", cas),
    ],
  });
}
