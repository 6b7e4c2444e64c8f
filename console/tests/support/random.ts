/** A seeded source of random choices, so that a failing property test can be repeated. */
export class Random {
  constructor(private state = 1) {}

  below(limit: number): number {
    this.state = (this.state * 48_271) % 2_147_483_647;
    return this.state % limit;
  }

  /** Up to `lengthMax` of the items, with repetitions. */
  sample<T>(items: readonly T[], lengthMax: number): T[] {
    return Array.from({ length: this.below(lengthMax + 1) }, () => items[this.below(items.length)] as T);
  }

  /** Text with the characters that break quoting and parsing. */
  text(lengthMax = 8): string {
    return this.sample([..."ab./ -=%#?'\"\\`$!*~{}[],:\n\t\r\u200b\u202eé😀"], lengthMax).join("");
  }
}
