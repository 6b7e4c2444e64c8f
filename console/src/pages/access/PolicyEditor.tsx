// Shows, edits and deletes one ACL policy. The node checks the text while the user types, and saves with check-and-set.

import { CircleAlert, CircleCheck, Crown, Trash2, TriangleAlert, Users } from "lucide";
import { useId, useRef, useState } from "preact/hooks";
import { encodePath, native, vault } from "../../api/client";
import { hasStatus, isCasFailure } from "../../api/errors";
import {
  Async,
  Badge,
  Banner,
  Button,
  Card,
  Cli,
  confirm,
  Dialog,
  EmptyState,
  Field,
  Icon,
  Input,
  Properties,
  SafeText,
  Time,
  toast,
} from "../../components";
import { encodeText } from "../../lib/bytes";
import { plural, sentence } from "../../lib/format";
import { useAction, useDebounced, useResource } from "../../lib/hooks";
import { isInvisible, visibleText } from "../../lib/invisible";
import { HistoryButton, objectHistoryHref } from "../history/links";
import { DiffView } from "../secrets/DiffView";
import { GainsAndLosses, previewChange } from "../tasks/effective";
import { CodeEditor, moveCaret } from "./CodeEditor";
import { PolicyHolders } from "./PolicyHolders";
import { describeFlags, type PolicySettings, settingFields } from "./policySettings";
import { operand, useCapabilities, useScope } from "./scope";

const VALIDATION_DELAY_MS = 250;
/** The `cas` that creates a policy only if it does not exist. */
const ABSENT = -1;
const TEMPLATE = `# Read the secrets of one application.
path "secret/data/app/*" {
  capabilities = ["read"]
}

# See them in listings and in the console.
path "secret/metadata/app/*" {
  capabilities = ["read", "list"]
}
`;

/** An unsaved edit. */
export interface Draft {
  name: string;
  text: string;
  /** The version that the edit started from. */
  baseVersion: number;
}

interface StoredPolicy extends PolicySettings {
  policy: string;
  version: number;
  modified?: string | null;
}

interface Remark {
  line: number;
  column: number;
  message: string;
}

interface Validation {
  errors: Remark[];
  /** The rules that cannot match on a KV v2 mount. */
  warnings?: Remark[];
  /** The rules outside the mounts that the user can see. */
  unchecked?: Remark[];
  rules: number;
}

function validate(text: string, namespace: string, signal: AbortSignal): Promise<Validation> {
  return native<Validation>("policies/validate", { body: { text, namespace }, signal }).catch((error) => {
    // An older node checks only the syntax, and rejects the namespace.
    if (!hasStatus(error, 400)) throw error;
    return native<Validation>("policies/validate", { body: { text }, signal });
  });
}

interface PolicyEditorProps {
  /** Empty for a new policy. */
  name: string;
  draft: Draft | undefined;
  onDraft: (draft: Draft | undefined) => void;
  /** Called with the name of a created policy, or without one after a deletion. */
  onListChanged: (name?: string) => void;
}

export function PolicyEditor(props: PolicyEditorProps) {
  const { namespace } = useScope();
  const stored = useResource(async (signal): Promise<StoredPolicy> => {
    if (["", "root"].includes(props.name)) return { policy: TEMPLATE, version: ABSENT };
    return (await vault<{ data: StoredPolicy }>(`sys/policies/acl/${encodePath(props.name)}`, { namespace, signal }))
      .data;
  }, []);
  if (props.name === "root") {
    return (
      <Card flush title="root">
        <EmptyState icon={Crown} title="The root policy allows everything">
          It is built in, has no text, and cannot be changed.
        </EmptyState>
      </Card>
    );
  }
  if (stored.data)
    return <Editing {...props} stored={stored.data} isReloading={stored.isLoading} reload={stored.reload} />;
  return (
    <Card flush title={<SafeText text={props.name} />}>
      <Async
        resource={stored}
        rows={8}
        denied={
          <>
            This needs <code>read</code> on{" "}
            <code>
              <SafeText text={`sys/policies/acl/${props.name}`} />
            </code>
            .
          </>
        }
      >
        {() => null}
      </Async>
    </Card>
  );
}

