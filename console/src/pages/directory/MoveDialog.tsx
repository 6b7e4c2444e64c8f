// Chooses the new name of one secret or directory, or the directory for several.

import { useState } from "preact/hooks";
import { Button, Dialog, Field, Input, SafeText } from "../../components";
import { plural } from "../../lib/format";
import { useAction } from "../../lib/hooks";
import { directoryProblem, nameProblem } from "../secrets/paths";
import type { DirectoryDraft, Target } from "./draft";
import { planMove } from "./edits";

export function MoveDialog({
  draft,
  targets,
  onClose,
}: {
  draft: DirectoryDraft;
  targets: Target[];
  onClose: () => void;
}) {
  const only = targets.length === 1 ? targets[0] : undefined;
  const isSecret = !!only && !only.isDirectory;
  // The start of each name that the move replaces.
  const from = only?.name ?? draft.directory.name;
  const [typed, setTyped] = useState(from);
  const to = isSecret ? typed : typed.replace(/([^/])$/, "$1/");
  const problem = isSecret ? nameProblem(typed) : directoryProblem(typed);
  const isValid = !problem && to !== from && (!isSecret || to !== "");
  const staging = useAction(async () => {
    const names = await draft.expand(targets);
    await draft.stage(names, (secret) => planMove(secret, to + secret.ref.name.slice(from.length)));
    onClose();
  });
  const close = () => staging.isRunning || onClose();
  return (
    <Dialog
      title={<SafeText text={`Move ${only ? draft.relative(only.name) : plural(targets.length, "row")}`} />}
      description="Secrets keep their versions and metadata. The review shows who still uses the old names."
      onClose={close}
      onSubmit={() => isValid && staging.run()}
      error={staging.error}
      footer={
        <>
          <Button onClick={close}>Cancel</Button>
          <Button type="submit" variant="primary" disabled={!isValid} isBusy={staging.isRunning}>
            Apply
          </Button>
        </>
      }
    >
      <Field label={isSecret ? "New name" : "New directory"} hint="From the top of this mount." error={problem}>
        <Input value={typed} onValue={setTyped} autofocus mono />
      </Field>
    </Dialog>
  );
}
