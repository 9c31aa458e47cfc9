# Alert rules for Prometheus: `rule_files: [alerts.yaml]`. Each job is one cluster.
# `runbook_url` is a link if Prometheus has the external label `tidings_docs`, with the web address of the folder docs.
groups:
  - name: tidings
    rules:
      - alert: TidingsNodeDown
        expr: up{job="tidings"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not respond: restart it, and keep its data directory if it is a broker"
          description: Clients can use other nodes while more than half of each shard's brokers are available. Run `tidings status` on another node to see what is affected.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/operations.md#a-broker-is-lost'

      - alert: TidingsNodesMissing
        expr: sum by (job) (up{job="tidings"}) < max_over_time(sum by (job) (up{job="tidings"})[1h:1m])
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} nodes respond, fewer than in the last hour: restart the missing nodes; if you removed them, silence this alert for an hour"
          description: If Prometheus finds nodes by a DNS name, it no longer scrapes a lost node, so TidingsNodeDown does not report it.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/operations.md#a-broker-is-lost'

      - alert: TidingsNothingScraped
        expr: absent(up{job="tidings"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus finds no node: check scrape_configs, and whether any node is running"
          description: Until this is solved, no other alert can fire.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/operations.md#prometheus-and-grafana'

      - alert: TidingsShardTakesNoPublishes
        expr: max by (job, shard) (tidings_shard_healthy * tidings_shard_leads) == 0 or absent(tidings_shard_leads{job="tidings"})
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ if $labels.shard }}Publishing to shard {{ $labels.shard }} is stopped{{ else }}Publishing is stopped, because no broker responds{{ end }}: see the brokers' logs for the reason"
          description: Half of its brokers or more are down, or the leader's disk is full or has failed. Start the brokers that are down, and check their disks.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/operations.md#a-broker-is-lost'

      - alert: TidingsNodeCannotPublish
        expr: tidings_cluster_refusing_shards > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} shards refuse publishes made through {{ $labels.instance }}: run `tidings status` on that node for the reason"
          description: A shard can have a leader and still store nothing, because most of its disks hang or this node cannot reach the leader.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/cluster.md#failures-and-failover'

      - alert: TidingsDiskUnusable
        expr: tidings_disk_working == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} hangs or fails: see its log, and repair or replace the disk"
          description: Other brokers lead its shards. If one more broker fails, publishing may stop.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/operations.md#a-slow-or-hung-disk'

      - alert: TidingsDiskSlow
        expr: tidings_disk_sync_seconds > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A sync takes {{ $value | humanizeDuration }} on {{ $labels.instance }}: check what else uses or throttles its disk"
          description: Each publish waits for a sync on most of its shard's brokers.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/operations.md#a-slow-or-hung-disk'

      - alert: TidingsBrokerUnreachable
        expr: tidings_unreachable_brokers > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reach a broker that is running: `tidings status` names it; check the network between them"
          description: The broker hands over its shards, unless this node cannot reach most of the brokers.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/cluster.md#how-nodes-find-each-other'

      - alert: TidingsClusterDegraded
        expr: avg by (job) (avg_over_time(tidings_cluster_healthy[5m])) < 0.5
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: "The cluster is not healthy most of the time: `tidings status` gives the cause"
          description: An intermittent fault, such as packet loss, may not last long enough to trigger the other alerts.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/operations.md#how-the-status-checks-health'

      - alert: TidingsElectionsRepeat
        expr: sum by (job, shard) (increase(tidings_shard_elections_total[15m])) > 10
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Shard {{ $labels.shard }} keeps electing leaders: check the brokers' disks, processors and network"
          description: Each election delays the shard's publishes by about a second.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/operations.md#a-slow-or-hung-disk'

      - alert: TidingsShardUnderReplicated
        expr: sum by (job) (tidings_shard_under_replicated) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} shards are missing a replica: restart the broker, or remove it with `tidings leave` and add another one"
          description: No data is lost, but if another broker fails, publishing may stop.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/operations.md#a-broker-is-lost'

      - alert: TidingsShardBusy
        expr: avg_over_time(tidings_shard_busy[5m]) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The event loop of shard {{ $labels.shard }} is nearly saturated: split the shard with `tidings shards split --shard {{ $labels.shard }}`"
          description: >-
            Its busiest prefixes:{{ range printf "tidings_shard_prefix_ratio{job=%q,shard=%q}" $labels.job $labels.shard | query }}
            {{ .Labels.prefix }} ({{ .Value | humanizePercentage }}){{ end }}. A single topic cannot be divided.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/splitting.md#when-to-split'

      - alert: TidingsShardDamaged
        expr: tidings_shard_damaged == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a damaged file in shard {{ $labels.shard }} that is not repaired: start all brokers, and check the disk"
          description: The log names the file. The repair needs an intact replica, and a majority without the damaged one.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/operations.md#damage'

      - alert: TidingsDiskNotChecked
        expr: max by (job, instance) (tidings_shard_check_age_seconds) > 7 * 86400
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not checked all its files for {{ $value | humanizeDuration }}: look for `read-failed` in its log, or add brokers"
          description: Damage to old messages may stay unnoticed until they are needed.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/operations.md#damage'

      - alert: TidingsShardDiverged
        expr: tidings_shard_diverged == 1
        labels: {severity: critical}
        annotations:
          summary: "Only {{ $labels.instance }} has some acknowledged messages of shard {{ $labels.shard }}: save them with `tidings export`, then run `tidings rebuild`"
          description: More than half of the shard's brokers lost acknowledged messages and continue without them. The shard accepts publishes; this broker keeps its own version and does not take part.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/operations.md#a-shard-has-diverged'

      - alert: TidingsMessagesGone
        expr: sum by (job) (rate(tidings_gaps_total[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Subscribers receive gap notices, because messages expired before they reconnected: increase the setting `retention`"
          description: Other causes are a restored backup or a cursor from another cluster; see the `reason` in the gap notice.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/retention.md#change-the-retention'

      - alert: TidingsDeliveriesLate
        expr: histogram_quantile(0.99, sum by (job, transport, le) (rate(tidings_delivery_latency_seconds_bucket[5m]))) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "1 % of the deliveries over {{ $labels.transport }} take longer than 0.5 s: check event loops, disks and slow subscribers"
          description: If event loops are busy, `tidings status` shows the cause and a remedy. If journals wait for disks, use faster disks. If the machines' clocks differ, synchronize them.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/operations.md#late-messages'

      - alert: TidingsEventLoopBusy
        expr: rate(tidings_event_loop_busy_seconds_total[5m]) > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Event loop {{ $labels.loop }} of {{ $labels.instance }} is fully busy"
          description: Additional requests are delayed. On an edge, add edges. On a broker, more brokers help only if it leads several shards; otherwise split its shard first.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/operations.md#a-busy-event-loop'

      - alert: TidingsFewDescriptors
        expr: tidings_open_files / tidings_open_files_limit > 0.9 or sum without (transport) (tidings_connections) / tidings_connections_limit > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} will soon refuse clients: raise the limit of open files and --max-connections, or add edges"
          description: The node keeps descriptors for its files and links, so connected clients are still served.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/sizing.md#kernel-settings-for-many-connections'

      - alert: TidingsConnectionsRefused
        expr: rate(tidings_connections_refused_total[5m]) > 0 or rate(tidings_accept_pauses_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses connections: increase --max-connections and the limit of open files, or add edges"
          description: Clients retry with other nodes. If all edges are full, they cannot connect.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/sizing.md#kernel-settings-for-many-connections'

      - alert: TidingsAccountRefused
        expr: sum by (job, limit, account) (tidings_account_refusals) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The limit '{{ $labels.limit }}' refuses or throttles {{ $labels.account }}: look at that client, or raise the setting that `tidings status` names"
          description: A device that publishes with QoS 0 is not told, and loses the messages that are refused.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/rate-limits.md#monitor-rate-limits'

      - alert: TidingsRefusals
        expr: sum by (job, reason) (rate(tidings_refusals_total[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Clients are refused {{ $value | humanize }} times per second with the reason '{{ $labels.reason }}': /v1/refusals lists the clients"
          description: Devices may have old credentials or wrong topics, or somebody is guessing passwords.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/refusals.md#list-refusals'

      - alert: TidingsDiskBehind
        expr: sum by (job, instance) (tidings_journal_pending_bytes) > 1e8
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is too slow for the published data: find other programs that use it, or publish less"
          description: If 64 MiB are waiting in one shard, its publishes are refused with 503.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/operations.md#a-slow-or-hung-disk'

      - alert: TidingsReadersWait
        expr: max by (job, instance) (max_over_time(tidings_journal_read_wait_seconds[1m])) >= 2 or max by (job, instance) (max_over_time(tidings_reader_wait_seconds[1m])) >= 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Reads are slow on {{ $labels.instance }}: run `tidings status` to see whether a log lacks its index, or give the brokers faster disks"
          description: Subscribers catch up slowly. If a shard returns no page for 8 s, they get 503.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/operations.md#slow-reads'

      - alert: TidingsSubscribersBehind
        expr: sum by (job, instance) (tidings_subscribers_behind) > 0.1 * sum by (job, instance) (tidings_connections) and sum by (job, instance) (tidings_subscribers_behind) > 10
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} subscribers of {{ $labels.instance }} cannot keep up: their network is slow, or they subscribe to too much"
          description: They lose no messages until these expire. Use more specific filters, or increase the setting `retention`.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/guides/subscribing.md#slow-subscribers'

      - alert: TidingsConsumerLags
        expr: max by (job) (tidings_consumer_lag_seconds) > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A message has waited {{ $value | humanizeDuration }} for a consumer: find it at /v1/consumers?sort=lag, and start or delete it"
          description: The consumer loses no messages until these expire.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/topics.md#consumer-lag'

      - alert: TidingsGroupLags
        expr: max by (job) (tidings_group_lag_seconds) > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A message has waited {{ $value | humanizeDuration }} for a group: find it at /v1/groups?sort=lag, and add workers or delete it"
          description: If the group has members and few messages wait, its workers may fail on one message again and again.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/topics.md#consumer-lag'

      - alert: TidingsGroupAtLimit
        expr: max by (job, group) (tidings_group_at_limit) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The consumer group {{ $labels.group }} begins no new jobs: find in its workers' logs why jobs fail, and repair that"
          description: Too many of its jobs are running or waiting for a retry. New jobs wait in the log until these succeed, or go to the dead-letter queue.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/guides/failures.md#dead-letters-in-consumer-groups'

      - alert: TidingsWebhookFails
        expr: max by (job) (tidings_webhooks_failing) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} webhooks keep failing: see the last error with `tidings webhooks`, and repair the receiver or change the URL"
          description: A webhook tries again about once a minute. Its messages wait until they expire. If only one message is bad, `tidings webhooks skip` moves it to the dead-letter queue.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/guides/webhooks.md#monitor-a-webhook'

      - alert: TidingsWebhookLags
        expr: max by (job) (tidings_webhook_lag_seconds) > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A message has waited {{ $value | humanizeDuration }} for a webhook: find it with `tidings webhooks`, and speed up its receiver"
          description: A webhook posts one message of each topic at a time. If the receiver cannot be faster, use more topics. A webhook that is held since a restore waits for `tidings webhooks release`.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/guides/webhooks.md#monitor-a-webhook'

      - alert: TidingsMessagesGivenUp
        expr: sum by (job) (increase(tidings_messages_given_up_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "A webhook or a consumer group has moved messages to the dead-letter queue: see why with `tidings dead-letters`, and resend or discard them"
          description: These messages were not processed. They stay in the dead-letter queue until they expire.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/guides/failures.md#inspect-and-resend-a-dead-letter'

      - alert: TidingsDatabaseRowsWait
        expr: max by (job) (tidings_postgres_up) == 0 or max by (job) (tidings_postgres_lag_seconds) > 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Messages committed in PostgreSQL are not being published: see why with `tidings status`"
          description: The rows wait in the table tidings.outbox, and none is lost.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/guides/postgresql.md#monitor-and-operate-the-outbox'

      - alert: TidingsDatabaseRowsRefused
        expr: max by (job) (tidings_postgres_refused_rows) > 0
        labels: {severity: warning}
        annotations:
          summary: "The cluster has refused {{ $value }} rows of PostgreSQL: see why in the table tidings.failures, and publish them again or delete them"
          description: Subscribers have not received these messages.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/guides/postgresql.md#monitor-and-operate-the-outbox'

      - alert: TidingsBackupBehind
        # The nodes know of a backup whose command has ever reached them, also with an error. A node that is cut off has old news, so all must agree.
        # If Prometheus scrapes the command too, the last two lines find a backup that has never started.
        expr: >-
          (max by (job) (tidings_backup_state{state="behind"}) == 1 unless max by (job) (tidings_backup_state{state="current"}) == 1)
          or max by (job) (tidings_backup_lag_seconds) > 60
          or max by (job) (up{job="tidings-backup"}) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The continuous backup of {{ $labels.job }} is behind or not running: see why with `tidings status`, and start it or repair its store"
          description: A disaster would now lose everything since the backup stopped. The status or the log of the command names the cause, such as a full store or wrong credentials. If you have removed the backup on purpose, run `tidings backup --end`.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/backup.md#if-the-backup-is-behind'

      - alert: TidingsBackupHole
        expr: time() - (max by (job) (tidings_backup_last_hole_timestamp_seconds) > 0) < 3600
        labels: {severity: warning}
        annotations:
          summary: "The continuous backup of {{ $labels.job }} has got a hole: run `tidings backup --verify` to see which moments can be restored"
          description: The brokers removed entries before the backup had copied them, or a file of the backup is damaged. The command writes a new base by itself. This alert ends after an hour.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/backup.md#holes-in-the-backup'

      - alert: TidingsDiskLow
        expr: tidings_disk_free_bytes < 1e9 or tidings_disk_free_bytes < on (job, instance) 0.1 * sum by (job, instance) (tidings_journal_bytes)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has only {{ $value | humanize1024 }}B of disk space left: enlarge the disk, or reduce the setting `retention`"
          description: When the disk is full, publishes are refused with 507.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/operations.md#a-full-disk'

      - alert: TidingsDiskFillsUp
        expr: tidings_disk_full_in_seconds < 6 * 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full in {{ $value | humanizeDuration }}: enlarge it, reduce the setting `retention`, or find the busiest topics"
          description: The retention will not free space in time, or another program keeps writing to the disk. A single large write does not count.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/operations.md#a-full-disk'

      - alert: TidingsCertificateExpires
        expr: tidings_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} for {{ $labels.names }} expires in {{ $value | humanizeDuration }}: renew it"
          description: Clients refuse expired certificates. A node loads the new file by itself; the load balancer in the Compose setup needs a restart.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/security.md#renew-a-certificate'

      - alert: TidingsPeersRefused
        expr: increase(tidings_link_refusals_total[10m]) > 10 or increase(tidings_gossip_packets_refused_total[10m]) > 10
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses connections to its cluster port: from a node with another secret or cluster, or from an unknown client"
          description: The log shows the address in `link` events. Correct the node's secret, or block access to the port.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/security.md#the-cluster-secret'

      - alert: TidingsRestarts
        expr: resets(tidings_uptime_seconds[30m]) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} restarts repeatedly: see the end of its log for the reason"
          description: If it ran out of memory, give it more, or reduce --max-connections.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/operations.md#log-events'

      - alert: TidingsVersionsDiffer
        expr: count by (job) (count by (job, version) (tidings_build_info)) > 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Different versions have been running for an hour: finish the upgrade"
          description: This is normal only during a rolling upgrade.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/upgrading.md#restart-or-upgrade-brokers-one-at-a-time'

      - alert: TidingsNodesDiffer
        expr: max by (job) (tidings_cluster_differences) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Nodes have differed in their configuration for 30 minutes: see which with `tidings status`, and make them equal"
          description: Access rules, keys, options or versions differ, or a node ignores an option that contradicts the settings. This is normal only during a rolling change.
          runbook_url: '{{ or $externalLabels.tidings_docs "docs" }}/operate/settings.md#configuration-drift'
