// Navigation without page loads. Links are plain `<a href="/ui/…">` elements; `startRouter` intercepts their clicks.

import { Observable, useObservable } from "./observable";
import { closeOpenWork, hasOpenWork } from "./unsaved";

export const BASE = "/ui";

export interface Route {
  /** The path below `/ui`, still percent-encoded, such as `/audit`. */
  path: string;
  /** The decoded, non-empty segments of the path. */
  segments: string[];
  query: URLSearchParams;
}

/** Query parameters. Empty and false ones are left out. */
export type QueryValues = Record<string, string | number | boolean | null | undefined>;

const route = new Observable<Route>({ path: "/", segments: [], query: new URLSearchParams() });

/** The URL of the page that is shown. During `popstate`, `location` already has the next one. */
let shownUrl = "";

export const useRoute = (): Route => useObservable(route);

/** The URL of a page: `href("/audit", { action: "get" })`. The caller encodes the path's segments. */
export function href(path: string, values: QueryValues = {}): string {
  return BASE + path + queryString(new URLSearchParams(), values);
}

/** The current URL with these query parameters changed. */
export function hrefWithQuery(values: QueryValues): string {
  return location.pathname + queryString(new URLSearchParams(location.search), values);
}

export function navigate(url: string, { replace = false } = {}): void {
  const previousPath = location.pathname;
  if (replace || url === location.pathname + location.search) history.replaceState(null, "", url);
  else history.pushState(null, "", url);
  readLocation();
  if (location.pathname !== previousPath) scrollTo(0, 0);
}

/** Navigates as a click on a link does: it asks first if an editor has unsaved changes. */
export function followLink(url: string): void {
  if (!hasOpenWork()) navigate(url);
  else void closeOpenWork().then((isClosed) => isClosed && navigate(url));
}

/** Changes query parameters of the current URL. By default it adds no history entry. */
export function setQuery(values: QueryValues, { replace = true } = {}): void {
  navigate(hrefWithQuery(values), { replace });
}

/** Decodes a part of a URL. A malformed escape is kept as it is. */
export function decodePath(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

export function startRouter(): void {
  readLocation();
  addEventListener("popstate", followHistory);
  addEventListener("click", (event) => {
    const link = event.target instanceof Element ? event.target.closest("a") : null;
    const isModified = event.metaKey || event.ctrlKey || event.shiftKey || event.altKey;
    if (!link || event.defaultPrevented || isModified || link.target || link.hasAttribute("download")) return;
    if (link.origin !== location.origin || link.hash || !link.pathname.startsWith(`${BASE}/`)) return;
    event.preventDefault();
    followLink(link.pathname + link.search);
  });
}

/** Back and Forward cannot be cancelled. With unsaved work, the step is undone, and repeated if the user agrees. */
async function followHistory(): Promise<void> {
  if (!hasOpenWork()) return readLocation();
  history.pushState(null, "", shownUrl);
  if (await closeOpenWork()) history.back();
}

function readLocation(): void {
  shownUrl = location.pathname + location.search;
  const path = location.pathname.slice(BASE.length) || "/";
  const segments = path.split("/").filter(Boolean).map(decodePath);
  route.set({ path, segments, query: new URLSearchParams(location.search) });
}

function queryString(query: URLSearchParams, values: QueryValues): string {
  for (const [name, value] of Object.entries(values)) {
    if (value === undefined || value === null || value === "" || value === false) query.delete(name);
    else query.set(name, String(value));
  }
  // Slashes and colons are legal in a query, and paths are easier to read with them.
  return query.size > 0 ? `?${query.toString().replaceAll("%2F", "/").replaceAll("%3A", ":")}` : "";
}
