import { Check, Ellipsis } from "lucide";
import type { ComponentChildren } from "preact";
import { useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import { Icon, type IconNode } from "./Icon";

export interface MenuItem {
  label: string;
  icon?: IconNode;
  isDangerous?: boolean;
  /** Makes it one of several exclusive choices. */
  isChecked?: boolean;
  /** Draws a line above it. */
  startsGroup?: boolean;
  onSelect: () => void;
}

interface MenuProps {
  label: string;
  /** Absent and false items are left out. Without any item, nothing is rendered. */
  items: readonly (MenuItem | false | undefined)[];
  /** The classes and content of the button. By default it is a small one with three dots. */
  class?: string;
  children?: ComponentChildren;
}

export function Menu({ label, items, class: buttonClass = "button ghost small square", children }: MenuProps) {
  const [isOpen, setOpen] = useState(false);
  const [button, menu, id] = [useRef<HTMLButtonElement>(null), useRef<HTMLDivElement>(null), useId()];
  useLayoutEffect(() => {
    if (!isOpen || !button.current || !menu.current) return;
    const element = menu.current;
    place(element, button.current.getBoundingClientRect());
    element.querySelector("button")?.focus({ preventScroll: true });
    const follow = () => button.current && place(element, button.current.getBoundingClientRect());
    addEventListener("scroll", follow, true);
    return () => removeEventListener("scroll", follow, true);
  }, [isOpen]);
  const shown = items.filter((item) => !!item);
  if (shown.length === 0) return null;

  function onKeyDown(event: KeyboardEvent) {
    if (event.key === "Tab") return menu.current?.hidePopover();
    const buttons = [...(menu.current?.querySelectorAll("button") ?? [])];
    const index = buttons.indexOf(event.target as HTMLButtonElement);
    const next = { ArrowDown: index + 1, ArrowUp: index - 1, Home: 0, End: -1 }[event.key];
    if (next === undefined) return;
    event.preventDefault();
    buttons.at(next % buttons.length)?.focus();
  }
  return (
    <>
      <button ref={button} type="button" class={buttonClass} aria-label={label} aria-haspopup="menu" popovertarget={id}>
        {children ?? <Icon icon={Ellipsis} />}
      </button>
      <div
        ref={menu}
        id={id}
        class={`menu ${isOpen ? "placed" : ""}`}
        role="menu"
        aria-label={label}
        popover="auto"
        onToggle={(event) => setOpen(event.newState === "open")}
        onKeyDown={onKeyDown}
      >
        {isOpen &&
          shown.map((item) => (
            <button
              type="button"
              {...(item.isChecked === undefined
                ? { role: "menuitem" }
                : { role: "menuitemradio", "aria-checked": item.isChecked })}
              class={`menu-item ${item.isDangerous ? "dangerous" : ""} ${item.startsGroup ? "starts-group" : ""}`}
              tabIndex={-1}
              onClick={() => {
                menu.current?.hidePopover();
                button.current?.focus();
                item.onSelect();
              }}
            >
              {item.icon && <Icon icon={item.icon} size={14} />}
              <span class="grow">{item.label}</span>
              {item.isChecked && <Icon icon={Check} size={14} />}
            </button>
          ))}
      </div>
    </>
  );
}

/** Puts a menu below its button, or above it if it does not fit there. */
function place(menu: HTMLElement, button: DOMRect): void {
  const { offsetWidth: width, offsetHeight: height } = menu;
  const fitsBelow = button.bottom + height + 12 < innerHeight;
  menu.style.left = `${Math.max(8, button.right - width < 8 ? button.left : button.right - width)}px`;
  menu.style.top = `${Math.max(8, fitsBelow ? button.bottom + 4 : button.top - height - 4)}px`;
}
