'use strict';
// What fills the map, from `/usage`. The node walks all keys for it, so the page asks only once, and then on request.

const USAGE_TIMEOUT_MS = 60000;
const USAGE_ROWS = 10;

/** Fraction of the limit for values from which the node warns. */
const NEAR_LIMIT = 0.8;

let hasMeasured = false;

async function measureUsage() {
  hasMeasured = true;
  setText(byId('usage-state'), 'measuring …');
  try {
    showUsage(JSON.parse(await fetchText('/usage', {}, undefined, USAGE_TIMEOUT_MS)));
  } catch (error) {
    setText(byId('usage-state'), `can't measure the map: ${error.message}`);
  }
}

function showUsage(usage) {
  const summary = usage.keys
    ? `${bytes(usage.bytes)} in ${pluralize(usage.keys, 'key')}, of which ${unevictableShare(usage)} can't be evicted`
    : 'the map is empty';
  setText(byId('usage-state'), `At ${time(Date.now() * 1000)}: ${summary}`);
  byId('usage-tables').hidden = !usage.keys;
  byId('prefix-rows').replaceChildren(...usage.prefixes.slice(0, USAGE_ROWS).map((group) =>
    usageRow(group.prefix, [count(group.keys), bytes(group.bytes), unevictableShare(group)])));
  byId('largest-rows').replaceChildren(...usage.largest.slice(0, USAGE_ROWS).map(({ key, valueBytes, evictable }) => {
    const share = valueBytes / usage.maxValueBytes;
    return usageRow(key, [bytes(valueBytes), percent(share), evictable ? 'yes' : 'no'], share >= NEAR_LIMIT);
  }));
}

const unevictableShare = (group) => percent(group.unevictableBytes / group.bytes);

/** Returns a table row for a key or a prefix. The empty name stands for the keys without a prefix. */
function usageRow(name, cells, isProblem = false) {
  const label = html('bdi', { class: 'name' });
  if (name) showText(label, name);
  else showNote(label, 'no prefix');
  return html('tr', { class: isProblem ? 'problem' : null }, html('th', { scope: 'row' }, label),
    ...cells.map((text) => html('td', { class: 'number' }, text)));
}
