// Stores the variables of a .env, JSON or YAML file as secrets. The node parses the file. No value is read: the preview comes from
// metadata, and the node reports a value that did not change.

import { useState } from "preact/hooks";
import { hasStatus } from "../../api/errors";
import { type ChangeLabel, newChangeLabel } from "../../api/history";
import { printedSecret } from "../../api/names";
import { fileFormat, getInfo, parseEnvFile, type SecretRef, writeValue } from "../../api/secrets";
import { Badge, Banner, Button, Card, Checkbox, Dialog, FileDrop, SafeText, Table, type Tone } from "../../components";
import { type Bytes, decodeText } from "../../lib/bytes";
import { mapConcurrently } from "../../lib/concurrency";
import { plural, sentence } from "../../lib/format";
import { toError, useAction } from "../../lib/hooks";
import { command, option } from "../../lib/shell";
import { MASK } from "./masking";
import { type ChosenPath, initialPath, isAmbiguous, PathFields } from "./PathFields";
import { directoryProblem, mountOptions, refIn } from "./paths";

const OUTCOMES = {
  new: ["New", "success"],
  exists: ["Replaces the value", "warning"],
  unknown: ["May replace a value", "warning"],
  created: ["Created", "success"],
  changed: ["Changed", "accent"],
  unchanged: ["Unchanged", "neutral"],
  failed: ["Failed", "danger"],
} satisfies Record<string, [label: string, tone: Tone]>;

interface Variable {
  name: string;
  bytes: Bytes;
  ref: SecretRef;
  /** The version that was active during the preview. */
  cas: number | undefined;
  outcome: keyof typeof OUTCOMES;
  /** A warning of the parser, or why the write failed. */
  note: string | null;
  isIncluded: boolean;
}

interface EnvImportProps {
  start: ChosenPath;
  onImported: () => void;
  onClose: () => void;
}

export function EnvImportDialog({ start, onImported, onClose }: EnvImportProps) {
  const [path, setPath] = useState(() => initialPath(start));
  const [file, setFile] = useState<File>();
  const [variables, setVariables] = useState<Variable[]>();
  const [isDone, setDone] = useState(false);
  const directory = refIn(path.mount, path.name.replace(/([^/])$/, "$1/"));
  const problem = directoryProblem(path.name);
  const isNamed = !problem && !isAmbiguous(path);
  const included = variables?.filter((variable) => variable.isIncluded) ?? [];

  const submitting = useAction(async () => {
    if (isDone) return onClose();
    if (!variables) return file && isNamed && setVariables(await preview(file, directory));
    const label = newChangeLabel("import");
    setVariables(await mapConcurrently(included, (variable) => write(variable, label)));
    setDone(true);
    onImported();
  });
  const close = () => submitting.isRunning || onClose();
  const failures = included.filter(({ outcome }) => outcome === "failed").length;
  return (
    <Dialog
      title="Import a file"
      description={
        variables ? (
          <SafeText text={`Into ${printedSecret(directory)}`} />
        ) : (
          "Each variable becomes one secret. Nothing is expanded."
        )
      }
      size="large"
      onClose={close}
      onSubmit={submitting.run}
      error={submitting.error}
      cli={command(
        "conclave",
        "import",
        (file && fileFormat(file)) ?? "env",
        file?.name.replace(/^-/, "./-") ?? ".env",
        mountOptions(directory),
        [option("--prefix", directory.name), path.isLiteral && path.mount.is_default && "--literal"],
      )}
      footer={
        <>
          {!isDone && (
            <Button onClick={variables ? () => setVariables(undefined) : close}>{variables ? "Back" : "Cancel"}</Button>
          )}
          <Button
            type="submit"
            variant="primary"
            isBusy={submitting.isRunning}
            disabled={variables ? included.length === 0 : !file || !isNamed}
          >
            {isDone ? "Done" : variables ? `Import ${plural(included.length, "variable")}` : "Preview"}
          </Button>
        </>
      }
    >
      {!variables && (
        <>
          <PathFields label="Directory" placeholder="app/production/" path={path} problem={problem} onPath={setPath} />
          <FileDrop
            label={file?.name ?? "Choose a .env, JSON or YAML file, or drop it here"}
            hint="You see a preview before anything is stored."
            onFile={(chosen) => {
              setFile(chosen);
              submitting.clearError();
            }}
          />
        </>
      )}
      {isDone && (
        <Banner tone={failures ? "danger" : "success"}>
          {plural(included.length - failures, "variable")} imported{failures ? `, and ${failures} failed.` : "."}
        </Banner>
      )}
      {variables && <VariableTable variables={variables} onVariables={isDone ? undefined : setVariables} />}
    </Dialog>
  );
}

function VariableTable({
  variables,
  onVariables,
}: {
  variables: Variable[];
  onVariables?: (changed: Variable[]) => void;
}) {
  const [showsValues, setShowsValues] = useState(false);
  const name = (variable: Variable) => (
    <Checkbox
      checked={variable.isIncluded}
      disabled={!onVariables}
      hint={variable.note && <SafeText text={sentence(variable.note)} />}
      onValue={(isIncluded) =>
        onVariables?.(variables.map((other) => (other === variable ? { ...other, isIncluded } : other)))
      }
    >
      <code class="multiline">{variable.name}</code>
    </Checkbox>
  );
  return (
    <Card
      flush
      footer={
        <Checkbox checked={showsValues} onValue={setShowsValues}>
          Show the values
        </Checkbox>
      }
    >
      <Table
        label="Variables"
        rows={variables}
        rowKey={(variable) => variable.name}
        columns={[
          { header: "Variable", width: "40%", cell: name },
          {
            header: "Value",
            cell: ({ bytes }) => (
              <code class="muted">{showsValues ? <SafeText text={decodeText(bytes) ?? ""} multiline /> : MASK}</code>
            ),
          },
          {
            header: "Outcome",
            align: "right",
            cell: ({ outcome }) => <Badge tone={OUTCOMES[outcome][1]}>{OUTCOMES[outcome][0]}</Badge>,
          },
        ]}
      />
    </Card>
  );
}

async function preview(file: File, directory: SecretRef): Promise<Variable[]> {
  return mapConcurrently(await parseEnvFile(file), async ({ name, bytes, warning }): Promise<Variable> => {
    const ref = { ...directory, name: directory.name + name };
    const variable = { name, ref, bytes, note: warning, isIncluded: true };
    try {
      return { ...variable, outcome: "exists", cas: (await getInfo(ref)).active ?? 0 };
    } catch (error) {
      if (hasStatus(error, 404)) return { ...variable, outcome: "new", cas: 0 };
      if (hasStatus(error, 403)) return { ...variable, outcome: "unknown", cas: undefined };
      throw error;
    }
  });
}

async function write(variable: Variable, label: ChangeLabel): Promise<Variable> {
  const { ref, bytes, cas } = variable;
  try {
    const { version, is_new } = await writeValue(ref, bytes, { activate: true, cas }, label);
    const isUnchanged = !is_new && (cas === undefined || version === cas);
    return { ...variable, outcome: isUnchanged ? "unchanged" : variable.outcome === "new" ? "created" : "changed" };
  } catch (error) {
    return { ...variable, outcome: "failed", note: toError(error).message };
  }
}
