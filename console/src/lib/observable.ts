// State that lives outside components, such as the current URL or the session.

import { useLayoutEffect, useState } from "preact/hooks";

export class Observable<T> {
  #value: T;
  #listeners = new Set<() => void>();

  constructor(value: T) {
    this.#value = value;
  }

  get value(): T {
    return this.#value;
  }

  set(value: T): void {
    this.#value = value;
    for (const listener of [...this.#listeners]) listener();
  }

  /** Returns the function that unsubscribes. */
  subscribe(listener: () => void): () => void {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }
}

/** Returns the current value, and renders the component again when it changes. */
export function useObservable<T>(observable: Observable<T>): T {
  const [, setSeen] = useState(() => observable.value);
  useLayoutEffect(() => {
    const update = () => setSeen(() => observable.value);
    update();
    return observable.subscribe(update);
  }, [observable]);
  return observable.value;
}
