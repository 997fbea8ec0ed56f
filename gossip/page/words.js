'use strict';
// Formatting of numbers, times, sizes and text. Invisible characters are shown as symbols.

const MAX_PREVIEW = 160;
const MAX_HEX_BYTES = 512;

/** Seconds after its expiry by which a key's delete has arrived. A key that is still listed then may have been renewed. */
const OVERDUE_SECONDS = 2;

/** The fixed timestamps of initial values: SEED_TIME and REVISED_SEED_TIME in `gossip/store/entries/entry.py`. */
const SEED_STAMPS = [1, 1.6e15];

/** The origins of values whose timestamps don't say when they changed: DERIVED_ORIGIN and RESTORED_ORIGIN in that file. */
const FOLD_ORIGIN = '0000000000000000', RESTORED_ORIGIN = '0000000100000000';

const plainNumber = new Intl.NumberFormat('en');
const shortNumber = new Intl.NumberFormat('en', { maximumSignificantDigits: 3 });

const count = (number) => plainNumber.format(number);

const percent = (fraction) => `${plainNumber.format(Math.round(fraction * 1000) / 10)} %`;

function pluralize(number, one, more = one + 's') {
  return `${count(number)} ${number === 1 ? one : more}`;
}

function bytes(number) {
  const units = ['B', 'KiB', 'MiB', 'GiB'];
  const power = number < 1024 ? 0 : Math.min(3, Math.floor(Math.log2(number) / 10));
  return `${shortNumber.format(number / 1024 ** power)} ${units[power]}`;
}

/** Formats a duration, given in seconds, with one or two units, such as "250 ms" or "2 h 5 min". */
function formatDuration(seconds) {
  if (seconds < 0.9995) return `${shortNumber.format(seconds * 1000)} ms`;
  if (seconds < 60) return `${shortNumber.format(seconds)} s`;
  const units = [[86400, 'd'], [3600, 'h'], [60, 'min'], [1, 's']];
  const first = units.findIndex(([size]) => seconds >= size);
  const [[large, name], [small, rest]] = units.slice(first);
  const over = Math.floor((seconds % large) / small);
  return `${Math.floor(seconds / large)} ${name}${over ? ` ${over} ${rest}` : ''}`;
}

/** Formats the time until an expiry, which is in microseconds since 1970 by the node's clock. */
function formatTtl(expiry) {
  if (!expiry) return 'none';
  const seconds = Math.floor((expiry - nodeTime()) / 1e6);
  if (seconds < -OVERDUE_SECONDS) return 'unknown';
  return seconds > 0 ? formatDuration(seconds) : '0 s';
}

/** Formats a timestamp in microseconds since 1970. All times are in UTC, as in the node's log and in `doctor`. */
function dateAndTime(stamp) {
  const date = new Date(stamp / 1000);
  return Number.isNaN(date.getTime()) ? 'invalid time' : date.toISOString().replace('T', ' ').replace(/\.\d+Z/, ' UTC');
}

/** Formats a timestamp for a column whose heading names the time zone. Omits the date if it is today. */
function time(stamp) {
  const [today] = dateAndTime(nodeTime()).split(' ');
  return dateAndTime(stamp).replace(`${today} `, '').replace(' UTC', '');
}

const isSeed = (entry) => SEED_STAMPS.includes(entry.stamp) || entry.origin === RESTORED_ORIGIN;

/** Returns when an entry was written, as formatted by `format`, or a note if its timestamp doesn't tell. */
function formatWritten(entry, format) {
  if (isSeed(entry)) return 'initial value';
  return entry.origin === FOLD_ORIGIN ? 'unknown' : format(entry.stamp);
}

const formatExpiry = (entry) => (entry.expiry ? dateAndTime(entry.expiry) : 'never');

/** Matches characters to show as symbols: control characters, direction marks, unusual spaces, and leading or trailing spaces. */
const INVISIBLE = /^ +| +$|[\p{C}\p{Zl}\p{Zp}]|(?! )\p{Zs}/gu;

