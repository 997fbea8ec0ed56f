'use strict';
// The live feed of changes from `/watch`. Events are queued as text, then parsed and rendered in batches, so that the
// page stays responsive under many writes.

const MAX_SHOWN = 100;
const BATCH_MS = 200;

/** Number of queued events at which the queue is processed immediately, without waiting for the batch timer. */
const MAX_QUEUED = 5000;

const live = {
  /** The AbortController of the running request to `/watch`; null if there is none. */
  stream: null,
  /** The ID of the last event received, from which the watch resumes after a reconnect. */
  lastId: '',
  queue: [],
  timer: 0,
  count: 0,
  rows: [],
  paused: false,
  connected: false,
};

/** Starts the live feed of changes, unless it is already running. After its end, the page's next refresh starts it again. */
async function watch() {
  if (live.stream) return;
  const stream = live.stream = new AbortController();
  await readStream(stream.signal).catch(() => {}); // shown as "not connected", like any other end
  if (live.stream === stream) stopWatching();
}

function stopWatching() {
  live.stream?.abort();
  live.stream = null;
  setConnected(false);
}

/**
 * Reads the server-sent events of `/watch` until the stream ends. An EventSource would not do: it can't send a token, and
 * it hides the ID from which to resume until the first change.
 */
async function readStream(signal) {
  const answer = await send('/watch', { preview: 1, ...(live.lastId && { since: live.lastId }) }, signal);
  const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
  let unfinished = '';
  for (let chunk = await reader.read(); !chunk.done && !signal.aborted; chunk = await reader.read()) {
    const blocks = (unfinished + chunk.value).split('\n\n');
    unfinished = blocks.pop();
    blocks.forEach(parseEvent);
    if (!live.connected) setConnected(true);
  }
}

/** Parses one server-sent event (lines of `name: value`), and queues it for rendering. */
function parseEvent(block) {
  const fields = new Map(block.split('\n').map((line) => [line.slice(0, line.indexOf(':')), line.slice(line.indexOf(':') + 2)]));
  if (fields.has('id')) live.lastId = fields.get('id');
  if (fields.has('event')) enqueue(fields.get('event'), live.lastId, fields.get('data'));
}

function enqueue(kind, id, text) {
  live.queue.push({ kind, id, text });
  if (live.queue.length >= MAX_QUEUED) processQueue();
  else if (!live.timer) live.timer = setTimeout(() => requestAnimationFrame(processQueue), BATCH_MS);
}

function processQueue() {
  if (!live.queue.length) return;
  clearTimeout(live.timer);
  live.timer = 0;
  const batch = live.queue.map(({ kind, id, text }) => ({ kind, id, data: JSON.parse(text) })).filter(concernsPrefix);
  live.queue = [];
  live.count += batch.length;
  live.rows = [...batch.slice(-MAX_SHOWN).reverse(), ...live.rows].slice(0, MAX_SHOWN);
  applyChanges(batch.filter(({ kind }) => kind !== 'reset'));
  if (batch.some(({ kind }) => kind === 'reset')) listing.isOutdated = true;
  showChanges();
}

/** Returns whether an event may concern a key with the search prefix. A `reset` stands for changes of unknown keys. */
const concernsPrefix = ({ kind, data }) => kind === 'reset' || data.key.startsWith(listing.prefix);

/** Removes the changes outside a new search prefix, and counts anew from the remaining ones. */
function filterChanges() {
  live.rows = live.rows.filter(concernsPrefix);
  live.count = live.rows.length;
  showChanges();
}

function setConnected(value) {
  if (value && !live.connected) readKeys(); // a new feed has only the changes from now on
  live.connected = value;
  showChanges();
}

function onPause() {
  live.paused = !live.paused;
  set(byId('pause'), { 'aria-pressed': String(live.paused) });
  showChanges();
}

function showChanges() {
  const seen = (live.count ? `${pluralize(live.count, 'change')} so far` : 'no changes yet') + (listing.prefix && ' with this prefix');
  setText(byId('changes-state'), live.paused ? 'paused' : live.connected ? seen : 'not connected; retrying');
  byId('changes-state').classList.toggle('lively', live.connected && !live.paused);
  if (!live.paused) syncChildren(byId('change-rows'), live.rows, ({ id, kind }) => kind + id, makeChangeRow);
}

/** A `delete` event also stands for an expiry or an eviction. */
const KIND_LABELS = { put: 'put', delete: 'removed', reset: 'some changes are missing here' };

function makeChangeRow({ kind, data }) {
  const what = html('span', { class: 'kind' }, KIND_LABELS[kind]);
  const key = html('bdi', { class: 'key' }), value = html('bdi', { class: 'value' });
  if (data.key !== undefined) showText(key, data.key);
  if (kind === 'put') showValue(value, data);
  const when = html('time', { class: 'quiet' }, kind === 'reset' ? '' : time(data.time));
  return html('li', { class: kind }, what, ' ', key, ' ', value, ' ', when);
}
