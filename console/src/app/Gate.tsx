import type { ComponentChildren } from "preact";
import type { NodeDescription } from "../api/session";
import { SafeText, Spinner, useTitle } from "../components";
import "./gate.css";

interface GateProps {
  title?: string;
  node?: NodeDescription | undefined;
  isLoading?: boolean;
  isWide?: boolean;
  children?: ComponentChildren;
}

/** The centered layout of the screens that need no session. */
export function Gate({ title = "Loading", node, isLoading, isWide, children }: GateProps) {
  useTitle(title);
  if (isLoading) {
    return (
      <main class="gate-loading" aria-busy="true" aria-label={title}>
        <Spinner />
      </main>
    );
  }
  return (
    <main class={`gate stack ${isWide ? "wide" : ""}`}>
      <header class="gate-header">
        <span class="logo" />
        <h1>{title}</h1>
        {node && (
          <p class="muted">
            Cluster <SafeText text={node.cluster_name} /> · <SafeText text={node.node_name} />
          </p>
        )}
      </header>
      {children}
    </main>
  );
}
