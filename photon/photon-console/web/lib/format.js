// Conversions between the APIs' values and text.

export const MIB = 2 ** 20;
export const GIB = 2 ** 30;

const NUMBER = new Intl.NumberFormat("en", { maximumFractionDigits: 1 });
const SMALL_NUMBER = new Intl.NumberFormat("en", { maximumSignificantDigits: 2 });
const DATE = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "short" });

/** @type {(value: number | string) => string} */
export const count = (value) => NUMBER.format(Number(value));

/** @type {(value: number | string) => string} */
export function bytes(value) {
  const power = Math.floor(Math.log2(Math.max(1, Number(value))) / 10);
  return `${count(Number(value) / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"][power]}`;
}

/** @type {(value: number) => string} */
export const percent = (value) => `${count(value)}%`;

/**
 * Unlike `count`, it does not round rare events to zero.
 * @type {(value: number) => string}
 */
export const rate = (value) => (value < 1 ? SMALL_NUMBER.format(value) : count(value));

/** @type {(microseconds: number) => string} */
export const milliseconds = (microseconds) => `${count(microseconds / 1000)} ms`;

/** @type {(unixMs: number | string) => string} */
export const date = (unixMs) => (Number(unixMs) ? DATE.format(Number(unixMs)) : "");

/** @type {(value: string, prefix: string) => string} */
export const fromEnum = (value, prefix) =>
  value
    .slice(prefix.length + 1)
    .toLowerCase()
    .replaceAll("_", "-");

/**
 * The value comes from a form's options, so its type is that of any enum.
 * @type {(value: string | undefined, prefix: string) => any}
 */
export const toEnum = (value, prefix) => value && `${prefix}_${value.toUpperCase().replaceAll("-", "_")}`;

/** @type {(text?: string) => string[]} */
export const words = (text = "") => text.split(/[\s,]+/).filter(Boolean);

/** @type {(text?: string) => string[]} */
export const lines = (text = "") =>
  text
    .split("\n")
    .map((line) => line.trim())
    .filter(Boolean);

/** @type {<Row>(rows: Row[], value: (row: Row) => number | string | undefined) => number} */
export const sum = (rows, value) => rows.reduce((total, row) => total + Number(value(row) ?? 0), 0);
