import { type Mount, mountPath, useMounts } from "../../api/mounts";
import { Field, Input, SafeText, Select } from "../../components";
import { visibleText } from "../../lib/invisible";

export interface ChosenPath {
  mount: Mount;
  name: string;
}

interface PathFieldsProps {
  label: string;
  placeholder: string;
  path: ChosenPath;
  /** What is wrong with the name. */
  problem: string | undefined;
  onPath: (path: ChosenPath) => void;
}

/** A choice of KV mount, and a name in it. */
export function PathFields({ label, placeholder, path, problem, onPath }: PathFieldsProps) {
  const mounts = useMounts().filter((mount) => mount.kv_version);
  const hint = visibleText(path.name) !== path.name && (
    <>
      It has invisible characters: <SafeText text={path.name} />
    </>
  );
  return (
    <div class="path-fields">
      <Field label="Mount">
        <Select
          options={mounts.map((mount) => ({ value: mount.accessor, label: mountPath(mount) }))}
          value={path.mount.accessor}
          onValue={(chosen) =>
            onPath({ ...path, mount: mounts.find(({ accessor }) => accessor === chosen) ?? path.mount })
          }
        />
      </Field>
      <Field label={label} hint={hint} error={problem}>
        <Input value={path.name} onValue={(name) => onPath({ ...path, name })} placeholder={placeholder} autofocus />
      </Field>
    </div>
  );
}
