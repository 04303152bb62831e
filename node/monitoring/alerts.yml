# Alerting rules for Prometheus: `rule_files: [alerts.yml]`. The description of each alert says what to check first.
groups:
  - name: blixard
    rules:
      - alert: BlixardNodeDown
        expr: up{job="blixard"} == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} does not respond"
          description: "Check whether the process is running, and the end of its log. Machines keep running without the node."
      - alert: BlixardNodeDoesNotServe
        expr: blixard_node_serving == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} does not serve"
          description: "`node status FOLDER` prints the component and the reason."
      - alert: BlixardComponentDegraded
        expr: blixard_node_component_degraded == 1
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.component }} of {{ $labels.instance }} is degraded"
          description: "`node status FOLDER` prints the reason."
      - alert: BlixardComponentDown
        expr: blixard_node_component_serving == 0
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.component }} of {{ $labels.instance }} does not work"
          description: "The status page and the log contain the reason."
      - alert: BlixardRaftStopped
        expr: blixard_raft_stopped == 1
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "the Raft engine of {{ $labels.instance }} has stopped"
          description: "The log contains the error. Check the disk, and restart the node."
      - alert: BlixardOpenFiles
        expr: process_open_fds{job="blixard"} / process_max_fds > 0.8
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} is close to its limit of open files"
          description: "Check the number of connections, and raise the limit (LimitNOFILE in systemd)."
      - alert: BlixardNoLeader
        expr: max(blixard_raft_has_leader) == 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "the cluster has no leader and accepts no writes"
          description: "A majority of the members must be running and must reach each other: check blixard_raft_standing."
      - alert: BlixardElections
        expr: increase(blixard_raft_term[15m]) > 5
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} had more than five elections within 15 minutes"
          description: "The disk or the network may be slower than the election timeout: check blixard_raft_round_trip_seconds."
      - alert: BlixardMemberBehind
        expr: blixard_raft_replication_lag_entries > 10000
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "member {{ $labels.peer }} is {{ $value }} entries behind"
          description: "Check whether the member is running, and blixard_raft_standing on the leader."
      - alert: BlixardMemberDown
        expr: blixard_raft_standing == 2
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} cannot reach member {{ $labels.peer }} ({{ $labels.class }})"
          description: "If the member is running, check its certificate (gRPC) and whether UDP is blocked (iroh)."
      - alert: BlixardCallsFail
        expr: >-
          sum by (instance, service) (rate(blixard_rpc_calls_total{side="server", code=~"INTERNAL|UNKNOWN|DATA_LOSS|UNAVAILABLE"}[5m]))
          / sum by (instance, service) (rate(blixard_rpc_calls_total{side="server"}[5m])) > 0.05
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "more than 5 % of the calls to {{ $labels.service }} on {{ $labels.instance }} fail"
          description: "Check the log of the node. If all errors are UNAVAILABLE, clients may still use a transport that does not carry the service any more."
      - alert: BlixardMachinesFailed
        expr: blixard_vm_machines{state=~"failed|unknown"} > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} machines of {{ $labels.instance }} are {{ $labels.state }}"
          description: "blixard_vm_problem has the UUIDs or names of the machines. `blixard vm show` and the log contain the reasons."
      - alert: BlixardMachinePaused
        expr: blixard_vm_problem{state="paused"}
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "the hypervisor has paused machine {{ $labels.machine }} of {{ $labels.instance }}"
          description: "The disk may be full: check `blixard trash ls`. The log contains the reason."
      - alert: BlixardImageChanged
        expr: blixard_image_images{state="changed"} > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} images of {{ $labels.instance }} are damaged or gone"
          description: "`blixard image ls` names them. Check the disk, and fetch or share them again."
      - alert: BlixardReloadRefused
        expr: blixard_node_last_reload_refused == 1
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has refused its new configuration file"
          description: "The node keeps its previous configuration. Its log contains the mistakes in the file."
      - alert: BlixardCertificateExpires
        expr: blixard_node_certificate_expiry_time_seconds - time() < 21 * 86400
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires within three weeks"
          description: "The node should have renewed it. Check its clock, and its log for the reason."
