# Alerts on the figures of the Cluster API. Every node is scraped: one without quorum reports only on itself.
groups:
  - name: wolfpack
    rules:
      - alert: WolfpackSilent
        # The second part is for one of several clusters.
        expr: >-
          absent(wolfpack_info) or on ()
          (max by (job) (up) == 0 and on (job) last_over_time(wolfpack_info[7d]))
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: No node answers, so no other alert can fire
          description: "The nodes are down, or the token or certificate has expired. See 'wolfpack api status'."
      - alert: WolfpackNodeNotScraped
        expr: (max by (job, node) (wolfpack_node_up) == 1) unless on (job, node) wolfpack_info
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.node }} is a member, but its metrics do not arrive"
          description: "If it were the last node, no alert would be right. See 'wolfpack api status'."
      - alert: WolfpackNoQuorum
        expr: max by (job) (wolfpack_quorate) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: No node is in a view with quorum
          description: "Nothing is served. 'wolfpack quorum explain' on a node says what is missing."
      - alert: WolfpackNodeDown
        expr: max by (job, node) (wolfpack_node_up) == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.node }} is not in the cluster"
          description: "'wolfpack why node {{ $labels.node }}' says since when and why."
      - alert: WolfpackGroupNotServed
        expr: max by (job, group) (wolfpack_group_as_wanted) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Group {{ $labels.group }} is not online as it should be"
          description: "'wolfpack why group {{ $labels.group }}' says why."
      - alert: WolfpackNextFailureEndsQuorum
        expr: max by (job, name) (wolfpack_loss_ends_quorum) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The loss of {{ $labels.name }} alone would end the quorum"
          description: "'wolfpack quorum explain' says what would change that."
      - alert: WolfpackWitnessUnreachable
        expr: min by (job, node) (wolfpack_witness_reachable) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.node }} does not reach the witness"
          description: "'wolfpack quorum show' has the witness and who reaches it."
      - alert: WolfpackPathDown
        expr: min by (job, network, node) (wolfpack_path_up) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A node does not hear {{ $labels.node }} over network {{ $labels.network }}"
          description: "The next failed network may cut the node off. See 'wolfpack network list --paths'."
      - alert: WolfpackMirrorNotRedundant
        expr: max by (job, disk) (wolfpack_mirror_in_sync) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Mirrored disk {{ $labels.disk }} is not in sync"
          description: "One more failure may stop its group. See 'wolfpack disk show {{ $labels.disk }}'."
      - alert: WolfpackMirrorDiverged
        expr: max by (job, disk) (wolfpack_mirror_diverged) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The copies of mirrored disk {{ $labels.disk }} differ"
          description: "A person must choose one. See 'wolfpack disk show {{ $labels.disk }}'."
      - alert: WolfpackFailover
        expr: time() - max by (job, group) (wolfpack_group_last_failover_timestamp_seconds) < 600
        labels: { severity: info }
        annotations:
          summary: "Group {{ $labels.group }} has failed over"
          description: "'wolfpack log --incidents' has the failover and its times."
      - alert: WolfpackResourceFails
        expr: max by (job, group) (increase(wolfpack_group_failures_total[10m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "A resource of group {{ $labels.group }} has failed"
          description: "'wolfpack why group {{ $labels.group }}' has the cause."
      - alert: WolfpackProblems
        # Only those that are neither acknowledged nor muted.
        expr: max by (job) (wolfpack_problem{severity!="info"}) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The cluster has problems that last
          description: "'wolfpack status' names them, each with a remedy."
