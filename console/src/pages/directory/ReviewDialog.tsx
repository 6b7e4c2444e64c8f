// Reviews a directory's edits, saves them as one change, and reports what happened to each.

import { X } from "lucide";
import { useMemo, useState } from "preact/hooks";
import { newChangeLabel } from "../../api/history";
import { hasVersions } from "../../api/mounts";
import { printedSecret } from "../../api/names";
import { Badge, Banner, Button, Checkbox, Dialog, Field, Input, SafeText, toast } from "../../components";
import { formatNumber, plural, sentence } from "../../lib/format";
import { useAction } from "../../lib/hooks";
import { visibleText } from "../../lib/invisible";
import { useObservable } from "../../lib/observable";
import { ValueDiff } from "../secrets/DiffView";
import { draftBytes, draftOf, lostFieldsProblem, rebaseDraft } from "../secrets/draft";
import { refIn } from "../secrets/paths";
import type { DirectoryDraft, SavedEdit } from "./draft";
import {
  EDIT_LABELS,
  type Edit,
  type Failure,
  isValueEdit,
  openSecret,
  planDeletion,
  planDestruction,
  planMove,
  planValue,
  readProblem,
} from "./edits";
import { OldNameUsers, useOldNameUsers } from "./OldNameUsers";
import { Omissions } from "./Omissions";

const EMPTY = new Uint8Array();

const FAILURE_TITLES: Record<Failure["kind"], string> = {
  conflict: "Not saved",
  rejected: "Not saved",
  skipped: "Not saved",
  unknown: "It may or may not have been saved",
};

interface ReviewProps {
  draft: DirectoryDraft;
  /** Why an edit cannot be saved, by its ID. */
  problems: ReadonlyMap<number, string>;
  onSaved: () => void;
  onClose: () => void;
}

export function ReviewDialog({ draft, problems, onSaved, onClose }: ReviewProps) {
  const { changes, directory } = draft;
  const { mount } = directory;
  // A second attempt belongs to the same change.
  const [label] = useState(() => newChangeLabel("edit"));
  const [saved, setSaved] = useState<SavedEdit[]>([]);
  const [typed, setTyped] = useState("");
  const [acceptsNoFields, setAcceptsNoFields] = useState(false);
  const [moved] = useState(() => changes.flatMap(({ kind, name }) => (kind === "move" ? refIn(mount, name) : [])));
  const users = useOldNameUsers(moved);
  const count = (kind: Edit["kind"]) => changes.filter((edit) => edit.kind === kind).length;
  const failures = changes.flatMap(({ failure }) => failure ?? []);
  const unknownCount = failures.filter(({ kind }) => kind === "unknown").length;
  const counts = [`${saved.length} saved`, `${failures.length - unknownCount} not saved`];
  if (unknownCount > 0) counts.push(`${unknownCount} unknown`);
  const outcome = `${counts.join(", ")}. The edits that remain are kept.`;
  const losesFields = changes.some(fieldsProblem);

  const saving = useAction(async () => {
    const all = [...saved, ...(await draft.save(label))];
    setSaved(all);
    onSaved();
    if (draft.changes.length > 0) return;
    const unchangedCount = all.filter(({ isChanged }) => !isChanged).length;
    const unchanged = unchangedCount > 0 ? ` ${plural(unchangedCount, "secret")} already had that value.` : "";
    toast(`${plural(all.length - unchangedCount, "change")} saved.${unchanged}`);
    onClose();
  });
  // The list can be long, and typing the confirmation does not change it.
  const list = useMemo(
    () => (
      <ul class="review-list" aria-label="Changes to save">
        {changes.map((edit) => (
          <PlannedEdit
            key={edit.id}
            draft={draft}
            edit={edit}
            problem={problems.get(edit.id)}
            isSaving={saving.isRunning}
          />
        ))}
        {saved.map(({ edit, isChanged }) => (
          <li key={edit.id} class="row">
            <Badge tone={isChanged ? "success" : "neutral"} dot>
              {isChanged ? EDIT_LABELS[edit.kind][1] : "Unchanged"}
            </Badge>
            <EditName draft={draft} edit={edit} />
          </li>
        ))}
      </ul>
    ),
    [saving.isRunning || draft.edits, saved],
  );
  const close = () => saving.isRunning || onClose();
  const canSave =
    changes.length > 0 &&
    problems.size === 0 &&
    !users.isLoading &&
    (count("destroy") === 0 || typed === "destroy") &&
    (!losesFields || acceptsNoFields);
  return (
    <Dialog
      title="Review the changes"
      description={<SafeText text={printedSecret(refIn(mount, directory.name)) || mount.path} />}
      size="large"
      onClose={close}
      onSubmit={() => canSave && saving.run()}
      error={failures.length > 0 && !saving.isRunning ? new Error(outcome) : undefined}
      footer={
        <>
          {losesFields && (
            <div class="review-consent">
              <Checkbox checked={acceptsNoFields} onValue={setAcceptsNoFields}>
                Store the values that are not valid JSON objects as they are, without fields
              </Checkbox>
            </div>
          )}
          {count("destroy") > 0 && (
            <div class="review-consent">
              <Field label={`Type destroy to remove ${plural(count("destroy"), "secret")} permanently`}>
                <Input value={typed} onValue={setTyped} mono />
              </Field>
            </div>
          )}
          <Button onClick={close}>Back</Button>
          <Button
            type="submit"
            variant={count("destroy") ? "danger" : "primary"}
            disabled={!canSave && !saving.isRunning}
            isBusy={saving.isRunning}
          >
            {saving.isRunning ? <Progress draft={draft} /> : `Save ${plural(changes.length, "change")}`}
          </Button>
        </>
      }
    >
      <Omissions omissions={draft.omissions} />
      {count("move") > 0 && <OldNameUsers users={users} />}
      {count("change") > 0 && !hasVersions(mount) && (
        <Banner tone="warning">A KV v1 mount keeps no versions. Saving destroys the current values.</Banner>
      )}
      {changes.length + saved.length === 0 && <p class="muted">There is nothing left to change.</p>}
      {list}
    </Dialog>
  );
}

