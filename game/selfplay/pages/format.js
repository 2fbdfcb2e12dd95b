// Puts numbers and times into words.

export const count = new Intl.NumberFormat("en").format;
export const rounded = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 }).format;

/** @type {(number: number, noun: string) => string} */
export const counted = (number, noun) => `${count(number)} ${noun}${number === 1 ? "" : "s"}`;

/** @param {number} ms */
export function duration(ms) {
  const seconds = ms / 1000;
  if (seconds < 120) return `${Math.round(seconds)} s`;
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`;
  return seconds < 172_800 ? `${Math.round(seconds / 3600)} h` : `${Math.round(seconds / 86_400)} d`;
}

/** @param {number} bytes */
export function byteSize(bytes) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, bytes)) / 10));
  return `${rounded(bytes / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

export const dayOf = new Intl.DateTimeFormat("en", { month: "short", day: "numeric" }).format;
export const minuteOf = new Intl.DateTimeFormat("en", { timeStyle: "short", hourCycle: "h23" }).format;
export const secondOf = new Intl.DateTimeFormat("en", { timeStyle: "medium", hourCycle: "h23" }).format;

/**
 * Returns the local time, with its day unless that is today.
 * @param {string | number | null | undefined} date
 */
export function clockTime(date) {
  if (!date) return "";
  const time = new Date(date);
  return time.toDateString() === new Date().toDateString() ? secondOf(time) : `${dayOf(time)}, ${secondOf(time)}`;
}
