// Shows the plan of an undo, executes exactly that plan, and reports what became of each step.

import { useState } from "preact/hooks";
import { hasStatus } from "../../api/errors";
import { newChangeLabel, type UndoObstacle, type UndoReport, type UndoStep, undo } from "../../api/history";
import { loadMounts } from "../../api/mounts";
import { Async, Badge, Banner, Button, Checkbox, Dialog, SafeText } from "../../components";
import { formatNumber, formatTime, plural } from "../../lib/format";
import { useAction, useResource } from "../../lib/hooks";
import { command } from "../../lib/shell";
import { GainsAndLosses } from "../tasks/effective";
import { announce } from "../tasks/PlanDialog";
import { LoadError } from "../tasks/report";
import { Notices, Sentence } from "../tasks/text";
import { Difference } from "./Difference";
import { describeSelection, type Filters, selectionOptions, toSelection } from "./filters";
import { changeHref } from "./links";

const SHOWN_MAX = 200;

const STATES = {
  planned: ["Not begun", "neutral"],
  done: ["Done", "success"],
  failed: ["Failed", "danger"],
} as const;

interface UndoProps {
  change: string;
  /** They narrow the undo to the objects that the page shows. */
  filters: Filters;
  /** Called once anything may have changed. */
  onChanged: () => void;
  onClose: () => void;
}

export function UndoDialog({ change, filters, onChanged, onClose }: UndoProps) {
  const request = { change, ...toSelection(filters) };
  const plan = useResource((signal) => undo({ ...request, dry_run: true }, undefined, signal), []);
  const [label] = useState(() => newChangeLabel("undo"));
  const [skipsChanged, setSkipsChanged] = useState(false);
  const [result, setResult] = useState<UndoReport>();
  const executing = useAction(async (approved: string) => {
    let done: UndoStep[] = [];
    try {
      for (let next: string | null | undefined = approved; next; ) {
        const report = await undo({ ...request, plan: next, skip_changed: skipsChanged }, label);
        const steps = [...done, ...report.steps];
        if (report.is_complete) {
          const skippedCount = report.conflicts.length;
          const skipped = skippedCount > 0 ? ` Skipped ${plural(skippedCount, "changed object")}.` : "";
          announce(`Undone in ${plural(steps.length, "step")}.${skipped}`, report, plan.data);
          return onClose();
        }
        setResult({ ...report, steps });
        // The response to `next` lists only the steps that remain.
        done = steps.filter(({ state }) => state === "done");
        next = report.next;
      }
    } catch (error) {
      // The user must approve the new plan.
      if (hasStatus(error, 409) && done.length === 0) planAgain();
      throw error;
    } finally {
      onChanged();
      loadMounts().catch(() => undefined);
    }
  });
  function planAgain() {
    setResult(undefined);
    setSkipsChanged(false);
    plan.reload();
  }
  const planned = plan.isLoading ? undefined : plan.data;
  const canExecute =
    !result && !!planned?.steps.length && !planned.refusal && (planned.conflicts.length === 0 || skipsChanged);
  const close = () => executing.isRunning || onClose();
  const selection = describeSelection(filters);
  const isFinished = !!result && !executing.isRunning;
  return (
    <Dialog
      title="Undo this change?"
      description={
        <SafeText
          text={`${selection ? `Only its changes of ${selection}. ` : ""}The undo uses your permissions, and is itself a change that can be undone.`}
        />
      }
      size="large"
      onClose={close}
      onSubmit={() => canExecute && executing.run(planned.plan)}
      error={executing.error}
      cli={command("conclave", "undo", change, selectionOptions(filters), skipsChanged && "--skip-changed")}
      footer={
        isFinished ? (
          <>
            {result.steps.some(({ state }) => state !== "done") && (
              <Button onClick={() => [executing.clearError(), planAgain()]}>Plan the rest</Button>
            )}
            <Button variant="primary" onClick={close}>
              Done
            </Button>
          </>
        ) : (
          <>
            <Button onClick={close}>Cancel</Button>
            <Button
              type="submit"
              variant="primary"
              disabled={!canExecute && !executing.isRunning}
              isBusy={executing.isRunning}
            >
              Undo
            </Button>
          </>
        )
      }
    >
      {result && <Progress result={result} isRunning={executing.isRunning} />}
      {plan.error ? (
        <LoadError error={plan.error} onRetry={plan.reload} />
      ) : (
        <Async resource={{ ...plan, data: result ?? planned }} rows={3}>
          {(report) => (
            <>
              <Obstacles title="Changed since, so not undone" obstacles={report.conflicts} onFollow={onClose} />
              {!result && report.conflicts.length > 0 && report.steps.length > 0 && (
                <Checkbox checked={skipsChanged} onValue={setSkipsChanged}>
                  Leave those as they are, and undo the rest
                </Checkbox>
              )}
              <Obstacles title="Cannot be undone" obstacles={report.obstacles} onFollow={onClose} />
              {report.refusal && (
                <Banner tone="danger" title="The steps have no safe order">
                  <Sentence text={report.refusal} />
                </Banner>
              )}
              <Notices items={report.warnings} />
              <GainsAndLosses preview={report.access_changes} />
              <Steps steps={report.steps} isPlan={!result} />
            </>
          )}
        </Async>
      )}
    </Dialog>
  );
}

