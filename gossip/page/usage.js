'use strict';
// What fills the map, from `/usage`. The node walks all keys for it, so the page asks only until the map has keys, and
// then on request.

const USAGE_TIMEOUT_MS = 60000;
const USAGE_ROWS = 10;

/** Fraction of the limit for values from which the node warns. */
const NEAR_LIMIT = 0.8;

/** Fraction by which the map's keys or bytes may change before a measurement is marked as outdated. */
const MAX_DRIFT = 0.1;

const measurement = {
  isRunning: false,
  /** The node's statistics just before the last measurement; null before the first, and after a failure. */
  stats: null,
  hasFailed: false,
};

/** Measures a map that was empty or not measured so far. Otherwise, shows whether the measurement is outdated. */
function refreshUsage(stats) {
  if (measurement.isRunning || measurement.hasFailed) return;
  const before = measurement.stats;
  const hasDrifted = (name) => Math.abs(stats.get(name) - before.get(name)) > MAX_DRIFT * before.get(name);
  if (!before || (before.get('entries') === '0' && hasDrifted('entries'))) {
    if (!stats.get('notReadyBecause')) measureUsage();
  } else {
    showOutdated(before.get('entries') !== '0' && ['entries', 'bytes'].some(hasDrifted));
  }
}

async function measureUsage() {
  if (measurement.isRunning) return;
  Object.assign(measurement, { isRunning: true, hasFailed: false });
  setText(byId('usage-state'), 'measuring …');
  try {
    measurement.stats = await fetchStats();
    showUsage(JSON.parse(await fetchText('/usage', {}, undefined, USAGE_TIMEOUT_MS)));
    showOutdated(false);
  } catch (error) {
    // A walk that has timed out is not repeated unasked, because it would load a node that is already slow.
    Object.assign(measurement, { stats: null, hasFailed: true });
    setText(byId('usage-state'), `can't measure the map: ${error.message}`);
  }
  measurement.isRunning = false;
}

function showOutdated(isOutdated) {
  byId('usage-outdated').hidden = !isOutdated;
}

function showUsage(usage) {
  const when = `${time(nodeTime())} UTC`;
  const summary = usage.keys
    ? `${bytes(usage.bytes)} in ${pluralize(usage.keys, 'key')}, of which ${fixedShare(usage)} can't be evicted`
      + (usage.keptBytes ? ` and ${keptShare(usage)} is kept as a small kind` : '')
    : 'this node has no keys';
  setText(byId('usage-state'), `At ${when}: ${summary}`);
  byId('usage-tables').hidden = !usage.keys;
  byId('prefix-rows').replaceChildren(...usage.prefixes.slice(0, USAGE_ROWS).map((group) =>
    usageRow(group.prefix, [count(group.keys), bytes(group.bytes), unevictableShare(group)])));
  const largest = usage.largest.map((value) => ({ ...value, share: value.valueBytes / usage.maxValueBytes }));
  byId('largest-rows').replaceChildren(...largest.slice(0, USAGE_ROWS).map(({ key, valueBytes, share, evictable }) =>
    usageRow(key, [bytes(valueBytes), percent(share), evictable ? 'yes' : 'no'], share >= NEAR_LIMIT)));
  // The statistic `nearLimits` has only the values that were written at this node.
  const advice = `see "What fills the map", and ${LIMITS.value_bytes.remedy}`;
  showNotice('large-value', 'A value is near its limit',
    largest[0]?.share >= NEAR_LIMIT ? `the largest had ${percent(largest[0].share)} of it at ${when}; ${advice}` : '');
}

const fixedShare = (group) => percent((group.unevictableBytes - group.keptBytes) / group.bytes);
const keptShare = (group) => percent(group.keptBytes / group.bytes);

function unevictableShare(group) {
  if (!group.keptBytes) return fixedShare(group);
  return `${group.unevictableBytes > group.keptBytes ? `${fixedShare(group)}, ` : ''}${keptShare(group)} kept`;
}

/** Returns a table row for a key or a prefix. The empty name stands for the keys without a prefix. */
function usageRow(name, cells, isProblem = false) {
  const label = html('bdi', { class: 'name' });
  if (name) showText(label, name);
  else showNote(label, 'no prefix');
  return html('tr', { class: isProblem ? 'problem' : null }, html('th', { scope: 'row' }, label),
    ...cells.map((text) => html('td', { class: 'number' }, text)));
}
