'use strict';
// The paginated list of keys that start with the search prefix. The live feed of changes keeps it up to date.

const PAGE = 50;
const MAX_LIMIT = 10000;

/** Maximum length of a URL-encoded key that serves as the pagination cursor (`after`). A longer one exceeds the URL limit. */
const MAX_CURSOR_LENGTH = 6000;

/** Average rate at which `refreshExpiries` may read. A listing includes the values, so large ones are read less often. */
const REFRESH_BYTES_PER_MS = 250;

const listing = {
  prefix: '',
  /** The displayed rows, as {key, entry}, sorted by key. */
  rows: [],
  hasMore: false,
  /** Maximum number of rows to display. Each click on "Show more" raises it by PAGE. */
  limit: PAGE,
  request: new AbortController(),
  error: '',
  /** The time of `performance.now()` before which the expiries are not read again. */
  refreshAt: 0,
};

/** Fetches the list of keys again from its beginning, up to the current row limit, and renders it. */
async function reloadKeys() {
  const page = await fetchPage({ prefix: listing.prefix, limit: listing.limit });
  if (!page) return;
  listing.rows = rowsOf(page);
  listing.hasMore = page.next !== null;
  showKeys();
}

/** Returns the query for `number` keys from `rows[at]` on, and the index `from` of its cursor: the last earlier key that is short enough for a URL. */
function queryFrom(rows, at, number) {
  const from = rows.slice(0, at).map(({ key }) => encodeURIComponent(key).length <= MAX_CURSOR_LENGTH).lastIndexOf(true);
  const limit = Math.min(MAX_LIMIT, number + at - 1 - from);
  return { from, query: { prefix: listing.prefix, limit, ...(from < 0 ? {} : { after: rows[from].key }) } };
}

/** Appends the next page of keys. */
async function loadMoreKeys() {
  const { from, query } = queryFrom(listing.rows, listing.rows.length, PAGE);
  const page = await fetchPage(query);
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

/**
 * Reads the expiries of the rows with a TTL again, because a renewal causes no watch event. It lists the keys, since a
 * read would delay their eviction. An event replaces its row, so a late answer can't undo the event.
 */
async function refreshExpiries() {
  const began = performance.now(), rows = [...listing.rows];
  if (began < listing.refreshAt) return;
  listing.refreshAt = Infinity;
  const unread = rows.map(({ entry }) => Boolean(entry.expiry));
  let size = 0;
  try {
    // A page ends early if its values are large.
    for (let at = unread.indexOf(true); at >= 0; at = unread.indexOf(true, at + 1)) {
      const text = await fetchText('/keys', { values: 1, ...queryFrom(rows, at, unread.lastIndexOf(true) + 1 - at).query });
      size += text.length;
      const page = JSON.parse(text), entries = new Map(Object.entries(page.entries));
      rows.forEach(({ key, entry }, index) => {
        if (entries.has(key)) entry.expiry = entries.get(key).expiry;
        if (page.next === null || !isBefore(page.next, key)) unread[index] = false;
      });
      if (unread[at]) break; // the rows are out of date, and events are about to replace them
    }
  } catch {
    // The page's next refresh tries again, or shows that the node doesn't answer.
  }
  listing.refreshAt = began + size / REFRESH_BYTES_PER_MS;
}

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
  const expires = details.querySelector('.expires');
  if (expires) setText(expires, formatExpiry(entry));
  const before = entryOf.get(details);
  if (before && before.entry === entry) return;
  entryOf.set(details, { key, entry });
  showText(name, key);
  showValue(value, entry);
  setText(when, formatWritten(entry));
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
  const facts = [['Key', name], [entry.type ? 'Value, as JSON' : `Value, ${bytes(size)}`, value], ['Written', formatWritten(entry)],
    ['Written by', isSeed(entry) ? 'SEED_FILE' : podNameOf(entry.origin)],
    ['Expires', html('span', { class: 'expires' }, formatExpiry(entry))], ['Type', entry.type || entry.contentType || 'string']];
  whole.replaceChildren(html('dl', {}, ...facts.map(([term, text]) => html('div', {}, html('dt', {}, term), html('dd', {}, text)))));
}
