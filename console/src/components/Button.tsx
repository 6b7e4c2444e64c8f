import { Check, Copy } from "lucide";
import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import { Icon, type IconNode, Spinner } from "./Icon";
import { toast } from "./Toast";

export interface ButtonProps {
  variant?: "primary" | "secondary" | "ghost" | "danger";
  size?: "small" | "large";
  icon?: IconNode;
  /** The accessible name and tooltip. A button without children needs it. */
  label?: string;
  /** Makes it a link. */
  href?: string;
  type?: "button" | "submit";
  /** Shows a spinner and ignores clicks, but keeps the focus. */
  isBusy?: boolean;
  disabled?: boolean;
  pressed?: boolean;
  autofocus?: boolean;
  onClick?: (event: MouseEvent) => void;
  children?: ComponentChildren;
}

export function Button({ variant = "secondary", icon, label, href, isBusy, children, ...props }: ButtonProps) {
  const shared = {
    class: `button ${variant} ${props.size ?? ""} ${children === undefined ? "square" : ""}`,
    "aria-label": label,
    title: label,
  };
  const content = (
    <>
      {isBusy ? <Spinner /> : icon && <Icon icon={icon} size={14} />}
      {children}
    </>
  );
  if (href !== undefined) {
    return (
      <a {...shared} href={href} onClick={props.onClick}>
        {content}
      </a>
    );
  }
  return (
    <button
      {...shared}
      type={props.type ?? "button"}
      disabled={props.disabled}
      autofocus={props.autofocus}
      aria-busy={isBusy}
      aria-pressed={props.pressed}
      onClick={(event) => {
        // A double click on a form with several steps would skip the review.
        if (isBusy || (props.type === "submit" && event.detail > 1)) event.preventDefault();
        else props.onClick?.(event);
      }}
    >
      {content}
    </button>
  );
}

/** Puts text on the clipboard, and returns whether that worked. A failure is reported to the user. */
export async function copyText(text: string): Promise<boolean> {
  try {
    await navigator.clipboard.writeText(text);
    return true;
  } catch {
    toast("The browser did not allow copying.", "danger");
    return false;
  }
}

export function CopyButton({ text, label = "Copy" }: { text: string; label?: string }) {
  const [isCopied, setCopied] = useState(false);
  useEffect(() => {
    if (!isCopied) return;
    const timer = setTimeout(() => setCopied(false), 1500);
    return () => clearTimeout(timer);
  }, [isCopied]);
  return (
    <Button
      variant="ghost"
      size="small"
      icon={isCopied ? Check : Copy}
      label={isCopied ? "Copied" : label}
      onClick={() => copyText(text).then(setCopied)}
    />
  );
}
