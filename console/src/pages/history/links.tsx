// The links from an object's page to its changes.

import { History } from "lucide";
import type { SecretRef } from "../../api/secrets";
import { Button, type ButtonProps, type MenuItem } from "../../components";
import { followLink, href } from "../../lib/router";

export const changeHref = (change: string): string => href("/history", { change });

export function secretsHistoryHref({ namespace, mount, name }: SecretRef, isDirectory: boolean): string {
  return href("/history", { namespace, mount, [isDirectory ? "prefix" : "secret"]: name });
}

export function objectHistoryHref(object: { namespace: string; kind: string; mount?: string; name: string }): string {
  return href("/history", object);
}

export const HistoryButton = (props: Pick<ButtonProps, "href" | "variant" | "size">) => (
  <Button icon={History} {...props}>
    History
  </Button>
);

export const historyItem = (url: string): MenuItem => ({
  label: "History",
  icon: History,
  onSelect: () => followLink(url),
});
