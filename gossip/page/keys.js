'use strict';
// The paginated list of keys that start with the search prefix. The live feed of changes keeps it up to date.

const PAGE = 50;
const MAX_LIMIT = 10000;

/** Maximum length of a URL-encoded key that serves as the pagination cursor (`after`). A longer one exceeds the URL limit. */
const MAX_CURSOR_LENGTH = 6000;

const listing = {
  prefix: '',
  /** The displayed rows, as {key, entry}, sorted by key. */
  rows: [],
  hasMore: false,
  /** Maximum number of rows to display. Each click on "Show more" raises it by PAGE. */
  limit: PAGE,
  request: new AbortController(),
  error: '',
};

/** Fetches the list of keys again from its beginning, up to the current row limit, and renders it. */
async function reloadKeys() {
  const page = await fetchPage({ prefix: listing.prefix, limit: listing.limit });
  if (!page) return;
  listing.rows = rowsOf(page);
  listing.hasMore = page.next !== null;
  showKeys();
}

/** Appends the next page of keys. The cursor is the last displayed key that is short enough for a URL. */
async function loadMoreKeys() {
  const from = listing.rows.map(({ key }) => encodeURIComponent(key).length <= MAX_CURSOR_LENGTH).lastIndexOf(true);
  const rowsAfterCursor = listing.rows.length - 1 - from;
  const limit = Math.min(MAX_LIMIT, PAGE + rowsAfterCursor);
  const page = await fetchPage({ prefix: listing.prefix, limit, ...(from < 0 ? {} : { after: listing.rows[from].key }) });
  if (!page) return;
  const before = listing.rows.length;
  listing.rows = [...listing.rows.slice(0, from + 1), ...rowsOf(page)];
  listing.hasMore = page.next !== null && listing.rows.length > before;
  listing.limit = Math.min(MAX_LIMIT, Math.max(listing.limit + PAGE, listing.rows.length));
  showKeys();
  announce(byId('found').textContent);
}

/** Fetches one page of `/keys`. Returns null if the request failed, or if a newer request aborted it. */
async function fetchPage(parameters) {
  listing.request.abort();
  const request = listing.request = new AbortController();
  try {
    const page = await fetchJson('/keys', { values: 1, ...parameters }, request.signal);
    listing.error = '';
    return request.signal.aborted ? null : page;
  } catch (error) {
    if (!request.signal.aborted) {
      listing.error = error instanceof TokenRequired ? '' : `can't list the keys: ${error.message}`;
      showKeys();
    }
    return null;
  }
}

const rowsOf = (page) => page.keys.map((key) => ({ key, entry: page.entries[key] }));

/** Applies watch events, oldest first, to the list of keys. Ignores keys outside the prefix or beyond the loaded rows. */
function applyChanges(changes) {
  for (const { kind, data } of changes) {
    if (!data.key.startsWith(listing.prefix)) continue;
    const at = indexOfKey(data.key);
    const there = at < listing.rows.length && listing.rows[at].key === data.key;
    if (kind === 'delete') listing.rows.splice(at, there ? 1 : 0);
    else if (there) listing.rows[at] = { key: data.key, entry: data };
    else if (at < listing.rows.length || !listing.hasMore) listing.rows.splice(at, 0, { key: data.key, entry: data });
  }
  if (listing.rows.length > listing.limit) {
    listing.rows.length = listing.limit;
    listing.hasMore = true;
  }
  // Refill the list from the node when deletes have removed more than half of its rows.
  if (listing.hasMore && listing.rows.length < listing.limit / 2) reloadKeys();
  showKeys();
}

/** Returns the index of a key's row by binary search, or the index at which to insert the row if there is none. */
function indexOfKey(key) {
  let low = 0, high = listing.rows.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (isBefore(listing.rows[middle].key, key)) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** Returns whether key `a` sorts before `b` in UTF-8 byte order, as on the node. JavaScript's `<` uses UTF-16 order, which differs. */
function isBefore(a, b) {
  let at = 0;
  while (at < a.length && a[at] === b[at]) at += 1;
  return rank(a.charCodeAt(at)) < rank(b.charCodeAt(at));
}

/** Returns the sort rank of a UTF-16 code unit: the end of the string (NaN) comes first, and surrogates come last. */
function rank(unit) {
  if (Number.isNaN(unit)) return -1;
  return unit >= 0xd800 && unit < 0xe000 ? unit + 0x10000 : unit;
}

function showKeys() {
  syncChildren(byId('key-rows'), listing.rows, ({ key }) => key, makeKeyRow, updateKeyRow);
  byId('more').hidden = !listing.hasMore;
  const number = pluralize(listing.rows.length, 'key');
  const found = listing.hasMore ? `first ${number}` : listing.rows.length ? number : 'no keys';
  setText(byId('found'), listing.error || found);
}

function makeKeyRow() {
  const row = html('li', {}, html('details', {}, html('summary', {}, html('bdi', { class: 'key' }), ' ',
    html('bdi', { class: 'value' }), ' ', html('span', { class: 'ttl quiet' }), ' ', html('time', { class: 'quiet' })),
  html('div', { class: 'whole' })));
  row.firstChild.addEventListener('toggle', () => showDetails(row.firstChild));
  return row;
}

const entryOf = new WeakMap();

function updateKeyRow(row, { key, entry }) {
  const details = row.firstChild;
  const [name, value, ttl, when] = details.firstChild.children;
  setText(ttl, formatTtl(entry.expiry));
  const before = entryOf.get(details);
  if (before && before.entry === entry) return;
  entryOf.set(details, { key, entry });
  showText(name, key);
  showValue(value, entry);
  setText(when, time(entry.stamp));
  if (details.open) showDetails(details);
}

/** Renders an entry's full key, value and metadata when its <details> element opens, and removes them when it closes. */
function showDetails(details) {
  const whole = details.lastChild;
  if (!details.open) return whole.replaceChildren();
  const { key, entry } = entryOf.get(details);
  const name = html('pre'), value = html('pre');
  showText(name, key, MAX_DETAILS, true);
  if (entry.value === undefined) value.append(hexDump(bytesOf(entry)));
  else showText(value, entry.value, MAX_DETAILS, true);
  const size = entry.value === undefined ? bytesOf(entry).length : new TextEncoder().encode(entry.value).length;
  const facts = [['Key', name], [entry.type ? 'Value, as JSON' : `Value, ${bytes(size)}`, value], ['Written', time(entry.stamp)], ['Written by', podNameOf(entry.origin)],
    ['Expires', entry.expiry ? time(entry.expiry) : 'never'], ['Type', entry.type || entry.contentType || 'string']];
  whole.replaceChildren(html('dl', {}, ...facts.map(([term, text]) => html('div', {}, html('dt', {}, term), html('dd', {}, text)))));
}
