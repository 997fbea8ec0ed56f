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
    problemRow('Writes with too few acks', stats, 'acks'),
    problemRow('Problems with peers', stats, 'peers'),
    // A new pod is a stranger until DNS lists it. The others are among the problems.
    ...(Number(stats.get('nStrangerReqs')) ? [['Strangers refused', count(Number(stats.get('nStrangerReqs')))]] : []),
  ],
  'store-facts': (stats) => [
    ['Keys', count(Number(stats.get('entries')))],
    ...(stats.get('mapSince') ? [['Exists since', dateAndTime(Date.parse(stats.get('mapSince')) * 1000)]] : []),
    ['Size', bytes(Number(stats.get('bytes')))],
    ['Fill level', percent(Number(stats.get('fill')))],
    stats.get('cachePrefixes')
      ? ['Cache prefixes', stats.get('cachePrefixes').replaceAll(',', ', ')]
      : ['Eviction policy', stats.get('evictionPolicy')],
    ...(Number(stats.get('sessionFill')) ? [['Sessions', `${percent(Number(stats.get('sessionFill')))} of their room`]] : []),
    ...(Number(stats.get('keptFill')) ? [['Small kinds, kept', `${percent(Number(stats.get('keptFill')))} of the map`]] : []),
    ['LRU evictions', count(Number(stats.get('nEvictions')))],
    ['Sessions evicted', count(Number(stats.get('nSessionEvictions')))],
    ...prefixRow('Evicted within an hour', stats.get('evictedPrefixes')),
    problemRow('Writes refused, map full', stats, 'refusedWrites'),
    ...prefixRow('Refused within an hour', stats.get('refusedPrefixes')),
  ],
  'command-facts': (stats) => [
    ['Hit rate', formatHitRate(Number(stats.get('nCacheHits')), Number(stats.get('nCacheMisses')))],
    ['Atomic', count(Number(stats.get('nAtomicCommands')))],
    problemRow('Atomic, failed', stats, 'failedAtomicCommands'),
    problemRow('Atomic, fell back', stats, 'atomicFallbacks'),
    problemRow('Refused', stats, 'refusedCommands'),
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

/** Returns the row for one subject of the statistic `problems`: the total, the latest three causes, and the latest time. */
function problemRow(label, stats, subject) {
  const problems = JSON.parse(stats.get('problems') || '[]').filter((problem) => problem.subject === subject);
  if (!problems.length) return [label, '0'];
  const total = problems.reduce((sum, problem) => sum + problem.count, 0);
  const kinds = problems.slice(0, 3).map(({ kind }) => kind).join(', ') + (problems.length > 3 ? ', …' : '');
  const ago = problems[0].secsAgo ? `${formatDuration(problems[0].secsAgo)} ago` : 'just now';
  return [label, `${count(total)} so far (${kinds}; last ${ago})`, problems.some((problem) => problem.current)];
}

/** The words for each subject of the statistic `problems` that the node has no warning of its own for. */
const PROBLEM_SUBJECTS = {
  peers: 'problems with peers',
  acks: 'writes with too few acks',
  failedAtomicCommands: 'failed atomic commands',
  atomicFallbacks: 'commands that were not atomic',
  refusedCommands: 'refused commands',
};

/** Returns a warning for each subject that the node calls current, unless the headline names the failing peers already. */
function problemWarnings(stats, peers) {
  return Object.entries(PROBLEM_SUBJECTS)
    .filter(([subject]) => subject !== 'peers' || !hasProblem(peers))
    .map(([subject, words]) => problemRow(words, stats, subject))
    .filter(([, , isCurrent]) => isCurrent)
    .map(([words, text]) => `${words}: ${text}. The doctor has the remedy`);
}

/** Returns the row for a statistic that counts keys by their prefix, or no row if it is empty. */
function prefixRow(label, stat) {
  const where = (prefix) => (prefix === null ? 'others' : prefix ? `under “${prefix}”` : 'without a prefix');
  const counts = JSON.parse(stat || '[]').map((each) => `${count(each.count)} ${where(each.prefix)}`);
  return counts.length ? [[label, `about ${counts.join(', ')}`]] : [];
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
