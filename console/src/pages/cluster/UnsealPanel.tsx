// Unseals the node that served the page. It needs no session, so it also works without a quorum.

import { Check, Hourglass, KeyRound, LockOpen, Shuffle } from "lucide";
import { useEffect, useRef, useState } from "preact/hooks";
import { vault } from "../../api/client";
import { hasStatus } from "../../api/errors";
import { describeNode } from "../../api/session";
import { Async, Button, Card, Cli, EmptyState, ErrorBanner, Field, Icon, Input, SafeText } from "../../components";
import { useAction, useResource } from "../../lib/hooks";
import { command } from "../../lib/shell";
import { RunbookButton, RunbookDialog } from "./Runbook";
import "./cluster.css";

/** Other key holders may enter their keys elsewhere. Reading the status is not audited. */
const POLL_INTERVAL_MS = 2000;

interface SealStatus {
  type: string;
  /** Set if an automatic seal also has unseal keys. */
  recovery_seal_type?: string;
  initialized: boolean;
  sealed: boolean;
  /** The threshold and the number of unseal keys. */
  t: number;
  n: number;
  progress: number;
}

/** Calls one node. Behind a load balancer, another node rejects the request instead of counting the key. */
function callNode(nodeName: string, path: string, body?: object, signal?: AbortSignal): Promise<SealStatus> {
  return vault(path, { body, signal, isAnonymous: true, headers: { "X-Conclave-Node": nodeName } });
}

export function UnsealPanel({ onUnsealed }: { onUnsealed: () => void }) {
  const start = useResource(async (signal) => {
    const { node_name } = await describeNode(signal);
    return { nodeName: node_name, status: await callNode(node_name, "sys/seal-status", undefined, signal) };
  }, []);
  if (start.data) return <Unsealing {...start.data} onUnsealed={onUnsealed} />;
  return (
    <Card flush>
      {hasStatus(start.error, 421) ? (
        <NodeChanged />
      ) : (
        <Async resource={start} rows={3}>
          {() => null}
        </Async>
      )}
    </Card>
  );
}

function Unsealing({
  nodeName,
  onUnsealed,
  ...first
}: {
  nodeName: string;
  status: SealStatus;
  onUnsealed: () => void;
}) {
  const [status, setStatus] = useState(first.status);
  const [hasNodeChanged, setNodeChanged] = useState(false);
  const [key, setKey] = useState("");
  const lastRequest = useRef(0);
  async function call(path: string, body?: object) {
    const number = ++lastRequest.current;
    try {
      const latest = await callNode(nodeName, path, body);
      if (number === lastRequest.current) setStatus(latest);
    } catch (error) {
      if (hasStatus(error, 421)) setNodeChanged(true);
      throw error;
    }
  }
  const send = useAction((body: object) => call("sys/unseal", body));
  useEffect(() => {
    if (!status.sealed || hasNodeChanged || send.isRunning) return;
    const timer = setInterval(() => call("sys/seal-status").catch(() => undefined), POLL_INTERVAL_MS);
    return () => clearInterval(timer);
  }, [status.sealed, hasNodeChanged, send.isRunning]);
  useEffect(() => {
    if (first.status.sealed && !status.sealed) onUnsealed();
  }, [status.sealed]);

  const name = <SafeText text={nodeName} />;
  const unseal = command("conclave", "seal", "unseal", "--addresses", location.origin);
  if (hasNodeChanged)
    return (
      <Card flush>
        <NodeChanged />
      </Card>
    );
  if (!status.sealed) {
    return (
      <Card flush>
        <EmptyState
          icon={LockOpen}
          tone="success"
          title={<>{name} is unsealed</>}
          action={
            <Button variant="primary" onClick={onUnsealed}>
              Continue
            </Button>
          }
        >
          Each node is unsealed separately. To unseal another one, open the console at its own address.
        </EmptyState>
      </Card>
    );
  }
  if (!status.initialized) {
    return (
      <Card flush footer={<Cli command="conclave seal init" />}>
        <EmptyState icon={Hourglass} title="This node has no keys yet">
          A new cluster with unseal keys must be initialized from the CLI. A node that joins a cluster waits until it is
          added.
        </EmptyState>
      </Card>
    );
  }
  if (!acceptsUnsealKeys(status)) {
    return (
      <Card flush footer={<Cli command={"conclave seal status\nconclave seal retry"} />}>
        <EmptyState
          icon={KeyRound}
          tone="warning"
          title={<>{name} cannot use its seal key</>}
          action={<RunbookButton runbook="#conclavesealed" />}
        >
          It is unsealed by a key file or a key service, not by unseal keys. An operator with a client certificate can
          see the reason and retry. This page continues once the node is unsealed.
        </EmptyState>
        <RunbookDialog />
      </Card>
    );
  }
  return (
    <Card footer={<Cli command={unseal} />}>
      <div>
        <h2>{name} is sealed</h2>
        <p class="muted">
          Enter {status.t} of the {status.n} unseal keys. Key holders can enter theirs from different computers.
        </p>
      </div>
      <div class="unseal-progress">
        <span role="status" class="small medium numeric">
          {status.progress} of {status.t} keys entered
        </span>
        <div class="unseal-steps" aria-hidden="true">
          {Array.from({ length: status.t }, (_, index) => (
            <span data-tone={index < status.progress ? "success" : undefined}>
              {status.t <= 8 && <Icon icon={index < status.progress ? Check : KeyRound} size={14} />}
            </span>
          ))}
        </div>
      </div>
      <form
        class="stack"
        onSubmit={(event) => {
          event.preventDefault();
          if (send.isRunning) return;
          void send.run({ key: key.trim() });
          setKey("");
        }}
      >
        <Field label="Unseal key">
          <Input type="password" value={key} onValue={setKey} mono required autofocus autocomplete="one-time-code" />
        </Field>
        <ErrorBanner error={send.error} />
        <div class="row wrap">
          <Button type="submit" variant="primary" isBusy={send.isRunning}>
            Submit key
          </Button>
          {status.progress > 0 && (
            <Button variant="ghost" onClick={() => send.run({ reset: true })}>
              Discard keys from this address
            </Button>
          )}
        </div>
      </form>
    </Card>
  );
}

const acceptsUnsealKeys = (status: SealStatus) => status.type === "shamir" || status.recovery_seal_type === "shamir";

function NodeChanged() {
  return (
    <EmptyState
      icon={Shuffle}
      tone="danger"
      title="Another node responded"
      action={<Button onClick={() => location.reload()}>Start again</Button>}
    >
      This address leads to several nodes, and all keys must reach the same one. The other node did not accept a key.
      Open the console at the sealed node's own address.
    </EmptyState>
  );
}
