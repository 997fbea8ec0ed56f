# What `promtool test rules` holds deploy/alerts.yaml to: for each alert a node for which it fires, and one that is well.
rule_files:
  - ../../../deploy/alerts.yaml
evaluation_interval: 1m
tests:
  - name: a map that is lost with its pods, one that clients delete, one updated, one half expired, and one flushed
    interval: 1m
    input_series:
      - {series: 'gossipcar_store_entries{job="lost", instance="old"}', values: 1000x9 _x20}
      - {series: 'gossipcar_store_tombstones{job="lost", instance="old"}', values: 0x9 _x20}
      - {series: 'gossipcar_cache_entries{job="lost", instance="old"}', values: 0x9 _x20}
      - {series: 'gossipcar_store_entries{job="lost", instance="new"}', values: _x9 3x20}
      - {series: 'gossipcar_store_tombstones{job="lost", instance="new"}', values: _x9 0x20}
      - {series: 'gossipcar_cache_entries{job="lost", instance="new"}', values: _x9 0x20}
      - {series: 'gossipcar_store_entries{job="deleted", namespace="shop", instance="a"}', values: 1000x30}
      - {series: 'gossipcar_store_tombstones{job="deleted", namespace="shop", instance="a"}', values: 0x9 1000x20}
      - {series: 'gossipcar_cache_entries{job="deleted", namespace="shop", instance="a"}', values: 0x30}
      - {series: 'gossipcar_store_entries{job="updated", instance="old"}', values: 1000x12 _x17}
      - {series: 'gossipcar_store_tombstones{job="updated", instance="old"}', values: 0x12 _x17}
      - {series: 'gossipcar_cache_entries{job="updated", instance="old"}', values: 0x12 _x17}
      - {series: 'gossipcar_store_entries{job="updated", instance="new"}', values: _x6 0x5 1000x17}
      - {series: 'gossipcar_store_tombstones{job="updated", instance="new"}', values: _x6 0x22}
      - {series: 'gossipcar_cache_entries{job="updated", instance="new"}', values: _x6 0x22}
      - {series: 'gossipcar_store_entries{job="expired", instance="a"}', values: 1000x9 500x20}
      - {series: 'gossipcar_store_tombstones{job="expired", instance="a"}', values: 0x30}
      - {series: 'gossipcar_cache_entries{job="expired", instance="a"}', values: 0x30}
      - {series: 'gossipcar_store_entries{job="flushed", instance="a"}', values: 1000x9 50x20}
      - {series: 'gossipcar_store_tombstones{job="flushed", instance="a"}', values: 0x30}
      - {series: 'gossipcar_cache_entries{job="flushed", instance="a"}', values: 950x9 0x20}
    alert_rule_test:
      - {alertname: GossipcarMapEmptied, eval_time: 9m, exp_alerts: []}
      - alertname: GossipcarMapEmptied
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, job: lost}
            exp_annotations:
              summary: "The map of lost has only 3 keys left"
              description: More than nine tenths of its keys have gone from all nodes within an hour.
              runbook_url: docs/runbook.md#gossipcarmapemptied
  - name: a rate limit that expires beside sessions, and a map that has expired before its pods were replaced
    interval: 1m
    input_series:
      - {series: 'gossipcar_store_entries{job="limit", instance="a"}', values: 1000x4 1002 1002 1000x23}
      - {series: 'gossipcar_store_tombstones{job="limit", instance="a"}', values: 0x30}
      - {series: 'gossipcar_cache_entries{job="limit", instance="a"}', values: 1000x4 1001 1001 1000x23}
      - {series: 'gossipcar_store_entries{job="expired", instance="old"}', values: 1000x4 5x4 stale}
      - {series: 'gossipcar_store_tombstones{job="expired", instance="old"}', values: 0x9 stale}
      - {series: 'gossipcar_store_entries{job="expired", instance="new"}', values: _x9 5x21}
      - {series: 'gossipcar_store_tombstones{job="expired", instance="new"}', values: _x9 0x21}
    alert_rule_test:
      - {alertname: GossipcarMapEmptied, eval_time: 20m, exp_alerts: []}
  - name: sessions that are lost with their pods, lost in a restart, kept in a rollout, and flushed after one
    interval: 1m
    input_series:
      - {series: 'gossipcar_store_entries{job="lost", instance="old"}', values: 1000x9 stale}
      - {series: 'gossipcar_store_tombstones{job="lost", instance="old"}', values: 0x9 stale}
      - {series: 'gossipcar_cache_entries{job="lost", instance="old"}', values: 1000x9 stale}
      - {series: 'gossipcar_store_entries{job="lost", instance="new"}', values: _x10 20x5 1x15}
      - {series: 'gossipcar_store_tombstones{job="lost", instance="new"}', values: _x10 0x21}
      - {series: 'gossipcar_cache_entries{job="lost", instance="new"}', values: _x10 20x5 1x15}
      - {series: 'gossipcar_store_entries{job="restarted", instance="a"}', values: 1000x9 5x20}
      - {series: 'gossipcar_store_tombstones{job="restarted", instance="a"}', values: 0x30}
      - {series: 'gossipcar_cache_entries{job="restarted", instance="a"}', values: 1000x9 5x20}
      - {series: 'process_start_time_seconds{job="restarted", instance="a"}', values: 0x9 600x20}
      - {series: 'gossipcar_store_entries{job="updated", instance="old"}', values: 1000x12 stale}
      - {series: 'gossipcar_store_tombstones{job="updated", instance="old"}', values: 0x12 stale}
      - {series: 'gossipcar_cache_entries{job="updated", instance="old"}', values: 1000x12 stale}
      - {series: 'gossipcar_store_entries{job="updated", instance="new"}', values: _x6 0x3 1000x20}
      - {series: 'gossipcar_store_tombstones{job="updated", instance="new"}', values: _x6 0x24}
      - {series: 'gossipcar_cache_entries{job="updated", instance="new"}', values: _x6 0x3 1000x20}
      - {series: 'gossipcar_store_entries{job="flushed", instance="old"}', values: 1000x9 stale}
      - {series: 'gossipcar_store_tombstones{job="flushed", instance="old"}', values: 0x9 stale}
      - {series: 'gossipcar_cache_entries{job="flushed", instance="old"}', values: 1000x9 stale}
      - {series: 'gossipcar_store_entries{job="flushed", instance="new"}', values: _x6 1000x5 5x18}
      - {series: 'gossipcar_store_tombstones{job="flushed", instance="new"}', values: _x6 0x24}
      - {series: 'gossipcar_cache_entries{job="flushed", instance="new"}', values: _x6 1000x5 5x18}
      - {series: 'process_start_time_seconds{job="flushed", instance="new"}', values: _x6 360x24}
    alert_rule_test:
      - {alertname: GossipcarMapEmptied, eval_time: 9m, exp_alerts: []}
      - alertname: GossipcarMapEmptied
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, job: lost}
            exp_annotations:
              summary: "The map of lost has only 1 keys left"
              description: More than nine tenths of its keys have gone from all nodes within an hour.
              runbook_url: docs/runbook.md#gossipcarmapemptied
          - exp_labels: {severity: critical, job: restarted}
            exp_annotations:
              summary: "The map of restarted has only 5 keys left"
              description: More than nine tenths of its keys have gone from all nodes within an hour.
              runbook_url: docs/runbook.md#gossipcarmapemptied
  - name: a lost map beside a larger one in its namespace, and beside one with its name in another namespace
    interval: 1m
    input_series:
      - {series: 'gossipcar_store_entries{job="pods", namespace="live", gossipcar="shop", instance="old"}', values: 1000x9 stale}
      - {series: 'gossipcar_store_tombstones{job="pods", namespace="live", gossipcar="shop", instance="old"}', values: 0x9 stale}
      - {series: 'gossipcar_store_entries{job="pods", namespace="live", gossipcar="shop", instance="new"}', values: _x10 3x20}
      - {series: 'gossipcar_store_tombstones{job="pods", namespace="live", gossipcar="shop", instance="new"}', values: _x10 0x20}
      - {series: 'gossipcar_store_entries{job="pods", namespace="live", gossipcar="blog", instance="a"}', values: 5000x30}
      - {series: 'gossipcar_store_tombstones{job="pods", namespace="live", gossipcar="blog", instance="a"}', values: 0x30}
      - {series: 'gossipcar_store_entries{job="pods", namespace="test", gossipcar="shop", instance="b"}', values: 5000x30}
      - {series: 'gossipcar_store_tombstones{job="pods", namespace="test", gossipcar="shop", instance="b"}', values: 0x30}
    alert_rule_test:
      - alertname: GossipcarMapEmptied
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, job: pods, namespace: live, gossipcar: shop}
            exp_annotations:
              summary: "The map of live/shop has only 3 keys left"
              description: More than nine tenths of its keys have gone from all nodes within an hour.
              runbook_url: docs/runbook.md#gossipcarmapemptied
  - name: a node whose exchanges always leave something out, one that agrees, one that is always written to, one alone
    interval: 1m
    input_series:
      - {series: 'gossipcar_exchanges_begun_total{instance="stuck", result="agreed"}', values: 7x40}
      - {series: 'gossipcar_exchanges_begun_total{instance="stuck", result="complete"}', values: 3x40}
      - {series: 'gossipcar_exchanges_begun_total{instance="stuck", result="partial"}', values: 0+60x40}
      - {series: 'gossipcar_exchanges_begun_total{instance="well", result="agreed"}', values: 0+30x40}
      - {series: 'gossipcar_exchanges_begun_total{instance="well", result="complete"}', values: 0x40}
      - {series: 'gossipcar_exchanges_begun_total{instance="well", result="partial"}', values: 0+30x40}
      - {series: 'gossipcar_exchanges_begun_total{instance="busy", result="agreed"}', values: 0x40}
      - {series: 'gossipcar_exchanges_begun_total{instance="busy", result="complete"}', values: 0+30x40}
      - {series: 'gossipcar_exchanges_begun_total{instance="alone", result="agreed"}', values: 0x40}
      - {series: 'gossipcar_exchanges_begun_total{instance="alone", result="partial"}', values: 0x40}
      - {series: 'gossipcar_exchanges_begun_total{instance="alone", result="failed"}', values: 0+60x40}
      - {series: 'up{instance="stuck"}', values: 1x40}
      - {series: 'up{instance="well"}', values: 1x40}
      - {series: 'up{instance="busy"}', values: 1x40}
      - {series: 'up{instance="alone"}', values: 1x40}
    alert_rule_test:
      - {alertname: GossipcarNotAgreeing, eval_time: 4m, exp_alerts: []}
      - alertname: GossipcarNotAgreeing
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, instance: stuck}
            exp_annotations:
              summary: stuck does not get in sync with its peers
              description: No sync has succeeded completely for 10 minutes.
              runbook_url: docs/runbook.md#gossipcarnotagreeing
  - name: a pod that is deleted after a short stall, and a stuck one that misses a scrape
    interval: 15s
    input_series:
      - {series: 'gossipcar_exchanges_begun_total{instance="deleted", result="agreed"}', values: 0x10 stale}
      - {series: 'gossipcar_exchanges_begun_total{instance="deleted", result="partial"}', values: 0+15x10 stale}
      - {series: 'gossipcar_faults_total{instance="deleted", kind="peer not reachable"}', values: 0+15x10 stale}
      - {series: 'up{instance="deleted"}', values: 1x10 stale}
      - {series: 'gossipcar_exchanges_begun_total{instance="stuck", result="agreed"}', values: 0x15 stale 0x20}
      - {series: 'gossipcar_exchanges_begun_total{instance="stuck", result="partial"}', values: 0+1x15 stale 17+1x20}
      - {series: 'up{instance="stuck"}', values: 1x15 0 1x20}
    alert_rule_test:
      - {alertname: GossipcarPeerPortClosed, eval_time: 4m, exp_alerts: []}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples: [{labels: '{alertname="GossipcarNotAgreeing", instance="stuck"}', value: 1}]
  - name: a node that has met nobody, one that has lost everybody, one that was just started, and one that is well
    interval: 1m
    input_series:
      - {series: 'gossipcar_last_exchange_age_seconds{instance="never"}', values: Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf}
      - {series: 'gossipcar_last_exchange_age_seconds{instance="lost"}', values: 0+60x10}
      - {series: 'gossipcar_bootstrapping{instance="lost"}', values: 0x10}
      - {series: 'gossipcar_last_exchange_age_seconds{instance="new"}', values: _x8 Inf 1}
      - {series: 'gossipcar_last_exchange_age_seconds{instance="well"}', values: 1x10}
    alert_rule_test:
      - {alertname: GossipcarNoPeers, eval_time: 1m, exp_alerts: []}
      - alertname: GossipcarNoPeers
        eval_time: 9m
        exp_alerts:
          - exp_labels: {severity: critical, instance: never}
            exp_annotations:
              summary: never syncs with no peer
              description: Writes to this node don't reach other nodes, and are lost if it stops.
              runbook_url: docs/runbook.md#gossipcarnopeers
          - exp_labels: {severity: critical, instance: lost}
            exp_annotations:
              summary: lost syncs with no peer
              description: Writes to this node don't reach other nodes, and are lost if it stops.
              runbook_url: docs/runbook.md#gossipcarnopeers
  - name: copies of four minutes and of seven; a refused pod that restarts; a deleted one
    interval: 1m
    input_series:
      - {series: 'gossipcar_bootstrapping{instance="copies"}', values: 1x4 0x15}
      - {series: 'gossipcar_last_exchange_age_seconds{instance="copies"}', values: Inf Inf Inf Inf Inf 1x15}
      - {series: 'up{instance="copies"}', values: 1x20}
      - {series: 'gossipcar_bootstrapping{instance="slow"}', values: 1x7 0x12}
      - {series: 'gossipcar_last_exchange_age_seconds{instance="slow"}', values: Inf Inf Inf Inf Inf Inf Inf Inf 1x12}
      - {series: 'up{instance="slow"}', values: 1x20}
      - {series: 'gossipcar_bootstrapping{instance="refused"}', values: 1x8 stale _ 1x9}
      - {series: 'gossipcar_last_exchange_age_seconds{instance="refused"}', values: Inf Inf Inf Inf Inf Inf Inf Inf Inf}
      - {series: 'up{instance="refused"}', values: 1x8 0 0 1x9}
      - {series: 'gossipcar_bootstrapping{instance="deleted"}', values: 1x2 stale}
      - {series: 'up{instance="deleted"}', values: 1x2 stale}
    alert_rule_test:
      - {alertname: GossipcarNoPeers, eval_time: 4m, exp_alerts: []}
      - {alertname: GossipcarNoPeers, eval_time: 7m, exp_alerts: []}
      - {alertname: GossipcarWaitingForMap, eval_time: 4m, exp_alerts: []}
      - alertname: GossipcarWaitingForMap
        eval_time: 6m
        exp_alerts:
          - &refused
            exp_labels: {severity: warning, instance: refused}
            exp_annotations:
              summary: refused has been waiting for the map for over five minutes
              description: Its application can't start, so a rollout stalls. Its log names the cause. Keep the old pods.
              runbook_url: docs/runbook.md#gossipcarwaitingformap
          - exp_labels: {severity: warning, instance: slow}
            exp_annotations:
              summary: slow has been waiting for the map for over five minutes
              description: Its application can't start, so a rollout stalls. Its log names the cause. Keep the old pods.
              runbook_url: docs/runbook.md#gossipcarwaitingformap
      - {alertname: GossipcarWaitingForMap, eval_time: 10m, exp_alerts: [*refused]}
      - {alertname: GossipcarWaitingForMap, eval_time: 12m, exp_alerts: [*refused]}
  - name: a policy after 10 minutes that blocks peers, one that blocks Prometheus too, a crashed peer, another program
    interval: 1m
    input_series:
      - {series: 'gossipcar_faults_total{instance="blocked", kind="peer not reachable"}', values: _x10 30+60x20}
      - {series: 'gossipcar_faults_total{instance="denied", kind="unexpected answer"}', values: _x10 30+60x20}
      - {series: 'gossipcar_faults_total{instance="meshed", kind="exchange failed"}', values: _x10 10+20x20}
      - {series: 'gossipcar_last_exchange_age_seconds{instance="meshed"}', values: 1x9 30+60x20}
      - {series: 'gossipcar_faults_total{instance="throttled", kind="exchange failed"}', values: _x10 10+20x20}
      - {series: 'gossipcar_last_exchange_age_seconds{instance="throttled"}', values: 1x9 20 45 8 40 15x16}
      - {series: 'gossipcar_faults_total{instance="hung once", kind="exchange failed"}', values: 0x9 20x20}
      - {series: 'gossipcar_faults_total{instance="crash", kind="peer not reachable"}', values: 0x9 20x20}
      - {series: 'up{job="pods", instance="10.0.0.1:4000"}', values: 1x9 0x20}
      - {series: 'gossipcar_build_info{job="pods", instance="10.0.0.1:4000"}', values: 1x9}
      - {series: 'up{job="pods", instance="10.0.0.2:46747"}', values: _x10 0x20}
      - {series: 'up{job="pods", instance="10.0.0.3:46747"}', values: 0 1x30}
      - {series: 'up{job="pods", instance="10.0.0.4:9100"}', values: 0x30}
      - {series: 'up{instance="blocked"}', values: 1x30}
      - {series: 'up{instance="denied"}', values: 1x30}
      - {series: 'up{instance="meshed"}', values: 1x30}
      - {series: 'up{instance="throttled"}', values: 1x30}
      - {series: 'up{instance="hung once"}', values: 1x30}
      - {series: 'up{instance="crash"}', values: 1x30}
    alert_rule_test:
      - {alertname: GossipcarPeerPortClosed, eval_time: 12m, exp_alerts: []}
      - alertname: GossipcarPeerPortClosed
        eval_time: 14m
        exp_alerts:
          - exp_labels: {severity: critical, instance: "blocked"}
            exp_annotations:
              summary: "Connections to or from blocked keep failing"
              description: If a policy blocks the peer port, the next rollout stalls, or loses the map.
              runbook_url: docs/runbook.md#gossipcarpeerportclosed
          - exp_labels: {severity: critical, instance: "meshed"}
            exp_annotations:
              summary: "Connections to or from meshed keep failing"
              description: If a policy blocks the peer port, the next rollout stalls, or loses the map.
              runbook_url: docs/runbook.md#gossipcarpeerportclosed
          - exp_labels: {severity: critical, instance: "denied"}
            exp_annotations:
              summary: "Connections to or from denied keep failing"
              description: If a policy blocks the peer port, the next rollout stalls, or loses the map.
              runbook_url: docs/runbook.md#gossipcarpeerportclosed
          - exp_labels: {severity: critical, instance: "10.0.0.1:4000", job: pods}
            exp_annotations:
              summary: "Connections to or from 10.0.0.1:4000 keep failing"
              description: If a policy blocks the peer port, the next rollout stalls, or loses the map.
              runbook_url: docs/runbook.md#gossipcarpeerportclosed
          - exp_labels: {severity: critical, instance: "10.0.0.2:46747", job: pods}
            exp_annotations:
              summary: "Connections to or from 10.0.0.2:46747 keep failing"
              description: If a policy blocks the peer port, the next rollout stalls, or loses the map.
              runbook_url: docs/runbook.md#gossipcarpeerportclosed
  - name: a node that has started empty beside its peers, and one whose peers started a moment later
    interval: 1m
    input_series:
      - {series: 'gossipcar_bootstrap_incomplete{instance="empty"}', values: 1x70}
      - {series: 'process_start_time_seconds{instance="empty"}', values: 0x70}
      - {series: 'gossipcar_bootstrap_incomplete{instance="first"}', values: 1 0x70}
      - {series: 'process_start_time_seconds{instance="first"}', values: 0x70}
    alert_rule_test:
      - {alertname: GossipcarStartedWithoutMap, eval_time: 61m, exp_alerts: []}
      - alertname: GossipcarStartedWithoutMap
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, instance: "empty"}
            exp_annotations:
              summary: "empty has started without the map of its peers"
              description: Pause the rollout, if one is running. The map is lost when the last old pod stops.
              runbook_url: docs/runbook.md#gossipcarstartedwithoutmap
  - name: a node whose unevictable values near the end of their room, and a full cache beside kept values
    interval: 1m
    input_series:
      - {series: 'gossipcar_store_fixed_room_fill_ratio{instance="near"}', values: 0.81x10}
      - {series: 'gossipcar_store_fixed_room_fill_ratio{instance="well"}', values: 0.8x10}
      - {series: 'gossipcar_store_fill_ratio{instance="well"}', values: 1x10}
      - {series: 'gossipcar_store_kept_fill_ratio{instance="well"}', values: 0.37x10}
    alert_rule_test:
      - {alertname: GossipcarStoreNearlyFull, eval_time: 4m, exp_alerts: []}
      - alertname: GossipcarStoreNearlyFull
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, instance: near}
            exp_annotations:
              summary: near has reached 81% of its limit
              description: Values that can't be evicted fill the map. At 100 percent, their writes get status 507 or OOM.
              runbook_url: docs/runbook.md#gossipcarstorenearlyfull
  - name: a cache that is too small, one that evicts but mostly finds values, and one that is still empty
    interval: 5m
    input_series:
      - {series: 'gossipcar_cache_reads_total{instance="small", result="hit"}', values: 0+40x30}
      - {series: 'gossipcar_cache_reads_total{instance="small", result="miss"}', values: 0+60x30}
      - {series: 'gossipcar_cache_evictions_total{instance="small"}', values: 0+60x30}
      - {series: 'gossipcar_cache_reads_total{instance="well", result="hit"}', values: 0+80x30}
      - {series: 'gossipcar_cache_reads_total{instance="well", result="miss"}', values: 0+20x30}
      - {series: 'gossipcar_cache_evictions_total{instance="well"}', values: 0+20x30}
      - {series: 'gossipcar_cache_reads_total{instance="new", result="hit"}', values: 0x30}
      - {series: 'gossipcar_cache_reads_total{instance="new", result="miss"}', values: 0+100x30}
      - {series: 'gossipcar_cache_evictions_total{instance="new"}', values: 0x30}
      - {series: 'up{instance="small"}', values: 1x30}
      - {series: 'up{instance="well"}', values: 1x30}
      - {series: 'up{instance="new"}', values: 1x30}
    alert_rule_test:
      - {alertname: GossipcarCacheTooSmall, eval_time: 50m, exp_alerts: []}
      - alertname: GossipcarCacheTooSmall
        eval_time: 2h
        exp_alerts:
          - exp_labels: {severity: warning, instance: small}
            exp_annotations:
              summary: small has a hit rate of only 40%
              description: It evicts values in LRU order. A higher MAX_STORE_BYTES would raise the hit rate.
              runbook_url: docs/runbook.md#gossipcarcachetoosmall
  - name: a cache that is about to evict, values that CACHE_PREFIXES doesn't protect yet, and memcached's values
    interval: 5m
    input_series:
      - {series: 'gossipcar_store_fill_ratio{job="cache"}', values: 0.85x30}
      - {series: 'gossipcar_cache_entries{job="cache"}', values: 1500x30}
      - {series: 'gossipcar_cache_evictions_total{job="cache"}', values: 0x30}
      - {series: 'gossipcar_cache_session_fill_ratio{job="cache"}', values: 0x30}
      - {series: 'gossipcar_cache_unprotected_entries{job="cache"}', values: 0x30}
      - {series: 'gossipcar_store_fill_ratio{job="unprotected"}', values: 0.85x30}
      - {series: 'gossipcar_cache_entries{job="unprotected"}', values: 1500x30}
      - {series: 'gossipcar_cache_evictions_total{job="unprotected"}', values: 0x30}
      - {series: 'gossipcar_cache_session_fill_ratio{job="unprotected"}', values: 0x30}
      - {series: 'gossipcar_cache_unprotected_entries{job="unprotected"}', values: 5x30}
      - {series: 'gossipcar_store_fill_ratio{job="memcached"}', values: 1x30}
      - {series: 'gossipcar_cache_unprotected_entries{job="memcached"}', values: 5x30}
      - {series: 'gossipcar_memcached_command_duration_seconds_count{job="memcached"}', values: 5x30}
      - {series: 'gossipcar_redis_command_duration_seconds_count{job="memcached"}', values: 0x30}
    alert_rule_test:
      - alertname: GossipcarSessionsAtRisk
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: unprotected}
            exp_annotations:
              summary: The map of unprotected is 85% full, with sessions at risk
              description: At 100 percent, it evicts sessions and cached values, while values that can't be evicted stay.
              runbook_url: docs/runbook.md#gossipcarsessionsatrisk
  - name: nodes that evict sessions slowly but young, and no longer
    interval: 5m
    input_series:
      - {series: 'gossipcar_cache_session_evictions_total{instance="leak"}', values: 0+1x30}
      - {series: 'gossipcar_cache_evicted_session_idle_seconds{instance="leak"}', values: 6000x30}
      - {series: 'gossipcar_cache_session_evictions_total{instance="over"}', values: 0 7x29}
      - {series: 'gossipcar_cache_evicted_session_idle_seconds{instance="over"}', values: 90x30}
    alert_rule_test:
      - alertname: GossipcarSessionsDropped
        eval_time: 2h
        exp_alerts:
          - exp_labels: {severity: warning, instance: leak}
            exp_annotations:
              summary: leak evicts sessions that were used 1h 40m 0s ago
              description: The map is full, and evicts keys that are named like sessions, so users are logged out.
              runbook_url: docs/runbook.md#gossipcarsessionsdropped
  - name: a cache beside keys that are named like sessions
    interval: 5m
    input_series:
      - {series: 'gossipcar_store_fill_ratio{job="spared", instance="a"}', values: 1x30}
      - {series: 'gossipcar_cache_entries{job="spared", instance="a"}', values: 1500x30}
      - {series: 'gossipcar_cache_evictions_total{job="spared", instance="a"}', values: 0+50x30}
      - {series: 'gossipcar_cache_evicted_idle_seconds{job="spared", instance="a"}', values: 90x30}
      - {series: 'gossipcar_cache_session_fill_ratio{job="spared", instance="a"}', values: 0.79x30}
      - {series: 'gossipcar_cache_session_evictions_total{job="spared", instance="a"}', values: 0x30}
      - {series: 'gossipcar_cache_evicted_session_idle_seconds{job="spared", instance="a"}', values: Inf Inf Inf}
      - {series: 'gossipcar_store_fill_ratio{job="filling", instance="a"}', values: 0.9x30}
      - {series: 'gossipcar_cache_entries{job="filling", instance="a"}', values: 1500x30}
      - {series: 'gossipcar_cache_evictions_total{job="filling", instance="a"}', values: 0x30}
      - {series: 'gossipcar_cache_evicted_idle_seconds{job="filling", instance="a"}', values: 90x30}
      - {series: 'gossipcar_cache_session_fill_ratio{job="filling", instance="a"}', values: 0.3x30}
      - {series: 'gossipcar_cache_session_evictions_total{job="filling", instance="a"}', values: 0x30}
      - {series: 'gossipcar_cache_evicted_session_idle_seconds{job="filling", instance="a"}', values: Inf Inf Inf}
      - {series: 'gossipcar_store_fill_ratio{job="roomy", instance="a"}', values: 0.6x30}
      - {series: 'gossipcar_cache_entries{job="roomy", instance="a"}', values: 1500x30}
      - {series: 'gossipcar_cache_evictions_total{job="roomy", instance="a"}', values: 0x30}
      - {series: 'gossipcar_cache_evicted_idle_seconds{job="roomy", instance="a"}', values: 90x30}
      - {series: 'gossipcar_cache_session_fill_ratio{job="roomy", instance="a"}', values: 1x30}
      - {series: 'gossipcar_cache_session_evictions_total{job="roomy", instance="a"}', values: 0x30}
      - {series: 'gossipcar_cache_evicted_session_idle_seconds{job="roomy", instance="a"}', values: Inf Inf Inf}
      - {series: 'gossipcar_store_fill_ratio{job="near", instance="a"}', values: 1x30}
      - {series: 'gossipcar_cache_entries{job="near", instance="a"}', values: 1500x30}
      - {series: 'gossipcar_cache_evictions_total{job="near", instance="a"}', values: 0+50x30}
      - {series: 'gossipcar_cache_evicted_idle_seconds{job="near", instance="a"}', values: 90x30}
      - {series: 'gossipcar_cache_session_fill_ratio{job="near", instance="a"}', values: 0.81x30}
      - {series: 'gossipcar_cache_session_evictions_total{job="near", instance="a"}', values: 0x30}
      - {series: 'gossipcar_cache_evicted_session_idle_seconds{job="near", instance="a"}', values: Inf Inf Inf}
      # Eviction holds sessions that outgrow their room just below it.
      - {series: 'gossipcar_store_fill_ratio{job="outgrown", instance="a"}', values: 1x30}
      - {series: 'gossipcar_cache_entries{job="outgrown", instance="a"}', values: 1500x30}
      - {series: 'gossipcar_cache_evictions_total{job="outgrown", instance="a"}', values: 0+50x30}
      - {series: 'gossipcar_cache_evicted_idle_seconds{job="outgrown", instance="a"}', values: 90x30}
      - {series: 'gossipcar_cache_session_fill_ratio{job="outgrown", instance="a"}', values: 0.99x30}
      - {series: 'gossipcar_cache_session_evictions_total{job="outgrown", instance="a"}', values: 0+5x30}
      - {series: 'gossipcar_cache_evicted_session_idle_seconds{job="outgrown", instance="a"}', values: 600x30}
      - {series: 'gossipcar_store_fill_ratio{job="abandoned", instance="a"}', values: 1x30}
      - {series: 'gossipcar_cache_entries{job="abandoned", instance="a"}', values: 1500x30}
      - {series: 'gossipcar_cache_evictions_total{job="abandoned", instance="a"}', values: 0+50x30}
      - {series: 'gossipcar_cache_evicted_idle_seconds{job="abandoned", instance="a"}', values: 90x30}
      - {series: 'gossipcar_cache_session_fill_ratio{job="abandoned", instance="a"}', values: 0.99x30}
      - {series: 'gossipcar_cache_session_evictions_total{job="abandoned", instance="a"}', values: 0+5x30}
      - {series: 'gossipcar_cache_evicted_session_idle_seconds{job="abandoned", instance="a"}', values: 604800x30}
      - {series: 'gossipcar_store_fill_ratio{job="unnamed", instance="a"}', values: 1x30}
      - {series: 'gossipcar_cache_entries{job="unnamed", instance="a"}', values: 1500x30}
      - {series: 'gossipcar_cache_evictions_total{job="unnamed", instance="a"}', values: 0+50x30}
      - {series: 'gossipcar_cache_evicted_idle_seconds{job="unnamed", instance="a"}', values: 90x30}
      - {series: 'gossipcar_cache_session_fill_ratio{job="unnamed", instance="a"}', values: 0x30}
      - {series: 'gossipcar_cache_session_evictions_total{job="unnamed", instance="a"}', values: 0x30}
      - {series: 'gossipcar_cache_evicted_session_idle_seconds{job="unnamed", instance="a"}', values: Inf Inf Inf}
    alert_rule_test:
      - alertname: GossipcarSessionsAtRisk
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: near}
            exp_annotations:
              summary: The map of near is 100% full, with sessions at risk
              description: At 100 percent, it evicts sessions and cached values, while values that can't be evicted stay.
              runbook_url: docs/runbook.md#gossipcarsessionsatrisk
          - exp_labels: {severity: warning, job: outgrown}
            exp_annotations:
              summary: The map of outgrown is 100% full, with sessions at risk
              description: At 100 percent, it evicts sessions and cached values, while values that can't be evicted stay.
              runbook_url: docs/runbook.md#gossipcarsessionsatrisk
          - exp_labels: {severity: warning, job: abandoned}
            exp_annotations:
              summary: The map of abandoned is 100% full, with sessions at risk
              description: At 100 percent, it evicts sessions and cached values, while values that can't be evicted stay.
              runbook_url: docs/runbook.md#gossipcarsessionsatrisk
      - alertname: GossipcarSessionsDropped
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: outgrown, instance: a}
            exp_annotations:
              summary: a evicts sessions that were used 10m 0s ago
              description: The map is full, and evicts keys that are named like sessions, so users are logged out.
              runbook_url: docs/runbook.md#gossipcarsessionsdropped
  - name: a value that nears its limit at two nodes, until the limit is raised
    interval: 1m
    input_series:
      - {series: 'gossipcar_near_limit_ratio{job="shop", instance="a", limit="value_bytes"}', values: 0x4 0.8x9 0x9}
      - {series: 'gossipcar_near_limit_ratio{job="shop", instance="b", limit="value_bytes"}', values: 0x4 0.85x9 0x9}
      - {series: 'gossipcar_near_limit_ratio{job="shop", instance="a", limit="connections"}', values: 0x30}
    alert_rule_test:
      - {alertname: GossipcarNearLimit, eval_time: 4m, exp_alerts: []}
      - alertname: GossipcarNearLimit
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, limit: value_bytes}
            exp_annotations:
              summary: shop has reached 85% of the limit value_bytes
              description: At 100 percent, clients get errors, memory runs out, or a certificate expires. Run the doctor.
              runbook_url: docs/runbook.md#gossipcarnearlimit
      - {alertname: GossipcarNearLimit, eval_time: 20m, exp_alerts: []}
  - name: a certificate near its end until it is renewed, and a CA near its end in another map of the namespace
    interval: 1m
    input_series:
      - {series: 'gossipcar_near_limit_ratio{namespace="live", gossipcar="shop", limit="certificate"}', values: 0x4 0.8x9 0x9}
      - {series: 'gossipcar_near_limit_ratio{namespace="live", gossipcar="blog", limit="certificate"}', values: 0x30}
      - {series: 'gossipcar_near_limit_ratio{namespace="live", gossipcar="blog", limit="certificate_authority"}', values: 0x14 0.9x15}
    alert_rule_test:
      - {alertname: GossipcarNearLimit, eval_time: 4m, exp_alerts: []}
      - alertname: GossipcarNearLimit
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: live, gossipcar: shop, limit: certificate}
            exp_annotations:
              summary: live/shop has reached 80% of the limit certificate
              description: At 100 percent, clients get errors, memory runs out, or a certificate expires. Run the doctor.
              runbook_url: docs/runbook.md#gossipcarnearlimit
      - alertname: GossipcarNearLimit
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: live, gossipcar: blog, limit: certificate_authority}
            exp_annotations:
              summary: live/blog has reached 90% of the limit certificate_authority
              description: At 100 percent, clients get errors, memory runs out, or a certificate expires. Run the doctor.
              runbook_url: docs/runbook.md#gossipcarnearlimit
  - name: a node that sees a clock that is off, and one whose peers are a little apart
    interval: 1m
    input_series:
      - {series: 'gossipcar_clock_offset_seconds{instance="off"}', values: 45x10}
      - {series: 'gossipcar_clock_offset_limit_seconds{instance="off"}', values: 60x10}
      - {series: 'gossipcar_clock_offset_seconds{instance="well"}', values: 29x10}
      - {series: 'gossipcar_clock_offset_limit_seconds{instance="well"}', values: 60x10}
    alert_rule_test:
      - {alertname: GossipcarClockOff, eval_time: 4m, exp_alerts: []}
      - alertname: GossipcarClockOff
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, instance: "off"}
            exp_annotations:
              summary: The clocks of off and a peer differ by 45s
              description: Beyond MAX_CLOCK_SKEW, the other nodes refuse the writes of the node that is ahead.
              runbook_url: docs/runbook.md#gossipcarclockoff
  - name: a command that two nodes keep refusing, one that is refused once, and one that was refused long ago
    interval: 1m
    input_series:
      - {series: 'gossipcar_commands_refused_total{job="shop", instance="a", protocol="redis", command="eval"}', values: 1+5x60}
      - {series: 'gossipcar_commands_refused_total{job="shop", instance="b", protocol="redis", command="eval"}', values: 1+5x60}
      - {series: 'gossipcar_commands_refused_total{job="shop", instance="a", protocol="redis", command="hset"}', values: _x30 1x30}
      - {series: 'gossipcar_commands_refused_total{job="well", instance="c", protocol="redis", command="eval"}', values: 7x60}
    alert_rule_test:
      - alertname: GossipcarCommandsRefused
        eval_time: 35m
        exp_alerts:
          - &eval
            exp_labels: {severity: warning, job: shop, protocol: redis, command: eval}
            exp_annotations:
              summary: shop refuses the redis command eval
              description: Client libraries may swallow the error, so a lock or a rate limit may not work.
              runbook_url: docs/runbook.md#gossipcarcommandsrefused
          - exp_labels: {severity: warning, job: shop, protocol: redis, command: hset}
            exp_annotations:
              summary: shop refuses the redis command hset
              description: Client libraries may swallow the error, so a lock or a rate limit may not work.
              runbook_url: docs/runbook.md#gossipcarcommandsrefused
      - {alertname: GossipcarCommandsRefused, eval_time: 55m, exp_alerts: [*eval]}
  - name: atomic commands that keep failing, and some that failed once
    interval: 1m
    input_series:
      - {series: 'gossipcar_atomic_commands_total{job="shop", instance="a", outcome="busy"}', values: 0+2x30}
      - {series: 'gossipcar_atomic_commands_total{job="well", instance="b", outcome="ok"}', values: 0+50x30}
      - {series: 'gossipcar_atomic_commands_total{job="well", instance="b", outcome="unconfirmed"}', values: 0x12 3x18}
    alert_rule_test:
      - {alertname: GossipcarAtomicCommandsFailing, eval_time: 9m, exp_alerts: []}
      - alertname: GossipcarAtomicCommandsFailing
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, outcome: busy}
            exp_annotations:
              summary: Atomic commands of shop keep failing with the outcome busy
              description: Clients get errors for locks, conditional writes, collections, transactions or scripts.
              runbook_url: docs/runbook.md#gossipcaratomiccommandsfailing
  - name: a map that refuses a write, and one that has refused writes long ago
    interval: 1m
    input_series:
      - {series: 'gossipcar_writes_refused_total{job="full", instance="a", protocol="redis"}', values: 0x19 1x20}
      - {series: 'gossipcar_writes_refused_total{job="mended", instance="a", protocol="redis"}', values: 0 9x39}
    alert_rule_test:
      - alertname: GossipcarWritesRefused
        eval_time: 21m
        exp_alerts:
          - exp_labels: {severity: critical, job: full}
            exp_annotations:
              summary: The map of full is full, and refuses writes
              description: Values that can't be evicted have used up their room. The doctor names the refused keys.
              runbook_url: docs/runbook.md#gossipcarwritesrefused
  - name: a seed file that stays unapplied, and one that is repaired soon
    interval: 1m
    input_series:
      - {series: 'gossipcar_seed_file_unapplied{job="shop", instance="a"}', values: 0x2 1x20}
      - {series: 'gossipcar_seed_file_unapplied{job="well", instance="b"}', values: 0x5 1x3 0x13}
    alert_rule_test:
      - {alertname: GossipcarSeedFileUnapplied, eval_time: 7m, exp_alerts: []}
      - alertname: GossipcarSeedFileUnapplied
        eval_time: 9m
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, instance: a}
            exp_annotations:
              summary: The map doesn't follow the seed file of a
              description: Flags may differ from git. If the file is broken or missing, no new pod can start.
              runbook_url: docs/runbook.md#gossipcarseedfileunapplied
