// Modal dialogs. The browser's `<dialog>` traps the focus and handles Escape. A dialog is open while it is rendered.

import { X } from "lucide";
import type { ComponentChildren, RefObject } from "preact";
import { useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import { useAction, useScrollFocus } from "../lib/hooks";
import { visibleText } from "../lib/invisible";
import { Observable, useObservable } from "../lib/observable";
import { Button } from "./Button";
import { Cli } from "./Cli";
import { Field, Input } from "./Form";
import { ErrorBanner } from "./States";

interface DialogProps {
  title: ComponentChildren;
  description?: ComponentChildren;
  size?: "small" | "medium" | "large" | "drawer";
  onClose: () => void;
  /** Makes it a form, which Enter and a `type="submit"` button submit. A click outside then does not close it. */
  onSubmit?: () => void;
  /** Shown above the footer. */
  error?: Error | undefined;
  /** The CLI equivalent, shown above the footer. */
  cli?: string;
  footer?: ComponentChildren;
  children?: ComponentChildren;
}

export function Dialog({ title, description, size = "small", onClose, onSubmit, ...content }: DialogProps) {
  const dialog = useModal(onClose, { closesOnOutsideClick: !onSubmit });
  const titleId = useId();
  return (
    <dialog ref={dialog} class="dialog" data-size={size} aria-labelledby={titleId} tabIndex={-1}>
      <form
        onSubmit={(event) => {
          event.preventDefault();
          event.stopPropagation();
          onSubmit?.();
        }}
      >
        <div class="dialog-header">
          <div class="grow">
            <h2 id={titleId}>{title}</h2>
            {description && <p class="muted">{description}</p>}
          </div>
          <Button variant="ghost" size="small" icon={X} label="Close" onClick={onClose} />
        </div>
        <div class="dialog-body stack" ref={useScrollFocus<HTMLDivElement>()}>
          {content.children}
          {content.cli && <Cli command={content.cli} />}
        </div>
        {content.error && (
          <div class="dialog-error">
            <ErrorBanner error={content.error} />
          </div>
        )}
        {content.footer && <div class="dialog-footer">{content.footer}</div>}
      </form>
    </dialog>
  );
}

/** A dialog along the right edge, for the details of a row. */
export const Drawer = (props: Omit<DialogProps, "size">) => <Dialog {...props} size="drawer" />;

/** Opens a `<dialog>` as a modal while the component exists, and then returns the focus to where it was. */
export function useModal(
  onClose: () => void,
  { closesOnOutsideClick = true } = {},
): RefObject<HTMLDialogElement | null> {
  const dialog = useRef<HTMLDialogElement>(null);
  const latest = useRef({ onClose, closesOnOutsideClick });
  latest.current = { onClose, closesOnOutsideClick };
  useLayoutEffect(() => {
    const [element, opener] = [dialog.current, document.activeElement];
    if (!element) return;
    let isMounted = true;
    element.showModal();
    if (!element.querySelector("[autofocus]")) element.focus();
    element.addEventListener("cancel", (event) => {
      // A file input also fires `cancel`, when its picker is dismissed.
      if (event.target !== element) return;
      event.preventDefault();
      latest.current.onClose();
    });
    // A second Escape closes a dialog even if `cancel` is prevented. Its owner decides when it closes.
    element.addEventListener("close", () => isMounted && element.showModal());
    element.addEventListener("mousedown", (event) => {
      if (event.target === element && latest.current.closesOnOutsideClick) latest.current.onClose();
    });
    return () => {
      isMounted = false;
      element.close();
      if (opener instanceof HTMLElement) opener.focus({ preventScroll: true });
    };
  }, []);
  return dialog;
}

export interface Confirmation {
  title: string;
  message: ComponentChildren;
  /** The label of the button, such as "Revoke". */
  confirmLabel: string;
  isDangerous?: boolean;
  /** Text that the user must type first, for an action that destroys much. */
  typeToConfirm?: string;
  cli?: string;
  /** Runs while the dialog is open. If it fails, the dialog stays and shows the error. */
  action?: () => Promise<unknown>;
}

type PendingConfirmation = Confirmation & { id: number; resolve: (isConfirmed: boolean) => void };

const pending = new Observable<PendingConfirmation | undefined>(undefined);
let lastId = 0;

/** Asks the user. Resolves to true once they confirmed and the action succeeded. */
export function confirm(confirmation: Confirmation): Promise<boolean> {
  pending.value?.resolve(false);
  return new Promise((resolve) => pending.set({ ...confirmation, id: ++lastId, resolve }));
}

/** Asks before an editor with unsaved changes closes. */
export function confirmDiscard(): Promise<boolean> {
  const question = { title: "Discard your changes?", message: "They have not been saved.", confirmLabel: "Discard" };
  return confirm({ ...question, isDangerous: true });
}

/** Cancels the open confirmation, whose page is no longer shown. */
export function cancelConfirmation(): void {
  pending.value?.resolve(false);
  pending.set(undefined);
}

export function ConfirmationHost() {
  const confirmation = useObservable(pending);
  return confirmation ? <ConfirmationDialog key={confirmation.id} {...confirmation} /> : null;
}

function ConfirmationDialog({ typeToConfirm, isDangerous, ...confirmation }: PendingConfirmation) {
  const [typed, setTyped] = useState("");
  const expected = typeToConfirm === undefined ? undefined : visibleText(typeToConfirm);
  const isAllowed = expected === undefined || typed === expected;
  function close(isConfirmed: boolean) {
    if (pending.value?.id === confirmation.id) pending.set(undefined);
    confirmation.resolve(isConfirmed);
  }
  const action = useAction(async () => {
    await confirmation.action?.();
    close(true);
  });
  const cancel = () => action.isRunning || close(false);
  return (
    <Dialog
      title={visibleText(confirmation.title)}
      onClose={cancel}
      onSubmit={() => isAllowed && action.run()}
      error={action.error}
      cli={confirmation.cli}
      footer={
        <>
          <Button onClick={cancel} autofocus={isDangerous && expected === undefined}>
            Cancel
          </Button>
          <Button
            type="submit"
            variant={isDangerous ? "danger" : "primary"}
            autofocus={!isDangerous && expected === undefined}
            disabled={!isAllowed}
            isBusy={action.isRunning}
          >
            {confirmation.confirmLabel}
          </Button>
        </>
      }
    >
      <div class="dialog-message">{confirmation.message}</div>
      {expected !== undefined && (
        <Field label={`Type ${expected} to confirm`}>
          <Input value={typed} onValue={setTyped} autofocus mono />
        </Field>
      )}
    </Dialog>
  );
}
