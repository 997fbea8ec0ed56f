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

/**
 * Renders an entry's key, value and metadata when its <details> element opens, and removes them when it closes. A change
 * keeps the value's elements, and with them its scroll position and the focus.
 */
function showDetails(details) {
  const whole = details.lastChild;
  if (!details.open) return whole.replaceChildren();
  if (!whole.firstChild) whole.append(html('dl', {}, makeFact('Key', html('pre', { dir: 'auto' })), makeFact('Value', html('div'))));
  const { key, entry } = contentOf.get(details);
  const [keyFact, valueFact, ...oldFacts] = whole.firstChild.children;
  showText(keyFact.querySelector('pre'), key, MAX_DETAILS, true);
  setText(valueFact.firstChild, entry.type ? 'Value, as JSON' : `Value, ${bytes(sizeOf(entry))}`);
  loadWholeValue(valueFact.lastChild.firstChild, key, entry);
  oldFacts.forEach((fact) => fact.remove());
  whole.firstChild.append(
    makeFact('Written', formatWritten(entry, dateAndTime)),
    ...(entry.counter ? [] : [makeFact('Written by', isSeed(entry) ? 'SEED_FILE' : podNameOf(entry.origin))]),
    makeFact('Expires', html('span', { class: 'expires' }, formatExpiry(entry))),
    makeFact('Type', entry.counter ? 'counter' : entry.type || entry.contentType || 'string'),
  );
}

const makeFact = (term, description) => html('div', {}, html('dt', {}, term), html('dd', {}, description));

/** The latest preview for each element with a whole value. Reads may end out of order, and only the latest one counts. */
const previewOf = new WeakMap();

/** Renders a value in an element, after reading it if its preview has cut it. A key is the first of those that it is a prefix of. */
async function loadWholeValue(element, key, preview) {
  previewOf.set(element, preview);
  if (!preview.size) return showWholeValue(element, key, preview);
  if (!element.firstChild) showNote(element, 'loading …');
  const { keys, entries, error } = await fetchJson('/keys', { prefix: key, limit: 1, values: 1 }).catch((error) => ({ error }));
  if (previewOf.get(element) !== preview) return;
  if (error) setText(element, `can't read the value: ${error.message}; open the row again to retry`);
  else if (keys[0] === key) showWholeValue(element, key, entries[key]);
  else showNote(element, 'the key has no value any more');
}

/** Renders the start of a value in an element, and if that is not all, a button that downloads the value. */
function showWholeValue(element, key, entry) {
  if (!element.querySelector('pre')) element.replaceChildren(html('pre', { dir: 'auto', tabindex: 0 }));
  const isText = entry.value !== undefined;
  showText(element.firstChild, isText ? entry.value : hexDump(bytesOf(entry)), MAX_DETAILS, true);
  const button = element.querySelector('button') || html('button', { type: 'button', class: 'download' }, 'Download the whole value');
  button.onclick = () => download(key.slice(0, MAX_FILE_NAME), bytesOf(entry));
  const isCut = isText ? entry.value.length > MAX_DETAILS : sizeOf(entry) > MAX_HEX_BYTES;
  if (!isCut) button.remove();
  else if (!button.parentNode) element.append(button);
}

/** Saves bytes as a file. Their own content type is left out, so that the browser never displays or runs them. */
function download(name, content) {
  const url = URL.createObjectURL(new Blob([content], { type: 'application/octet-stream' }));
  html('a', { href: url, download: `${name}.bin` }).click();
  URL.revokeObjectURL(url);
}
