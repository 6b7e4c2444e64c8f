// Downloads the saved values of a directory or a selection. It says first what it reads, and what it leaves out.

import { useState } from "preact/hooks";
import { Async, Button, Dialog, Segmented, toast } from "../../components";
import { download } from "../../lib/bytes";
import { plural, sentence } from "../../lib/format";
import { useAction, useResource } from "../../lib/hooks";
import { splitName } from "../secrets/paths";
import { type DownloadFormat, renderFile } from "./download";
import type { DirectoryDraft, Target } from "./draft";
import { Omissions } from "./Omissions";

const FORMATS = [
  { value: "json", label: "JSON" },
  { value: "env", label: ".env" },
] as const;

export function DownloadDialog(props: { draft: DirectoryDraft; targets: Target[]; onClose: () => void }) {
  const { draft, targets, onClose } = props;
  const [format, setFormat] = useState<DownloadFormat>("json");
  const plan = useResource(async () => draft.findReadable(await draft.expand(targets)), []);
  const [secrets = []] = plan.data ?? [];
  const saving = useAction(async () => {
    const [values, [failure] = []] = (await draft.readAll(secrets)) ?? [];
    if (!values) return;
    if (failure)
      throw new Error(`nothing was downloaded, because ${failure[0]} could not be read. ${sentence(failure[1])}`);
    const text = renderFile(
      format,
      [...values].map(([name, { bytes }]) => [draft.relative(name), bytes]),
    );
    const { mount, name } = draft.directory;
    download(`${splitName(name || mount.path)[1].slice(0, -1)}.${format}`, text);
    toast(`${plural(values.size, "value")} downloaded.`);
    onClose();
  });
  return (
    <Dialog
      title="Download the values"
      onClose={() => saving.isRunning || onClose()}
      onSubmit={() => secrets.length > 0 && saving.run()}
      error={saving.error}
      footer={
        <>
          <Button onClick={() => saving.isRunning || onClose()}>Cancel</Button>
          <Button type="submit" variant="primary" disabled={secrets.length === 0} isBusy={saving.isRunning}>
            Download {plan.data && plural(secrets.length, "value")}
          </Button>
        </>
      }
    >
      <p class="dialog-message">The file has the saved values in plaintext. Each is one read in the audit log.</p>
      <Segmented label="Format" options={FORMATS} value={format} onValue={setFormat} />
      <Async resource={plan} rows={1}>
        {([, omissions]) => <Omissions omissions={omissions} />}
      </Async>
    </Dialog>
  );
}
