// What an operator must know about a mount's keys: lost periods, missing backups and versions near their nonce limit.

import { native } from "../../api/client";
import { ignoreStatus } from "../../api/errors";
import { type Mount, mountPath } from "../../api/mounts";
import { Banner, Button, ErrorBanner, SafeText } from "../../components";
import { formatNumber, formatTime, plural } from "../../lib/format";
import { useResource } from "../../lib/hooks";
import { href } from "../../lib/router";
import { keyHref } from "./links";

/** The response of `engine-keys`, which covers all mounts. Each list has at most 100 items. */
interface EngineKeyStatus {
  has_backup_schedule: boolean;
  versions_without_backup: number;
  near_nonce_limit: { key: string; version: number; encryptions: number }[];
  lost_periods: { since_ms: number | null; until_ms: number }[];
}

export function KeyWarnings({ mount }: { mount: Mount }) {
  const { data, error } = useResource(
    (signal) => native<EngineKeyStatus>("engine-keys", { signal }).catch(ignoreStatus(404)),
    [],
  );
  if (!data) return <ErrorBanner error={error} />;
  const top = mountPath(mount);
  const exhausted = data.near_nonce_limit.filter(({ key }) => key.startsWith(top));
  return (
    <>
      {exhausted.length > 0 && (
        <Banner tone="danger" title="Rotate these keys before they reach the safe number of encryptions">
          {exhausted.map(({ key, version, encryptions }) => (
            <p>
              <a href={keyHref(mount, key.slice(top.length))}>
                <SafeText text={key} />
              </a>{" "}
              has made {formatNumber(encryptions)} with version {version}.
            </p>
          ))}
        </Banner>
      )}
      {data.lost_periods.length > 0 && (
        <Banner tone="warning" title="This cluster was restored from a backup">
          {data.lost_periods.map(({ since_ms, until_ms }) => (
            <p>
              Keys and versions that were created{" "}
              {since_ms === null ? "after that backup" : `from ${formatTime(since_ms)}`} up to {formatTime(until_ms)}{" "}
              are lost.
            </p>
          ))}
        </Banner>
      )}
      {data.versions_without_backup > 0 && (
        <Banner
          tone="warning"
          title={`${plural(data.versions_without_backup, "key version")} in this cluster ${data.versions_without_backup === 1 ? "is" : "are"} in no scheduled backup`}
          action={
            <Button size="small" href={href("/cluster")}>
              Backups
            </Button>
          }
        >
          If a version is lost, so is everything that it encrypted.{" "}
          {data.has_backup_schedule ? "A new version starts a backup." : "This node takes no scheduled backups."}
        </Banner>
      )}
    </>
  );
}
