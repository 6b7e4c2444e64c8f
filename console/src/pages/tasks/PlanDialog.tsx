// Confirms a task without settings, such as a removal, after showing its dry run.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { type TaskReport, task } from "../../api/tasks";
import { Button, Dialog, Field, Input, Loading, pageNotice, toast } from "../../components";
import { useAction, useResource } from "../../lib/hooks";
import { visibleText } from "../../lib/invisible";
import { GainsAndLosses } from "./effective";
import { isInterrupted, Steps, TaskError } from "./report";
import { useTaskScope } from "./scope";
import { Notices } from "./text";

interface PlanDialogProps<Result> {
  title: string;
  route: string;
  request: object;
  /** The request to send after the dry run, if that resolved names. */
  reviewed?: (plan: Result) => object;
  confirmLabel: string;
  /** Text that the user must type first. It marks the task as dangerous. */
  typeToConfirm?: string;
  cli: string;
  doneMessage: string;
  onDone: (result: Result) => void;
  onClose: () => void;
  /** The consequences. */
  children: ComponentChildren;
}

export function PlanDialog<Result extends TaskReport>({
  route,
  request,
  typeToConfirm,
  ...props
}: PlanDialogProps<Result>) {
  const { namespace } = useTaskScope();
  const plan = useResource((signal) => task<Result>(route, namespace, { ...request, dry_run: true }, signal), []);
  const [typed, setTyped] = useState("");
  const expected = typeToConfirm === undefined ? undefined : visibleText(typeToConfirm);
  const isAllowed = !!plan.data && (expected === undefined || typed === expected);
  const apply = useAction(async () => {
    const result = await task<Result>(route, namespace, (plan.data && props.reviewed?.(plan.data)) ?? request);
    announce(props.doneMessage, result, plan.data);
    props.onClose();
    props.onDone(result);
  });
  const close = () => apply.isRunning || props.onClose();
  return (
    <Dialog
      title={visibleText(props.title)}
      size="medium"
      onClose={close}
      onSubmit={() => isAllowed && apply.run()}
      cli={props.cli}
      footer={
        <>
          <Button onClick={close}>Cancel</Button>
          <Button
            type="submit"
            variant={expected ? "danger" : "primary"}
            disabled={!isAllowed}
            isBusy={apply.isRunning}
          >
            {isInterrupted(apply.error) ? "Repeat and finish" : props.confirmLabel}
          </Button>
        </>
      }
    >
      <p class="dialog-message">{props.children}</p>
      {plan.isLoading && <Loading rows={2} />}
      {plan.data && <Plan plan={plan.data} />}
      {plan.data && expected && (
        <Field label={`Type ${expected} to confirm`}>
          <Input value={typed} onValue={setTyped} mono />
        </Field>
      )}
      <TaskError error={plan.error ?? apply.error} isPlan={!!plan.error} />
    </Dialog>
  );
}

/** A dry run within a dialog. */
export function Plan({ plan }: { plan: TaskReport }) {
  return (
    <>
      <Notices items={plan.warnings} />
      <GainsAndLosses preview={plan.access_changes} />
      {plan.steps.length === 0 ? (
        <p class="muted">There is nothing left to change.</p>
      ) : (
        <div class="card">
          <Steps steps={plan.steps} isPlan />
        </div>
      )}
    </>
  );
}

type Warned = Pick<TaskReport, "warnings">;

/** Reports a finished task, with those of its warnings that the user has not seen in its dry run. */
export function announce(message: string, { warnings }: Warned, plan: Warned | undefined): void {
  toast(message);
  // They can name leases and certificates that are left to revoke, so they must not disappear like a toast.
  const unseen = warnings.filter((warning) => !plan?.warnings.includes(warning));
  const dismiss = (
    <Button size="small" onClick={() => pageNotice.set(null)}>
      Dismiss
    </Button>
  );
  if (unseen.length > 0) pageNotice.set(<Notices title={visibleText(message)} items={unseen} action={dismiss} />);
}
