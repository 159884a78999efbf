// Sums and formats numbers.

export const UNKNOWN = "–";

const plain = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const compact = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });

/** @type {<T>(items: T[], value: (item: T) => number?) => number} */
export const sum = (items, value) => items.reduce((total, item) => total + (value(item) ?? 0), 0);

/** Sorts 0_2 before 0_10. */
export const natural = new Intl.Collator("en", { numeric: true }).compare;

/** @param {number?} value */
export function count(value) {
  if (value === null) return UNKNOWN;
  return value < 10 ? String(Number(value.toFixed(1))) : (value < 100_000 ? plain : compact).format(value);
}

/** @type {(value: number, noun: string) => string} */
export const plural = (value, noun) => `${count(value)} ${noun}${value === 1 ? "" : "s"}`;

/** @type {(units: Record<string, number>, zero: string) => (value: number?) => string} Units from large to small. */
const scaled = (units, zero) => (value) => {
  if (value === null) return UNKNOWN;
  // A value just below a unit would be rounded to "1,000 µs".
  const unit = Object.entries(units).find(([, size]) => value >= size * 0.9995);
  return unit ? `${count(value / unit[1])} ${unit[0]}` : zero;
};

/** Takes seconds. */
export const duration = scaled({ d: 86_400, h: 3600, min: 60, s: 1, ms: 1e-3, µs: 1e-6 }, "0 s");
export const bytes = scaled({ TiB: 2 ** 40, GiB: 2 ** 30, MiB: 2 ** 20, KiB: 2 ** 10, B: 1 }, "0 B");

/** @type {(text: string, complete: boolean) => string} Marks a total that lacks some of its parts. */
export const bounded = (text, complete) => (complete || text === UNKNOWN ? text : `≥ ${text}`);

/** @param {string[]} names */
export const list = (names) => names.slice(0, 4).join(", ") + (names.length > 4 ? ` and ${names.length - 4} more` : "");
