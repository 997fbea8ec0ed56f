'use strict';
// What fills the map, from `/usage`. The node walks all keys for it, so the page asks only until the map has keys, and
// then on request.

const USAGE_TIMEOUT_MS = 60000;
const USAGE_ROWS = 10;

/** Fraction of the limit for values from which the node warns. */
const NEAR_LIMIT = 0.8;

/** Fraction by which the map's keys or bytes may change, or be evicted, before a measurement is marked as outdated. */
const MAX_DRIFT = 0.1;

/** Seconds after which any change marks a measurement as outdated, because keys can replace others at equal totals. */
const MAX_AGE_SECONDS = 60;

const measurement = {
  isRunning: false,
  /** The node's statistics just before the last walk that the page has asked for; null if the next one is due. */
  stats: null,
  hasFailed: false,
};

/** Measures a map that was empty or not measured at this process so far. Otherwise, shows whether the measurement is outdated. */
function refreshUsage(stats) {
  if (measurement.isRunning) return;
  const before = measurement.stats;
  if (!before || before.get('origin') !== stats.get('origin') || (before.get('entries') === '0' && stats.get('entries') !== '0')) {
    if (!stats.get('notReadyBecause')) measureUsage();
  } else if (!measurement.hasFailed) {
    showOutdated(before.get('entries') !== '0' && hasMapChanged(before, stats));
  }
}

function hasMapChanged(before, now) {
  const change = (name) => Math.abs(now.get(name) - before.get(name));
  // A full map keeps its size and its number of keys, while new keys displace the old ones.
  return Math.max(change('entries'), change('nEvictions')) > MAX_DRIFT * before.get('entries')
    || change('bytes') > MAX_DRIFT * before.get('bytes')
    || (change('upTimeSecs') > MAX_AGE_SECONDS && now.get('fingerprint') !== before.get('fingerprint'));
}

async function measureUsage() {
  if (measurement.isRunning) return;
  Object.assign(measurement, { isRunning: true, stats: null, hasFailed: false });
  setText(byId('usage-state'), 'measuring …');
  try {
    measurement.stats = await fetchStats();
    showUsage(JSON.parse(await fetchText('/usage', {}, undefined, USAGE_TIMEOUT_MS)));
    showOutdated(false);
  } catch (error) {
    // A walk that has failed is not repeated unasked, because it would load a node that is already slow.
    measurement.hasFailed = true;
    setText(byId('usage-state'), `can't measure the map: ${error.message} (at ${time(nodeTime())} UTC)`);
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
