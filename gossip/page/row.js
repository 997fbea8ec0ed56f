'use strict';
// One row of the list of keys: a line with a preview of the value, which opens to the whole entry.

const MAX_DETAILS = 10000;
const MAX_FILE_NAME = 100;

/** The {key, entry} that each row's <details> element shows. */
const contentOf = new WeakMap();

function makeKeyRow() {
  const row = html('li', {}, html('details', {}, html('summary', {}, html('bdi', { class: 'key' }), ' ',
    html('bdi', { class: 'value' }), ' ', html('span', { class: 'ttl quiet' }), ' ', html('time', { class: 'quiet' })),
  html('div', { class: 'whole' })));
  row.firstChild.addEventListener('toggle', () => showDetails(row.firstChild));
  return row;
}

function updateKeyRow(row, { key, entry }) {
  const details = row.firstChild, before = contentOf.get(details)?.entry;
  const [name, value, ttl, when] = details.firstChild.children;
  contentOf.set(details, { key, entry });
  setText(ttl, formatTtl(entry.expiry));
  const expires = details.querySelector('.expires');
  if (expires) setText(expires, formatExpiry(entry));
  if (before && isSameValue(before, entry)) return;
  showText(name, key);
  showValue(value, entry);
  setText(when, formatWritten(entry, time));
  if (details.open) showDetails(details);
}

const isSameValue = (a, b) => a.stamp === b.stamp && a.origin === b.origin && a.value === b.value;

/** Renders an entry's key, value and metadata when its <details> element opens, and removes them when it closes. */
function showDetails(details) {
  const whole = details.lastChild;
  if (!details.open) return whole.replaceChildren();
  const { key, entry } = contentOf.get(details);
  const name = html('pre', { dir: 'auto' }), value = html('div');
  showText(name, key, MAX_DETAILS, true);
  if (entry.size) loadWholeValue(value, key);
  else showWholeValue(value, key, entry);
  const facts = [
    ['Key', name],
    [entry.type ? 'Value, as JSON' : `Value, ${bytes(sizeOf(entry))}`, value],
    ['Written', formatWritten(entry, dateAndTime)],
    ...(entry.counter ? [] : [['Written by', isSeed(entry) ? 'SEED_FILE' : podNameOf(entry.origin)]]),
    ['Expires', html('span', { class: 'expires' }, formatExpiry(entry))],
    ['Type', entry.counter ? 'counter' : entry.type || entry.contentType || 'string'],
  ];
  whole.replaceChildren(html('dl', {}, ...facts.map(([term, text]) => html('div', {}, html('dt', {}, term), html('dd', {}, text)))));
}

/** Reads a value that its preview has cut, and renders it in an element. A key is the first of those that it is a prefix of. */
async function loadWholeValue(element, key) {
  showNote(element, 'loading …');
  try {
    const { keys, entries } = await fetchJson('/keys', { prefix: key, limit: 1, values: 1 });
    if (keys[0] === key) showWholeValue(element, key, entries[key]);
    else showNote(element, 'the key has no value any more');
  } catch (error) {
    setText(element, `can't read the value: ${error.message}; open the row again to retry`);
  }
}

/** Renders the start of a value in an element, and if that is not all, a button that downloads the value. */
function showWholeValue(element, key, entry) {
  const isText = entry.value !== undefined;
  const start = html('pre', { dir: 'auto', tabindex: 0 });
  if (isText) showText(start, entry.value, MAX_DETAILS, true);
  else start.append(hexDump(bytesOf(entry)));
  const button = html('button', { type: 'button', class: 'download' }, 'Download the whole value');
  button.addEventListener('click', () => download(key.slice(0, MAX_FILE_NAME), bytesOf(entry)));
  const isCut = isText ? entry.value.length > MAX_DETAILS : sizeOf(entry) > MAX_HEX_BYTES;
  element.replaceChildren(start, ...(isCut ? [button] : []));
}

/** Saves bytes as a file. Their own content type is left out, so that the browser never displays or runs them. */
function download(name, content) {
  const url = URL.createObjectURL(new Blob([content], { type: 'application/octet-stream' }));
  html('a', { href: url, download: `${name}.bin` }).click();
  URL.revokeObjectURL(url);
}
