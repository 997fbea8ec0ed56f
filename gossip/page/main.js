'use strict';
// The status page's main loop: refreshes the page every two seconds while its browser tab is visible.

const REFRESH_SECONDS = 2;
const SEARCH_MS = 250;

let refreshTimer = 0;

async function refresh() {
  clearTimeout(refreshTimer);
  refreshTimer = 0;
  const answers = await Promise.all([fetchStats(), fetchJson('/peers')]).catch(showError);
  if (!document.hidden && !refreshTimer) refreshTimer = setTimeout(refresh, REFRESH_SECONDS * 1000);
  if (!answers) return;
  const [stats, report] = answers;
  rememberPodNames([{ origin: stats.get('origin'), name: stats.get('name') }, ...report.peers, ...report.lastSeen]);
  showNode(stats, peersOf(report));
  if (!hasMeasured && !stats.get('notReadyBecause')) measureUsage();
  if (!document.hidden) watch();
}

function showNode(stats, peers) {
  const now = performance.now() / 1000;
  const name = stats.get('name');
  showText(byId('name'), name);
  const running = `version ${stats.get('version')}, running for ${formatDuration(Number(stats.get('upTimeSecs')))}`;
  setText(byId('identity'), `${stats.get('cluster')}, ${running}`);
  setText(byId('contents'), `${pluralize(Number(stats.get('entries')), 'key')}, ${percent(Number(stats.get('fill')))} full`);
  const [kind, message] = verdictOf(peers);
  if (document.body.classList.contains('disconnected')) announce('Connected again');
  showVerdict(kind, message);
  document.title = `${name}: ${message} · Gossipcar`;
  document.body.classList.remove('disconnected');
  byId('token-form').hidden = true;
  showPicture(peers);
  showPeerList(peers);
  recordTraffic(stats, now);
  showTraffic(now);
  showFacts(stats);
  if (listing.rows.length) refreshExpiries().then(showKeys); // their TTLs count down
  showNotice('not-ready', 'Not ready', stats.get('notReadyBecause'));
  byId('not-ready').classList.toggle('plain', stats.get('stalled') === 'no');
  showNotice('incomplete', 'The map may be incomplete', stats.get('incompleteBecause'));
  showNotice('older-peers', 'Mixed releases', olderPeersWarning(peers));
  showNotice('near-limits', 'Near a limit within the last hour', formatNearLimits(stats.get('nearLimits')));
  showNotice('notes', 'Note', JSON.parse(stats.get('notes') || '[]').map(({ text }) => text).join('. '));
  showWarnings(JSON.parse(stats.get('warnings') || '[]'));
}

function showWarnings(warnings) {
  byId('warnings').hidden = !warnings.length;
  syncChildren(byId('warnings'), warnings, ({ text }) => text, ({ text }) => html('p', {}, `Warning: ${text}`));
}

function showVerdict(kind, message) {
  set(byId('verdict'), { class: `verdict ${kind}` });
  setText(byId('verdict'), message);
}

/** Shows that the node requires a token or does not answer. The last known data stays on the page, dimmed. */
function showError(error) {
  const wanted = error instanceof TokenRequired;
  byId('token-form').hidden = !wanted;
  const message = wanted ? 'This node requires a token' : 'This node does not answer';
  showVerdict(wanted ? 'warn' : 'bad', message);
  announce(message);
  document.title = `${message} · Gossipcar`;
  document.body.classList.add('disconnected');
  if (wanted) stopWatching();
}

function onToken(event) {
  event.preventDefault();
  token.value = byId('token').value.trim();
  byId('token').value = '';
  stopWatching();
  refresh();
}

/** Stops refreshing and watching while the browser tab is hidden, and resumes when the tab is visible again. */
function onVisibility() {
  clearTimeout(refreshTimer);
  refreshTimer = 0;
  if (document.hidden) stopWatching();
  else refresh();
}

let searchTimer = 0;

function onSearch() {
  clearTimeout(searchTimer);
  searchTimer = setTimeout(() => {
    Object.assign(listing, { prefix: byId('search').value, limit: PAGE });
    reloadKeys().then(() => announce(byId('found').textContent));
  }, SEARCH_MS);
}

function onPause() {
  live.paused = !live.paused;
  set(byId('pause'), { 'aria-pressed': String(live.paused) });
  showChanges();
}

byId('token-form').addEventListener('submit', onToken);
byId('search').addEventListener('input', onSearch);
byId('more').addEventListener('click', loadMoreKeys);
byId('measure').addEventListener('click', measureUsage);
byId('pause').addEventListener('click', onPause);
document.addEventListener('visibilitychange', onVisibility);
refresh();

/** Shows `text` after a label in the notice with this ID, or hides the notice if there is no text. */
function showNotice(id, label, text) {
  byId(id).hidden = !text;
  setText(byId(id), text ? `${label}: ${text}.` : '');
}
