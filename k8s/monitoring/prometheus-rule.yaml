# The rules of alerts.yaml, for the Prometheus Operator. Written by prometheus-rule.sh: change
# alerts.yaml, run the script and apply this file.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: paxos
  namespace: paxos
  labels:
    # What your Prometheus selects by: of the chart kube-prometheus-stack, the release's name.
    release: kube-prometheus-stack
spec:
  groups:
    - name: paxosd
      rules:
        - alert: PaxosdNoMetrics
          expr: absent(paxosd_build_info)
          for: 5m
          labels:
            severity: critical
          annotations:
            summary: Prometheus gets no metrics from any paxosd node.
            description: >-
              Either the whole cluster is down, or Prometheus cannot reach the monitor ports. Run
              `paxosd why` on a machine of the cluster. If it finds nothing wrong, check the targets
              of Prometheus.

        - alert: PaxosdNoLeader
          expr: max by (cluster, namespace) (paxosd_has_leader) == 0
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: paxosd has no leader, so no value can be written.
            description: >-
              Run `paxosd why`: it names the nodes that are missing. Start them, or repair the network
              between them. The cluster needs a majority of its acceptors and one proposer, and then
              elects a leader by itself.

        - alert: PaxosdWritesFail
          expr: |-
            sum by (cluster, namespace) (rate(paxosd_commands_total{result=~"not_applied|unknown"}[5m]))
              / sum by (cluster, namespace) (rate(paxosd_commands_total[5m])) > 0.05
          for: 5m
          labels:
            severity: critical
          annotations:
            summary: "{{ $value | humanizePercentage }} of all writes to paxosd fail."
            description: >-
              Run `paxosd why`. The usual reasons are that there is no leader, that the journals are
              full because learners are missing, or that the cluster gets more writes than it can
              handle.

        - alert: PaxosdQuorumAtRisk
          expr: |-
            max by (cluster, namespace) (
              paxosd_acceptors_missing > 0
                and paxosd_acceptors_missing >= floor((paxosd_acceptors - 1) / 2)
            )
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: If paxosd loses one more acceptor, nothing can be written.
            description: >-
              Acceptors that are down or do not vote: {{ $value }}. Run `paxosd why`: it names them.
              Bring them back before you restart or update another acceptor.

        - alert: PaxosdAcceptorNotVoting
          expr: |-
            max by (cluster, namespace, name) (
              paxosd_voting
                * on (cluster, namespace, job, instance) group_left (name)
              paxosd_build_info{role="acceptor"}
            ) == 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.name }} runs, but it does not vote."
            description: >-
              Its data is damaged or lost, or its directory belongs to another cluster. Run
              `paxosd why` for the reason. If a wrong directory or volume is mounted, put the right
              one back. If it is lost, start the acceptor with an empty one and run `paxosd members
              replace NAME`. Never copy the directory of another acceptor.

        - alert: PaxosdNodeDown
          expr: max by (cluster, namespace, name) (paxosd_gossip_node_alive) == 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.name }} is down, or no other node can reach it."
            description: >-
              Run `paxosd why` to see what the cluster cannot do without it. Start it again; it
              catches up by itself. If it does not start, its log says why.

        - alert: PaxosdLearnerBehind
          expr: |-
            max by (cluster, namespace) (paxosd_chosen_through_slot offset 2m)
              - on (cluster, namespace) group_right ()
            max by (cluster, namespace, name) (
              paxosd_delivered_slot
                * on (cluster, namespace, job, instance) group_left (name)
              paxosd_build_info{role="learner"}
            ) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.name }} is more than two minutes behind."
            description: >-
              Slots that were decided two minutes ago and that it does not have yet:
              {{ $value | printf "%.0f" }}. Its readers wait, or see old values. Run `paxosd why`. A
              learner that was down for long catches up by itself. If the number does not fall, look
              at its disk and its log.

        - alert: PaxosdLearnerNotServing
          expr: |-
            max by (cluster, namespace, name) (
              paxosd_serving
                * on (cluster, namespace, job, instance) group_left (name)
              paxosd_build_info{role="learner"}
            ) == 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.name }} runs, but it answers no reads."
            description: >-
              Its values differ from those of another learner, or it cannot read its own log. Run
              `paxosd why` for the reason. Compare state_hash and keys_hash in /view-logs of the
              learners, stop the wrong one, delete its directory and start it again: it fetches
              everything from the others. Never delete the directories of all learners.

        - alert: PaxosdJournalNearlyFull
          expr: |-
            max by (cluster, namespace) (paxosd_journal_bytes / (paxosd_journal_bytes_max > 0)) > 0.75
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "The journals of the acceptors are {{ $value | humanizePercentage }} full."
            description: >-
              At 100% writes are refused. The acceptors keep every value until a majority of the
              learners has it. Run `paxosd why`: it names the learners that are missing. Start them.

        - alert: PaxosdStoreFull
          expr: max by (cluster, namespace) (paxosd_keys_full) > 0
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: The key-value store of paxosd is full.
            description: >-
              It refuses writes that do not fit. Run `paxosd why` for its size. Delete keys, or raise
              keys.max_bytes if the learners have the memory.

        - alert: PaxosdStoreNearlyFull
          expr: |-
            max by (cluster, namespace) (paxosd_keys_bytes / (paxosd_keys_bytes_max > 0)) >= 0.8
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "The key-value store of paxosd is {{ $value | humanizePercentage }} full."
            description: >-
              At 100% writes are refused. Run `paxosd why` for its size. Delete keys, or raise
              keys.max_bytes if the learners have the memory.

        - alert: PaxosdDiskNearlyFull
          expr: |-
            max by (cluster, namespace, name) (
              (1 - paxosd_disk_free_bytes / (paxosd_disk_size_bytes > 0))
                * on (cluster, namespace, job, instance) group_left (name)
              paxosd_build_info
            ) >= 0.8
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "The disk of {{ $labels.name }} is {{ $value | humanizePercentage }} full."
            description: >-
              Full disks refuse writes. Run `paxosd why` for the free space. Enlarge the
              disk, or delete other files. Never delete files in the directory of a node.

        - alert: PaxosdDiskFull
          expr: |-
            max by (cluster, namespace, name) (
              paxosd_disk_full
                * on (cluster, namespace, job, instance) group_left (name)
              paxosd_build_info
            ) > 0
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: "The disk of {{ $labels.name }} is full."
            description: >-
              Writes are refused unless a majority has space. Run `paxosd why`. Enlarge the disk, or
              delete other files. The node then continues by itself.

        - alert: PaxosdFilesDamaged
          expr: |-
            max by (cluster, namespace, name) (
              paxosd_files_damaged
                * on (cluster, namespace, job, instance) group_left (name)
              paxosd_build_info
            ) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.name }} cannot repair its damaged files."
            description: >-
              Files that wait for a repair: {{ $value }}. Run `paxosd why` for what the node needs.
              Do not delete its directory: it may have the last copy of other data.

        - alert: PaxosdDiskFailing
          expr: |-
            max by (cluster, namespace, name) (
              paxosd_disk_failing
                * on (cluster, namespace, job, instance) group_left (name)
              paxosd_build_info
            ) > 0
          for: 1m
          labels:
            severity: warning
          annotations:
            summary: "The disk of {{ $labels.name }} fails."
            description: >-
              It cannot sync or make a file, or its last scrub failed. Run `paxosd why` for the
              error, and check the disk and its mount.

        - alert: PaxosdDiskSlow
          expr: |-
            max by (cluster, namespace, name) (
              rate(paxosd_disk_sync_duration_seconds_sum[5m])
                / rate(paxosd_disk_sync_duration_seconds_count[5m])
                * on (cluster, namespace, job, instance) group_left (name)
              paxosd_build_info
            ) > 0.1
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "The disk of {{ $labels.name }} takes {{ $value | humanizeDuration }} to sync."
            description: >-
              Writes wait for the disks. Run `paxosd why` to see what the cluster suffers from. Look
              for other programs that use this disk, and for errors of the disk itself.

        - alert: PaxosdLeaderChangesOften
          expr: max by (cluster, namespace) (increase(paxosd_leader_changes_total[15m])) > 4
          labels:
            severity: warning
          annotations:
            summary: "paxosd changed its leader {{ $value | printf \"%.0f\" }} times in 15 minutes."
            description: >-
              Writes wait at each change. Run `paxosd why`. The usual reasons are a bad network, slow
              disks or too little processor time. If the machines are slow by nature, raise
              election.timeout_ms.

        - alert: PaxosdConfigRefused
          expr: sum by (cluster, namespace) (paxosd_config_refused) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: The changed configuration of paxosd was refused.
            description: >-
              Nodes that refuse it: {{ $value }}. They go on with the old one. Run `paxosd why` for
              the reason, and correct the file. The nodes read it again by themselves.

        - alert: PaxosdEditNotApplied
          expr: max by (cluster, namespace) (paxosd_controller_state{state=~"rejected|waiting"}) > 0
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: The controller of paxosd has rejected an edit, or cannot continue with it.
            description: >-
              The cluster does not match its ConfigMap. Run `paxosd why` or `kubectl describe
              configmap paxos-controller` for the reason, and for what to do.

        # Without a controller, the heartbeat is 0.
        - alert: PaxosdControllerDown
          expr: |-
            time() - max by (cluster, namespace) (paxosd_controller_heartbeat_timestamp_seconds > 0)
            > 300
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: The controller of paxosd is not running.
            description: >-
              The cluster serves without the controller, but an edit of the ConfigMap does not create,
              stop or restart any node. Run `paxosd why`, and `kubectl describe pod
              paxos-controller-0`.

        - alert: PaxosdCredentialsRefused
          expr: sum by (cluster, namespace) (paxosd_credentials_refused) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: A file of tokens, keys or certificates of paxosd was refused.
            description: >-
              Nodes that refuse it: {{ $value }}. A removed token may still work, and these nodes
              cannot start again. Run `paxosd why` for the reason, and correct the file. The nodes
              read it again by themselves.

        # Nodes of earlier releases tell only the expiry.
        - alert: PaxosdCertificateExpires
          expr: |-
            count by (cluster, namespace) (
              (paxosd_certificate_renewal_timestamp_seconds > 0) < time()
              or (
                (paxosd_certificate_expiry_timestamp_seconds > 0) - time() < 14 * 86400
                unless paxosd_certificate_renewal_timestamp_seconds
              )
            )
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: A certificate of paxosd is near the end of its life.
            description: >-
              Nodes that need it: {{ $value }}. Nobody can connect to them once it has expired. Run
              `paxosd why`: it says whether it is their own certificate or that of a CA, and how to
              replace it.

        - alert: PaxosdSecondProcess
          expr: max by (cluster, namespace) (paxosd_twins) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: A second process runs under the name of a paxosd node.
            description: >-
              Nodes that have one: {{ $value }}. The other nodes ignore it. Usually a machine that was
              replaced has booted again. Run `paxosd why` for its address, and stop paxosd there.

        - alert: PaxosdArchiveLate
          expr: |-
            max by (cluster, namespace) (paxosd_archive_max_age_seconds > 0)
              < min by (cluster, namespace) (
                timestamp(paxosd_archive_complete_timestamp_seconds)
                  - paxosd_archive_complete_timestamp_seconds
              )
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: The archive of paxosd is more than {{ $value }} seconds behind.
            description: >-
              A restore would lose the newer writes. Start the archiver. If it runs, its log says what
              fails. `paxosd why` says when the archive was last known to be complete.

        - alert: PaxosdLogLinesDropped
          expr: |-
            max by (cluster, namespace, name) (
              increase(paxosd_log_lines_dropped_total[15m])
                * on (cluster, namespace, job, instance) group_left (name)
              paxosd_build_info
            ) > 0
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.name }} has dropped log lines, because nobody reads them in time."
            description: >-
              Its log has gaps. Check the program that collects the logs, and whether its disk is full
              or slow. Meanwhile, `paxosd why` and `paxosd logs` still tell what the node does.
