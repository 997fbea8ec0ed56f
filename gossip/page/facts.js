'use strict';
// The lists of statistics from `/stats`: replication, the store, commands and pub/sub.

/** Upper bound, in seconds, of the last finite bucket of the node's histogram of replication lag. */
const MAX_LAG_SECONDS = 300;

/** For the ID of each list, a function from the statistics to its rows, as [label, text, whether it shows a problem]. */
const FACTS = {
  'replication-facts': (stats) => [
    ['Lag, p50', formatLag(stats.get('travelSecsP50'))],
    ['Lag, p99', formatLag(stats.get('travelSecsP99'))],
    ['Last sync', formatLastSync(stats.get('lastExchangeSecsAgo'))],
    problemRow('Writes with too few acks', Number(stats.get('nUnackedWrites'))),
    ...peerFaultRows(Number(stats.get('nPeerFaults')), Number(stats.get('nStrangerReqs'))),
  ],
  'store-facts': (stats) => [
    ['Keys', count(Number(stats.get('entries')))],
    ['Size', bytes(Number(stats.get('bytes')))],
    ['Fill level', percent(Number(stats.get('fill')))],
    stats.get('cachePrefixes')
      ? ['Cache prefixes', stats.get('cachePrefixes').replaceAll(',', ', ')]
      : ['Eviction policy', stats.get('evictionPolicy')],
    ['LRU evictions', count(Number(stats.get('nEvictions')))],
  ],
  'command-facts': (stats) => [
    ['Hit rate', formatHitRate(Number(stats.get('nCacheHits')), Number(stats.get('nCacheMisses')))],
    ['Atomic', count(Number(stats.get('nAtomicCommands')))],
    failureRow('Atomic, failed', stats.get('failedAtomicCommands')),
    failureRow('Atomic, fell back', stats.get('atomicFallbacks')),
    failureRow('Refused', stats.get('refusedCommands')),
  ],
  'pubsub-facts': (stats) => [
    ['Subscriptions', count(Number(stats.get('subscriptions')))],
    ['Messages published', count(Number(stats.get('nMessagesPublished')))],
  ],
};

function showFacts(stats) {
  for (const [id, rowsOf] of Object.entries(FACTS)) {
    syncChildren(byId(id), rowsOf(stats), ([label]) => label, ([label]) => html('div', {}, html('dt', {}, label), html('dd')),
      (row, [, text, isProblem]) => {
        setText(row.lastChild, text);
        set(row, { class: isProblem ? 'problem' : null });
      });
  }
}

const problemRow = (label, times) => [label, count(times), times > 0];

/** Returns the rows for faults of peers. Refused strangers are no problem: a new pod is one until DNS lists it. */
function peerFaultRows(faults, strangers) {
  const problems = problemRow('Problems with peers', faults - strangers);
  return strangers ? [problems, ['Strangers refused', count(strangers)]] : [problems];
}

/** Returns the row for a list such as `redis lpush:5,redis xadd:2`: the total, and the first three names. */
function failureRow(label, list) {
  const items = [...list.matchAll(/([^ ,]+):(\d+)/g)];
  const total = items.reduce((sum, [, , times]) => sum + Number(times), 0);
  const names = items.slice(0, 3).map(([, name]) => name).join(', ');
  return [label, total ? `${count(total)} (${names}${items.length > 3 ? ', …' : ''})` : '0', total > 0];
}

/** The subject and the remedy of each limit, by its label. The node fills them in from `near_limit.py`. */
const LIMITS = JSON.parse(decodeURIComponent(byId('near-limits').dataset.limits));

/** Formats a list such as `value_bytes:0.85,connections:0.9`. A node that was upgraded meanwhile may have more limits. */
function formatNearLimits(list) {
  return [...list.matchAll(/(\w+):([\d.]+)/g)].map(([, label, ratio]) => {
    const { subject = label, remedy = 'see docs/reference/settings.md#limits' } = LIMITS[label] || {};
    return `${subject} at ${percent(Number(ratio))} (${remedy})`;
  }).join('; ');
}

/** Formats a percentile of the replication lag: its bucket's upper bound, or `0` before the first entry. */
function formatLag(seconds) {
  if (seconds === 'inf') return `> ${formatDuration(MAX_LAG_SECONDS)}`;
  return seconds === '0' ? '–' : `≤ ${formatDuration(Number(seconds))}`;
}

const formatLastSync = (seconds) => (seconds === 'never' ? 'never' : `${formatDuration(Number(seconds))} ago`);

const formatHitRate = (hits, misses) => (hits + misses ? percent(hits / (hits + misses)) : '–');
