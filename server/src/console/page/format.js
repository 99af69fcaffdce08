// Numbers, times and keys for people.

/** @param {number | null | undefined} number */
function count(number) {
  return number?.toLocaleString("en", { maximumFractionDigits: number < 10 ? 1 : 0 }) ?? "–";
}

/** @param {number} number @param {string} one */
function counted(number, one) {
  return `${count(number)} ${number === 1 ? one : `${one}s`}`;
}

/** @param {number | null} bytes */
function size(bytes) {
  if (bytes === null) return "–";
  const step = Math.max(0, Math.min(4, Math.floor(Math.log2(bytes) / 10)));
  return `${count(bytes / 1024 ** step)} ${["B", "KiB", "MiB", "GiB", "TiB"][step]}`;
}

/** @param {number | null} bytes */
function estimate(bytes) {
  return bytes === null ? "–" : `~${size(bytes)}`;
}

/** @param {number | undefined} seconds */
function millis(seconds) {
  return seconds ? `${count(seconds * 1e3)} ms` : "–";
}

/** @param {number | undefined} share */
function percent(share) {
  return share === undefined ? "–" : `${share} %`;
}

/** @param {string | number} time */
function clock(time) {
  return new Date(time).toLocaleTimeString("en-GB");
}

/** @param {string} time */
function dated(time) {
  return `${new Date(time).toLocaleDateString("sv")} ${clock(time)}`;
}

/** @param {{ start_key: string, end_key: string }} range */
function keys({ start_key, end_key }) {
  return `${start_key ? `"${start_key}"` : "the first key"} to ${end_key ? `"${end_key}"` : "the end"}`;
}

/**
 * Returns the level of a value, from 0 for none to 6 for the highest. The root keeps small values visible beside a large one.
 * @param {number} value @param {number} highest
 */
function level(value, highest) {
  return value > 0 ? Math.ceil(6 * Math.sqrt(value / highest)) : 0;
}

/** @param {number[]} numbers */
function highest(numbers) {
  return numbers.reduce((one, other) => Math.max(one, other), 0);
}
