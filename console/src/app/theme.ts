// The light and dark themes. The choice is stored in the browser, and defaults to the system's.

import { Monitor, Moon, Sun } from "lucide";
import { Observable } from "../lib/observable";

const KEY = "conclave.theme";

export const THEMES = [
  { value: "system", label: "System theme", icon: Monitor },
  { value: "light", label: "Light theme", icon: Sun },
  { value: "dark", label: "Dark theme", icon: Moon },
] as const;

export type Theme = (typeof THEMES)[number]["value"];

export const theme = new Observable<Theme>("system");

/** Whether the page is dark now. A canvas must be redrawn when this changes. */
export const isDark = new Observable(false);

const systemIsDark = () => matchMedia("(prefers-color-scheme: dark)");

export function setTheme(value: Theme): void {
  localStorage.setItem(KEY, value);
  applyTheme();
}

export function startTheme(): void {
  applyTheme();
  systemIsDark().addEventListener("change", applyTheme);
  addEventListener("storage", (event) => event.key === KEY && applyTheme());
}

function applyTheme(): void {
  const value = THEMES.find((known) => known.value === localStorage.getItem(KEY))?.value ?? "system";
  document.documentElement.dataset.theme = value;
  theme.set(value);
  isDark.set(value === "system" ? systemIsDark().matches : value === "dark");
}