/**
 * Matches the invisible characters that spell a word or an emoji: a zero-width joiner or non-joiner within Persian or
 * 👩‍💻, and the tags of a region's flag. In Latin text, these characters only make two keys look alike.
 */
const SPELLING = /(?<=[^\p{ASCII}\p{sc=Latin}\p{C}\p{Z}])[\u200c\u200d](?=[^\p{ASCII}\p{sc=Latin}\p{C}\p{Z}])|(?<=\u{1f3f4}[\u{e0061}-\u{e007a}]{0,5})[\u{e0061}-\u{e007f}]/gu;

function symbolFor(unseen) {
  if (unseen.startsWith(' ')) return '·'.repeat(unseen.length);
  const code = unseen.codePointAt(0).toString(16).toUpperCase().padStart(4, '0');
  return { '\n': '\\n', '\r': '\\r', '\t': '\\t', '\0': '\\0' }[unseen] || `U+${code}`;
}

/** Returns up to `limit` UTF-16 code units of a text, without half of a character at the end. */
const startOf = (text, limit) => text.slice(0, limit).replace(/[\ud800-\udbff]$/, '');

const shown = new WeakMap();

/** Renders up to `limit` characters of `text` in an element, with symbols for invisible ones. If `lines` is true, line breaks stay. */
function showText(element, text, limit = MAX_PREVIEW, lines = false) {
  if (shown.get(element) === text) return;
  shown.set(element, text);
  const part = startOf(text, limit);
  const nodes = [];
  const spelling = new Set([...part.matchAll(SPELLING)].map(({ index }) => index));
  let end = 0;
  for (const match of part.matchAll(INVISIBLE)) {
    if (spelling.has(match.index) || (lines && match[0] === '\n')) continue;
    nodes.push(part.slice(end, match.index), html('span', { class: 'unseen' }, symbolFor(match[0])));
    end = match.index + match[0].length;
  }
  nodes.push(part.slice(end));
  if (part.length < text.length) {
    nodes.push(html('span', { class: 'unseen' }, `… and ${pluralize(text.length - part.length, 'character')} more`));
  }
  element.replaceChildren(...nodes);
}

/** Renders a preview of an entry's value in an element: the start of the text, or a note if there is no text. */
function showValue(element, entry) {
  if (entry.value === undefined) return showNote(element, `binary, ${bytes(sizeOf(entry))}`);
  if (entry.value === '') return showNote(element, entry.size ? `${entry.type}, ${bytes(entry.size)}` : 'empty');
  if (!entry.size) return showText(element, entry.value);
  const start = html('bdi');
  showText(start, startOf(entry.value, MAX_PREVIEW));
  showNote(element, bytes(entry.size));
  element.append(' ', start, '…');
}

function showNote(element, note) {
  shown.delete(element);
  element.replaceChildren(html('span', { class: 'unseen' }, note));
}

/** Returns the size in bytes of an entry's whole value, also for a preview. */
const sizeOf = (entry) => entry.size || bytesOf(entry).length;

function bytesOf(entry) {
  if (entry.value !== undefined) return new TextEncoder().encode(entry.value);
  return Uint8Array.from(atob(entry.base64), (character) => character.charCodeAt(0));
}

/** Returns a hex dump of the first `limit` bytes of the array `all`, with 8 bytes on each line, which fit on a phone. */
function hexDump(all, limit = MAX_HEX_BYTES) {
  const lines = [];
  for (let at = 0; at < Math.min(all.length, limit); at += 8) {
    const line = [...all.subarray(at, Math.min(at + 8, limit))].map((byte) => byte.toString(16).padStart(2, '0'));
    lines.push(`${at.toString(16).padStart(4, '0')}  ${line.join(' ')}`);
  }
  if (all.length > limit) lines.push(`and ${pluralize(all.length - limit, 'byte')} more`);
  return lines.join('\n');
}
