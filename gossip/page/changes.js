'use strict';
// The live feed of changes from `/watch`. Events are queued as text, then parsed and rendered in batches, so that the
// page stays responsive under many writes.

const MAX_SHOWN = 100;
const BATCH_MS = 200;

/** Number of queued events at which the queue is processed immediately, without waiting for the batch timer. */
const MAX_QUEUED = 5000;

const POLL_SECONDS = 25;

const live = {
  source: null,
  /** The ID of the last event received, from which the watch resumes after a reconnect. */
  lastId: '',
  queue: [],
  timer: 0,
  count: 0,
  rows: [],
  paused: false,
  connected: false,
};

/** Starts the live feed of changes, unless it is already running. */
function watch() {
  if (live.source) return;
  live.source = token.value ? startPolling() : openStream();
}

function stopWatching() {
  if (live.source) live.source.close();
  live.source = null;
  setConnected(false);
}

/** Opens `/watch` as an EventSource (server-sent events), which reconnects by itself. Returns the EventSource. */
function openStream() {
  const source = new EventSource('/watch?' + watchParameters());
  source.addEventListener('open', () => {
    setConnected(true);
    ownRequests += 1;
  });
  source.addEventListener('error', () => {
    setConnected(false);
    ownRequests += 1;
    // The node has refused the stream, for example because of too many watchers. The page's next refresh opens a new one.
    if (source.readyState === EventSource.CLOSED) live.source = null;
  });
  for (const kind of ['put', 'delete', 'reset']) {
    source.addEventListener(kind, (event) => enqueue(kind, event.lastEventId, event.data));
  }
  return source;
}

function watchParameters() {
  return new URLSearchParams({ preview: 1, ...(live.lastId && { since: live.lastId }) });
}

/** Watches by long polling, because an EventSource cannot send an Authorization header. Returns an object with `close()`. */
function startPolling() {
  const ending = new AbortController();
  const poll = async () => {
    while (!ending.signal.aborted) {
      // The first poll returns immediately: it shows that the node answers, and fetches the event ID to resume from.
      const seconds = live.connected ? POLL_SECONDS : 0;
      const text = await fetchText('/watch', [...watchParameters(), ['timeout', seconds]], ending.signal, POLL_SECONDS * 2000);
      setConnected(true);
      text.split('\n\n').forEach(parseEvent);
    }
  };
  poll().catch(() => {
    if (ending.signal.aborted) return;
    setConnected(false);
    live.source = null;
  });
  return { close: () => ending.abort() };
}

/** Parses one server-sent event (lines of `name: value`) from a long poll, and queues it for rendering. */
function parseEvent(block) {
  const fields = new Map(block.split('\n').map((line) => [line.slice(0, line.indexOf(':')), line.slice(line.indexOf(':') + 2)]));
  if (fields.has('id')) live.lastId = fields.get('id');
  if (fields.has('event')) enqueue(fields.get('event'), live.lastId, fields.get('data'));
}

function enqueue(kind, id, text) {
  live.lastId = id;
  live.queue.push({ kind, id, text });
  if (live.queue.length >= MAX_QUEUED) processQueue();
  else if (!live.timer) live.timer = setTimeout(() => requestAnimationFrame(processQueue), BATCH_MS);
}

function processQueue() {
  if (!live.queue.length) return;
  clearTimeout(live.timer);
  live.timer = 0;
  const batch = live.queue.map(({ kind, id, text }) => ({ kind, id, data: JSON.parse(text) }));
  live.queue = [];
  live.count += batch.length;
  live.rows = [...batch.slice(-MAX_SHOWN).reverse(), ...live.rows].slice(0, MAX_SHOWN);
  applyChanges(batch.filter(({ kind }) => kind !== 'reset'));
  if (batch.some(({ kind }) => kind === 'reset')) listing.isOutdated = true;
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
  const seen = live.count ? `${pluralize(live.count, 'change')} so far` : 'no changes yet';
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