function Progress({ result: { steps }, isRunning }: { result: UndoReport; isRunning: boolean }) {
  const doneCount = steps.filter(({ state }) => state === "done").length;
  const progress = `${formatNumber(doneCount)} of ${plural(steps.length, "step")} done.`;
  if (isRunning) return <Banner>{progress}</Banner>;
  return (
    <Banner tone={doneCount < steps.length ? "danger" : "warning"} title="Not everything was undone">
      {progress}
    </Banner>
  );
}

const withLocalTime = (text: string) =>
  text.replace(/\d{4}-\d\d-\d\dT[\d:.]+Z/g, (time) => formatTime(Date.parse(time)));

function Obstacles({ title, obstacles, onFollow }: { title: string; obstacles: UndoObstacle[]; onFollow: () => void }) {
  if (obstacles.length === 0) return null;
  return (
    <Banner tone="warning" title={title}>
      <ul>
        {obstacles.slice(0, SHOWN_MAX).map(({ subject, reason, change }) => (
          <li>
            <SafeText text={subject} />: <Sentence text={withLocalTime(reason)} />{" "}
            {change && (
              <a class="link" href={changeHref(change)} onClick={onFollow}>
                Show that change
              </a>
            )}
          </li>
        ))}
        {obstacles.length > SHOWN_MAX && <li>And {formatNumber(obstacles.length - SHOWN_MAX)} more.</li>}
      </ul>
    </Banner>
  );
}

function Steps({ steps, isPlan }: { steps: UndoStep[]; isPlan: boolean }) {
  if (steps.length === 0) return <p class="muted">There is nothing to undo.</p>;
  // A long list is cut, so what needs attention comes first.
  const rank = ({ state, difference }: UndoStep) =>
    state === "failed" ? 0 : state === "done" ? 3 : difference ? 1 : 2;
  const shown = steps.length > SHOWN_MAX ? steps.toSorted((a, b) => rank(a) - rank(b)).slice(0, SHOWN_MAX) : steps;
  return (
    <ul class="review-list" aria-label={isPlan ? "Plan" : "Steps"}>
      {shown.map(({ subject, action, difference, state, error }) => (
        <li class="stack tight">
          <div class="row">
            {!isPlan && <Badge tone={STATES[state][1]}>{STATES[state][0]}</Badge>}
            <span class="grow">
              <span class="medium">
                <SafeText text={subject} />
              </span>{" "}
              <span class="muted">
                <SafeText text={action} />
              </span>
            </span>
          </div>
          {error && (
            <p class="field-error small">
              <Sentence text={error} /> The step may have been executed in part.
            </p>
          )}
          {isPlan && difference && <Difference difference={difference} />}
        </li>
      ))}
      {steps.length > SHOWN_MAX && <li class="muted">And {plural(steps.length - SHOWN_MAX, "more step")}.</li>}
    </ul>
  );
}
