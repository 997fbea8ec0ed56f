'use strict';
// The list of the first keys that start with the search prefix. One request reads all rows, with previews of the
// values. The live feed of changes then keeps them up to date, and the page's refresh reads what the feed can't tell.

const PAGE = 50;
const MAX_LIMIT = 10000;
const SEARCH_MS = 250;

/** Average rate at which `refreshKeys` may read, so that a long list is read less often. */
const REFRESH_BYTES_PER_MS = 250;

const listing = {
  prefix: history.state?.prefix || '',
  /** Maximum number of rows. Each click on "Show more" raises it by PAGE. */
  limit: PAGE,
  /** The rows, as {key, entry}, sorted by key. */
  rows: [],
  /** Whether keys follow the last row. */
  hasMore: false,
  /** Whether the node's limits on a listing keep a higher `limit` from showing more keys. */
  isLongest: false,
  /** Whether the rows may lack keys or changes, until they are read again. */
  isOutdated: true,
  /** The running read, as {abort, changes}; null if there is none. Its answer may lack these `changes`. */
  request: null,
  /** Why there are no rows, or old ones; empty after a successful read. */
  problem: 'loading …',
  /** The time of `performance.now()` before which `refreshKeys` doesn't read. */
  refreshAt: 0,
  searchTimer: 0,
};

/** Reads the rows again if they may be out of date. A longer TTL causes no event, so that holds for each row with a TTL. */
function refreshKeys() {
  const mayDiffer = listing.isOutdated || !live.connected || listing.rows.some(({ entry }) => entry.expiry);
  if (mayDiffer && !listing.request && performance.now() >= listing.refreshAt) readKeys();
  else showKeys(); // the TTLs count down
}

/** Reads and shows the rows, in place of a running read. Unlike a read of the values, a listing doesn't delay their eviction. */
async function readKeys() {
  listing.request?.abort.abort();
  const request = listing.request = { abort: new AbortController(), changes: [] };
  const { prefix, limit } = listing;
  listing.isOutdated = false;
  try {
    const text = await fetchText('/keys', { prefix, limit, values: 1, preview: 1 }, request.abort.signal);
    if (listing.request !== request) return;
    const { keys, entries, next } = JSON.parse(text);
    Object.assign(listing, {
      rows: keys.map((key) => ({ key, entry: entries[key] })),
      hasMore: next !== null,
      isLongest: limit === MAX_LIMIT || (next !== null && keys.length < limit),
      problem: '',
      refreshAt: performance.now() + text.length / REFRESH_BYTES_PER_MS,
    });
  } catch (error) {
    if (listing.request !== request) return;
    Object.assign(listing, {
      rows: listing.rows.filter(({ key }) => key.startsWith(prefix)),
      isOutdated: true,
      problem: `can't list the keys: ${error.message}; retrying`,
    });
  }
  listing.request = null;
  applyChanges(request.changes);
}

function onSearch() {
  clearTimeout(listing.searchTimer);
  listing.searchTimer = setTimeout(() => {
    Object.assign(listing, { prefix: byId('search').value, limit: PAGE });
    rememberPrefix();
    filterChanges();
    readKeys().then(() => announce(byId('found').textContent));
  }, SEARCH_MS);
}

/** Keeps the prefix for a reload and for Back. It stays out of the URL, because a key may be a session ID. */
function rememberPrefix() {
  history.replaceState({ prefix: listing.prefix }, '');
}

function onShowMore() {
  listing.limit = Math.min(MAX_LIMIT, listing.limit + PAGE);
  readKeys().then(() => announce(byId('found').textContent));
}

/** Applies watch events, oldest first, to the rows. Ignores keys outside the prefix or after the last row. */
function applyChanges(changes) {
  for (const { kind, data } of changes) {
    if (!data.key.startsWith(listing.prefix)) continue;
    listing.request?.changes.push({ kind, data });
    const at = indexOfKey(data.key);
    const there = at < listing.rows.length && listing.rows[at].key === data.key;
    if (kind === 'delete') {
      listing.rows.splice(at, there ? 1 : 0);
      if (there && listing.hasMore) listing.isOutdated = true; // the next key moves up
    } else if (there) listing.rows[at] = { key: data.key, entry: data };
    else if (at < listing.rows.length || !listing.hasMore) listing.rows.splice(at, 0, { key: data.key, entry: data });
  }
  if (listing.rows.length > listing.limit) {
    listing.rows.length = listing.limit;
    listing.hasMore = true;
  }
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
  const list = byId('key-rows'), more = byId('more'), shownBefore = list.children.length;
  syncChildren(list, listing.rows, ({ key }) => key, makeKeyRow, updateKeyRow);
  const canGrow = listing.hasMore && !listing.isLongest;
  if (!canGrow && document.activeElement === more) {
    const firstNew = list.children[shownBefore] || list.lastChild;
    (firstNew?.querySelector('summary') || byId('search')).focus();
  }
  more.hidden = !canGrow;
  setText(byId('found'), listing.problem || describeRows());
}

function describeRows() {
  const number = pluralize(listing.rows.length, 'key');
  if (!listing.hasMore) return listing.rows.length ? number : `no keys${hintFor(listing.prefix)}`;
  return `first ${number}${listing.isLongest ? '; type a longer prefix to see others' : ''}`;
}

/** Returns the likely reason why no key has a prefix. Keys may have these characters, so the search takes them as typed. */
function hintFor(prefix) {
  if (prefix.includes('*')) return '; a prefix has no wildcards, so leave out the *';
  return prefix === prefix.trim() ? '' : '; the prefix begins or ends with a space';
}
