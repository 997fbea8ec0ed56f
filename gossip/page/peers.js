'use strict';
// The table of peers, and the one-line summary of how many peers are in sync.

const MAX_LISTED = 200;

/** For each state of a peer: the shape of its marker in the diagram, and its label in the legend. */
const STATES = {
  same: { shape: 'circle', words: 'in sync' },
  other: { shape: 'diamond', words: 'different' },
  unknown: { shape: 'circle', words: 'not known yet' },
  starting: { shape: 'diamond', words: 'starting' },
  leaving: { shape: 'square', words: 'stopping' },
  left: { shape: 'square', words: 'stopped' },
  silent: { shape: 'cross', words: 'no answer' },
};

/** The key in STATES for each `syncState` of `/peers` that has another name here. */
const STATE_KEYS = { 'in sync': 'same', different: 'other' };

/** Converts a `/peers` report to one numbered list, sorted by address, of the peers and the addresses without contact. */
function peersOf(report) {
  const heard = report.peers.map((peer) => ({ ...peer, podName: peer.name, name: peer.address || peer.origin, state: stateOf(peer) }));
  const states = new Map([...report.noAnswer.map((address) => [address, 'silent']), ...(report.left || []).map((address) => [address, 'left'])]);
  const gone = new Map(report.lastSeen.map(({ address, name, lastExchangeSecsAgo }) => [address, { podName: name, lastExchangeSecsAgo }]));
  const notHeard = report.notHeard.map((address) =>
    ({ ...gone.get(address), name: address, address, state: states.get(address) || 'unknown' }));
  const order = new Intl.Collator('en', { numeric: true });
  const all = [...heard, ...notHeard].sort((a, b) => order.compare(a.name, b.name));
  return all.map((peer, index) => ({ ...peer, number: index + 1 }));
}

/** The pod name of each node ID that this page has seen. It keeps the pods that have gone, because their writes stay. */
const podNames = new Map();

function rememberPodNames(nodes) {
  for (const { origin, name } of nodes) {
    if (origin && name) podNames.set(origin, name);
  }
}

const podNameOf = (origin) => podNames.get(origin) || `node ${origin}`;

/** Returns the warning about running peers of older releases; empty if there are none. */
function olderPeersWarning(peers) {
  const older = peers.filter((peer) => peer.older && !peer.leaving).length;
  if (!older) return '';
  return `${pluralize(older, 'peer runs', 'peers run')} an older release. ` +
    'Update all pods; until then, see docs/operate/upgrading.md';
}

const stateOf = (peer) => STATE_KEYS[peer.syncState] || peer.syncState;

const inState = (peers, state) => peers.filter((peer) => peer.state === state).length;

/** Returns the number of peers that are expected to be in sync: all except the ones that are stopping or have stopped. */
const expected = (peers) => peers.length - inState(peers, 'leaving') - inState(peers, 'left');

/** Returns whether a peer has a lasting difference or doesn't answer. The other states are normal. */
const hasProblem = (peers) => peers.some((peer) => peer.state === 'other' || peer.state === 'silent');

/** Returns the sync status of one or more peers for the page header, as [severity, message]. */
function syncVerdictOf(peers) {
  const same = inState(peers, 'same'), all = expected(peers);
  if (!all) return ['plain', inState(peers, 'leaving') ? 'All peers are stopping' : 'All peers have stopped'];
  if (same === peers.length) return ['good', all === 1 ? 'The peer is in sync' : `All ${count(all)} peers in sync`];
  const counted = (state, words = STATES[state].words) => (inState(peers, state) ? [`${count(inState(peers, state))} ${words}`] : []);
  const parts = [
    `${same === all ? '' : `${count(same)} of `}${pluralize(all, 'peer')} in sync`,
    ...counted('other'),
    ...counted('silent', 'without an answer'),
    ...counted('starting'),
    ...counted('unknown'),
    ...counted('leaving'),
    ...counted('left'),
  ];
  return [hasProblem(peers) ? 'warn' : same ? 'good' : 'plain', parts.join(', ')];
}

/** Returns the warning about peers with a lasting difference; empty if there are none. */
function differenceWarning(peers) {
  const different = inState(peers, 'other');
  if (!different) return '';
  return `syncs with ${pluralize(different, 'peer')} keep leaving differences, so pods may return different values. ` +
    'See docs/runbook.md#gossipcarnotagreeing';
}

function syncStatus(peer) {
  if (peer.state === 'same') return 'yes';
  return peer.state === 'other' ? `no, for ${formatDuration(peer.syncSinceSecs)}` : STATES[peer.state].words;
}

function clockOffset(peer) {
  if (peer.clockOffsetMs == null) return '–';
  return `${peer.clockOffsetMs < 0 ? '−' : '+'}${formatDuration(Math.abs(peer.clockOffsetMs) / 1000)}`;
}

const roundTrip = (peer) => (peer.roundTripMs == null ? '–' : formatDuration(peer.roundTripMs / 1000));
const lastSeen = (peer) => (peer.lastExchangeSecsAgo === undefined ? '–' : formatDuration(peer.lastExchangeSecsAgo));

function showPeerList(peers) {
  syncChildren(byId('peer-rows'), peers.slice(0, MAX_LISTED), (peer) => peer.name, makePeerRow, updatePeerRow);
  const more = byId('peers-more');
  more.hidden = peers.length <= MAX_LISTED;
  setText(more, `and ${count(peers.length - MAX_LISTED)} more, see /peers`);
  byId('peer-list').hidden = !peers.length;
  byId('alone').hidden = peers.length > 0;
}

function makePeerRow(peer) {
  const title = html('div', {}, html('span', { class: 'tag' }), html('bdi', { class: 'pod' }));
  const details = html('div', { class: 'quiet' }, addressOf(peer), html('bdi', { class: 'release' }));
  const row = html('tr', {}, html('th', { scope: 'row' }, title, details),
    html('td'), html('td', { class: 'number' }), html('td', { class: 'number' }), html('td', { class: 'number wide' }));
  row.addEventListener('pointerenter', () => highlight(peer.name, true));
  row.addEventListener('pointerleave', () => highlight(peer.name, false));
  return row;
}

/** Returns an element with a peer's address, which may wrap only before the port. It is empty if the address is unknown. */
function addressOf({ address }) {
  if (!address) return html('span', { class: 'address' });
  const end = address.includes(':') ? address.lastIndexOf(':') : address.length;
  return html('span', { class: 'address' }, address.slice(0, end), html('wbr'), address.slice(end));
}

function updatePeerRow(row, peer) {
  set(row, { class: peer.state });
  const [name, ...cells] = row.children;
  setText(name.querySelector('.tag'), String(peer.number));
  showText(name.querySelector('.pod'), peer.podName || 'name unknown');
  const release = name.querySelector('.release');
  showText(release, peer.older ? `older release ${peer.version}` : peer.version || '');
  release.classList.toggle('older', Boolean(peer.older));
  [syncStatus(peer), roundTrip(peer), lastSeen(peer), clockOffset(peer)].forEach((text, index) => setText(cells[index], text));
}