const Progress = ({ draft }: { draft: DirectoryDraft }) =>
  `Saving, ${formatNumber(useObservable(draft.unsentCount))} left`;

const fieldsProblem = (edit: Edit) => isValueEdit(edit) && lostFieldsProblem(edit.base?.bytes, edit.bytes ?? EMPTY);

const EditName = ({ draft, edit }: { draft: DirectoryDraft; edit: Edit }) => (
  <span class="grow medium">
    <SafeText text={edit.kind === "move" ? edit.name : draft.relative(edit.name)} />
    {edit.kind === "move" && (
      <>
        <span class="muted"> to </span>
        <SafeText text={edit.to} />
      </>
    )}
  </span>
);

function notesOn(edit: Edit): string[] {
  const isChecked = (isValueEdit(edit) ? edit.cas : edit.state) !== undefined;
  const problem = fieldsProblem(edit);
  return [
    edit.kind === "delete" && "Readers get an error until its active version is undeleted.",
    edit.kind === "destroy" && "All its versions are removed permanently. This cannot be undone.",
    edit.kind === "change" && !edit.base && "The current value was not read. This replaces all of it.",
    isValueEdit(edit) && !edit.bytes?.length && "The value is empty.",
    isValueEdit(edit) && edit.warning && sentence(edit.warning),
    problem && `${problem}. Vault clients would get the whole value as one field.`,
    !isChecked && "Its state is unknown to you, so saving cannot notice another user's change.",
  ].filter((note) => typeof note === "string");
}

function PlannedEdit(props: { draft: DirectoryDraft; edit: Edit; problem: string | undefined; isSaving: boolean }) {
  const { draft, edit, problem, isSaving } = props;
  const [planned, , tone] = EDIT_LABELS[edit.kind];
  const name = visibleText(draft.relative(edit.name));
  const loading = useAction(() => rebase(draft, edit));
  const { failure } = edit;
  const isOutdated = failure?.kind === "conflict" || failure?.kind === "unknown";
  const load = (text: string) => (
    <Button
      size="small"
      label={`${text}: ${name}`}
      isBusy={loading.isRunning}
      disabled={isSaving}
      onClick={loading.run}
    >
      {text}
    </Button>
  );
  return (
    <li class="stack tight">
      <div class="row">
        <Badge tone={tone}>{planned}</Badge>
        <EditName draft={draft} edit={edit} />
        {edit.kind === "change" && !edit.base && !isOutdated && load("Compare")}
        <Button
          variant="ghost"
          size="small"
          icon={X}
          label={`Leave out ${name}`}
          disabled={isSaving}
          onClick={() => draft.discard(edit.id)}
        />
      </div>
      {failure && (
        <Banner
          tone="warning"
          title={FAILURE_TITLES[failure.kind]}
          action={isOutdated && load("Load its current state")}
        >
          <SafeText text={sentence(failure.message)} />
        </Banner>
      )}
      {(problem || loading.error) && (
        <p class="field-error small" role="alert">
          <SafeText text={problem ?? sentence(loading.error?.message ?? "")} />
        </p>
      )}
      {notesOn(edit).map((note) => (
        <p class="muted small">
          <SafeText text={note} />
        </p>
      ))}
      {isValueEdit(edit) && !!(edit.base || edit.bytes?.length) && (
        <ValueDiff before={edit.base?.bytes} after={edit.bytes ?? EMPTY} />
      )}
    </li>
  );
}

/** Plans an edit again from the secret's current state. Another user's changes to other fields are kept. */
async function rebase(draft: DirectoryDraft, edit: Edit): Promise<void> {
  const secret = await openSecret(draft.directory.mount, edit.name);
  if (!isValueEdit(edit)) {
    const plan = edit.kind === "delete" ? planDeletion : planDestruction;
    return draft.replace(edit.id, edit.kind === "move" ? await planMove(secret, edit.to) : plan(secret));
  }
  // Without the metadata, only another read shows which version is active.
  if (!secret.info) draft.values.delete(edit.name);
  const problem = readProblem(secret);
  if (problem && !edit.failure) throw new Error(problem);
  const theirs = problem ? undefined : await draft.read(secret);
  if (!problem && !theirs) return;
  const mine = edit.bytes ?? EMPTY;
  const bytes = (theirs && draftBytes(rebaseDraft(draftOf(mine), edit.base?.bytes, theirs.bytes))) ?? mine;
  draft.replace(edit.id, planValue(secret, bytes, theirs));
  if (!draft.changes.some(({ id }) => id === edit.id)) toast(`${draft.relative(edit.name)} already has this value.`);
}