function Editing({
  name,
  draft,
  stored,
  isReloading,
  reload,
  onDraft,
  onListChanged,
}: PolicyEditorProps & { stored: StoredPolicy; isReloading: boolean; reload: () => void }) {
  const { namespace, command } = useScope();
  const isNew = name === "";
  const path = `sys/policies/acl/${name}`;
  const can = useCapabilities([path]);
  const canEdit = isNew || (!!can?.(path, "update") && name !== "response-wrapping");
  const canDelete = !isNew && !!can?.(path, "delete") && !["default", "response-wrapping"].includes(name);
  const current = draft ?? { name, text: stored.policy, baseVersion: stored.version };
  const edit = (changes: Partial<Draft>) => {
    const changed = { ...current, ...changes };
    onDraft(changed.name === name && changed.text === stored.policy ? undefined : changed);
  };

  const checkedText = useDebounced(current.text, VALIDATION_DELAY_MS);
  const validation = useResource((signal) => validate(checkedText, namespace, signal), [checkedText], {
    keepPrevious: true,
  });
  const error = validation.data?.errors[0];
  const warnings = validation.data?.warnings ?? [];
  const unchecked = validation.data?.unchecked ?? [];
  const [textArea, statusId] = [useRef<HTMLTextAreaElement>(null), useId()];
  const hiddenLine =
    1 +
    current.text
      .split(/\r?\n/)
      .findIndex((line) => /[^ -~\t]/.test(line) && [...line.replaceAll("\t", "")].some(isInvisible));

  const settings = settingFields(stored);
  const [isReviewing, setReviewing] = useState(false);
  const [showsHolders, setShowsHolders] = useState(false);
  // The node stores policy names in lower case.
  const savedName = isNew ? current.name.trim().toLowerCase() : name;
  const preview = useResource(
    async (signal) =>
      isReviewing ? previewChange(namespace, { policy: { name: savedName, text: current.text } }, signal) : undefined,
    [isReviewing && current, stored.version],
    { keepPrevious: true },
  );
  const save = useAction(async () => {
    try {
      await vault(`sys/policies/acl/${encodePath(savedName)}`, {
        body: { ...settings, policy: current.text, cas: stored.version },
        namespace,
      });
    } catch (error) {
      if (!isCasFailure(error)) throw error;
      if (isNew) throw new Error("a policy with this name already exists");
      // Loading the newer version shows the conflict.
      return reload();
    }
    toast(`Saved the policy ${savedName}.`);
    setReviewing(false);
    onDraft(undefined);
    if (isNew) onListChanged(savedName);
    else reload();
  });
  const removal = useAction(async () => {
    const changes = await previewChange(namespace, { policy: { name, text: "" } });
    const isDeleted = await confirm({
      title: `Delete the policy ${name}?`,
      message: (
        <div class="stack">
          <p>Everything that has this policy loses its permissions immediately.</p>
          <GainsAndLosses preview={changes} />
          <PolicyHolders name={name} />
        </div>
      ),
      confirmLabel: "Delete",
      isDangerous: true,
      cli: command("policy delete", operand(name)),
      action: () => vault(`sys/policies/acl/${encodePath(name)}`, { method: "DELETE", namespace }),
    });
    if (!isDeleted) return;
    toast(`Deleted the policy ${name}.`);
    onDraft(undefined);
    onListChanged();
  });
  const hasConflict = draft !== undefined && draft.baseVersion !== stored.version;
  const settingArguments = Object.entries(settings).map(([field, value]) => `${field}=${value}`);
  const hasSettings = settingArguments.length > 0;
  // `policy update` would reset the settings.
  const writeCommand = hasSettings
    ? command("api write", path, "policy=@policy.hcl", `cas=${stored.version}`, settingArguments)
    : command(isNew ? "policy create" : "policy update", operand(current.name.trim() || "NAME"), "policy.hcl");
  function stopReviewing() {
    setReviewing(false);
    save.clearError();
  }

  return (
    <Card
      flush
      title={isNew ? "New policy" : <SafeText text={name} />}
      description={
        !isNew &&
        (stored.modified ? (
          <>
            Version {stored.version}, changed <Time ms={Date.parse(stored.modified)} />
          </>
        ) : (
          "Built in"
        ))
      }
      actions={
        <>
          {stored.expiration && (
            <Badge tone="warning">
              Expires <Time ms={Date.parse(stored.expiration)} />
            </Badge>
          )}
          {can && !canEdit && <Badge>Read-only</Badge>}
          {!isNew && (
            <Button variant="ghost" icon={Users} onClick={() => setShowsHolders(true)}>
              Who has it
            </Button>
          )}
          {!isNew && <HistoryButton variant="ghost" href={objectHistoryHref({ namespace, kind: "policy", name })} />}
          {canDelete && (
            <Button variant="ghost" icon={Trash2} label="Delete the policy" onClick={() => removal.run()} />
          )}
          {draft && <Button onClick={() => onDraft(undefined)}>Discard</Button>}
          {canEdit && (
            <Button
              variant="primary"
              disabled={!draft || !!error || !current.name.trim()}
              isBusy={isReviewing && !preview.data}
              onClick={() => setReviewing(true)}
            >
              Review
            </Button>
          )}
        </>
      }
      footer={<Cli command={draft || isNew ? writeCommand : command("policy show", operand(name))} />}
    >
      {(isNew || hiddenLine > 0) && (
        <div class="editor-header stack">
          {isNew && (
            <Field label="Name">
              <Input value={current.name} onValue={(name) => edit({ name })} autofocus />
            </Field>
          )}
          {hiddenLine > 0 && (
            <Banner tone="warning" title={`Line ${hiddenLine} has invisible characters`}>
              <code>
                <SafeText text={current.text.split(/\r?\n/)[hiddenLine - 1]?.trim() ?? ""} />
              </code>
            </Banner>
          )}
        </div>
      )}
      <CodeEditor
        label={isNew ? "Policy text" : `Text of the policy ${visibleText(name)}`}
        value={current.text}
        onValue={canEdit ? (text) => edit({ text }) : undefined}
        errorLine={error?.line}
        describedBy={statusId}
        textArea={textArea}
      />
      <div
        id={statusId}
        class="editor-status"
        role="status"
        data-tone={error ? "danger" : warnings.length > 0 ? "warning" : validation.data ? "success" : "neutral"}
      >
        {(error ? [error] : warnings).map(({ line, column, message }) => (
          <button type="button" onClick={() => textArea.current && moveCaret(textArea.current, line, column)}>
            <Icon icon={error ? CircleAlert : TriangleAlert} size={14} />
            <span>
              <strong>
                Line {line}, column {column}:
              </strong>{" "}
              <SafeText text={message} />
            </span>
          </button>
        ))}
        {validation.data && !error && warnings.length === 0 && (
          <span>
            <Icon icon={CircleCheck} size={14} />
            Valid, with {plural(validation.data.rules, "rule")}
          </span>
        )}
        {unchecked.length > 0 && (
          <span>{plural(unchecked.length, "rule")} not checked: outside the mounts that you can see</span>
        )}
        {validation.error && <span>Not checked. {sentence(validation.error.message)}</span>}
      </div>
      {showsHolders && (
        <Dialog
          title={
            <>
              Who has the policy <SafeText text={name} />
            </>
          }
          size="medium"
          onClose={() => setShowsHolders(false)}
          cli={command("policy holders", operand(name))}
        >
          <PolicyHolders name={name} />
        </Dialog>
      )}
      {isReviewing && preview.data && (
        <Dialog
          title={
            <>
              {isNew ? "Create" : "Save"} the policy <SafeText text={current.name.trim()} />?
            </>
          }
          description="It applies immediately to every token that has this policy."
          size="large"
          onClose={stopReviewing}
          onSubmit={save.run}
          error={save.error}
          cli={writeCommand}
          footer={
            <>
              <Button onClick={stopReviewing}>Back</Button>
              <Button
                type="submit"
                variant={hasConflict ? "danger" : "primary"}
                isBusy={save.isRunning || isReloading}
                autofocus
              >
                {hasConflict ? `Overwrite version ${stored.version}` : isNew ? "Create" : "Save"}
              </Button>
            </>
          }
        >
          {hasConflict && (
            <Banner tone="warning" title="This policy was changed while you edited it">
              Your text is not saved. Below it is compared with version {stored.version}, which it would replace.
            </Banner>
          )}
          {warnings.length > 0 && (
            <Banner tone="warning" title={`${plural(warnings.length, "rule")} cannot work as written`}>
              {warnings.map(({ line, message }) => (
                <p>
                  Line {line}: <SafeText text={message} />
                </p>
              ))}
            </Banner>
          )}
          <GainsAndLosses preview={preview.data} />
          <DiffView before={isNew ? undefined : encodeText(stored.policy)} after={encodeText(current.text)} />
          <PolicyHolders name={savedName} />
          {hasSettings && (
            <Banner title="These settings stay as they are">
              <Properties
                items={[
                  !!stored.expiration && ["Expires", <Time ms={Date.parse(stored.expiration)} exact />],
                  ...describeFlags(stored),
                ]}
              />
            </Banner>
          )}
        </Dialog>
      )}
    </Card>
  );
}
