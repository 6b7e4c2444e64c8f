// What one step of a change did to one object.

import { GitCompareArrows } from "lucide";
import { useEffect, useState } from "preact/hooks";
import type { HistoryEvent, SecretEvent } from "../../api/history";
import { hasVersions, type Mount, useMounts } from "../../api/mounts";
import { Button, ErrorBanner, SafeText } from "../../components";
import { useAction } from "../../lib/hooks";
import { openSecret } from "../directory/edits";
import { ValueDiff } from "../secrets/DiffView";
import { refIn, secretHref } from "../secrets/paths";
import { agreesToRead, findVersion, readAgreed, VALUE_LIFETIME_MS, type VersionValue } from "../secrets/reading";
import { Difference } from "./Difference";

function mountOf({ location }: SecretEvent, mounts: readonly Mount[]): Mount | undefined {
  if (!location) return undefined;
  const { namespace = "", mount } = location;
  if (!mount && !namespace) return mounts.find(({ is_default }) => is_default);
  const path = (mount ?? "secret").replace(/\/?$/, "/");
  return mounts.find((candidate) => candidate.namespace === namespace && candidate.path === path);
}

/** Reads the versions that were active before and after an event. `undefined` if the user declines. */
async function readBoth(mount: Mount, { time_ms }: HistoryEvent, name: string, versions: [number, number]) {
  const secret = await openSecret(mount, name);
  const { info, allowed, exists } = secret;
  if (!allowed.has("get") || !allowed.has("info")) throw new Error("you may not read this secret and its metadata");
  if (!exists || (info?.created_ms ?? 0) > time_ms) throw new Error("this secret was moved or destroyed since");
  const lost = versions.find((version) => findVersion(info, version)?.state !== "enabled");
  if (lost) throw new Error(`version ${lost} can no longer be read`);
  for (const version of versions) if (!(await agreesToRead(secret, version))) return undefined;
  const values = await Promise.all([readAgreed(secret, versions[0]), readAgreed(secret, versions[1])]);
  return { values, isLimited: versions.some((version) => findVersion(info, version)?.reads_left !== null) };
}

export function EventView({ event }: { event: HistoryEvent }) {
  const { subject, summary, secret, configuration } = event;
  const mounts = useMounts();
  const mount = secret && mountOf(secret, mounts);
  const { active_before: before, active_after: after, name = "" } = secret ?? {};
  const [compared, setCompared] = useState<{ values: [VersionValue, VersionValue]; isLimited: boolean }>();
  const comparing = useAction(async () => {
    if (compared) setCompared(undefined);
    else if (mount && before && after) setCompared(await readBoth(mount, event, name, [before, after]));
  });
  useEffect(() => {
    if (!compared || compared.isLimited) return;
    const timer = setTimeout(() => setCompared(undefined), VALUE_LIFETIME_MS);
    return () => clearTimeout(timer);
  }, [compared]);
  return (
    <li class="stack tight">
      <div class="row wrap">
        <span class="event-text">
          {mount && secret.action !== "destroy" ? (
            <a class="link" href={secretHref(refIn(mount, name))}>
              <SafeText text={subject} />
            </a>
          ) : (
            <span class="medium">
              <SafeText text={subject} />
            </span>
          )}{" "}
          <span class="muted">
            <SafeText text={summary} />
          </span>
        </span>
        {mount && hasVersions(mount) && !!before && !!after && before !== after && (
          <Button size="small" icon={GitCompareArrows} isBusy={comparing.isRunning} onClick={comparing.run}>
            {compared ? "Hide the values" : `Compare v${before} with v${after}`}
          </Button>
        )}
      </div>
      <ErrorBanner error={comparing.error} />
      {compared && <ValueDiff before={compared.values[0].bytes} after={compared.values[1].bytes} />}
      {configuration && <Difference difference={configuration} />}
    </li>
  );
}
