# promtool test rules alerts.test.yml
# tests/interop/test_monitoring.py adds one case for each problem code that the binary exports.
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - name: a short problem stays silent
    interval: 15s
    input_series:
      - series: riftmesh_problems{job="riftmesh", instance="a", code="voter-down"}
        values: 1x6 0x20
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: []

  - name: single workers that are gone stay silent
    interval: 15s
    input_series:
      - series: riftmesh_problems{job="riftmesh", instance="a", code="worker-gone", severity="note"}
        values: 3x20 28x20
      - series: riftmesh_problems{job="riftmesh", instance="a", code="worker-gone", severity="warning"}
        values: 0x20 1x20
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples: [{labels: '{alertname="RiftmeshWorkerGone"}', value: 1}]

  - name: an election does not restart the wait
    interval: 15s
    input_series:
      - series: riftmesh_problems{job="riftmesh", instance="a", code="disk-full"}
        values: 1x3 stale
      - series: riftmesh_problems{job="riftmesh", instance="b", code="disk-full"}
        values: _x6 1x10 0x10
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: [{labels: '{alertname="RiftmeshDiskFull"}', value: 1}]
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: []

  - name: a voter that is cut off is no lost quorum
    interval: 15s
    input_series:
      - series: riftmesh_problems{job="riftmesh", instance="a", code="no-quorum"}
        values: 1x40
      - series: riftmesh_raft_is_leader{job="riftmesh", instance="b"}
        values: 1x15 0x25
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 7m
        exp_samples: [{labels: '{alertname="RiftmeshNoQuorum"}', value: 1}]

  - name: only the loss of all targets is unreachable
    interval: 15s
    input_series:
      - series: up{job="riftmesh", instance="a"}
        values: 0x40
      - series: up{job="riftmesh", instance="b"}
        values: 1x15 0x25
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 7m
        exp_samples: [{labels: '{alertname="RiftmeshUnreachable"}', value: 1}]

  - name: the leader is missing from the targets
    interval: 15s
    input_series:
      - series: riftmesh_raft_has_leader{job="riftmesh", instance="a"}
        values: 1x40
      - series: riftmesh_raft_is_leader{job="riftmesh", instance="a"}
        values: 1x15 0x25
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 7m
        exp_samples: [{labels: '{alertname="RiftmeshLeaderNotScraped"}', value: 1}]

  - name: only the shrinking disk is filling
    interval: 15s
    input_series:
      - series: riftmesh_disk_size_bytes{job="riftmesh", instance="a"}
        values: 10000x240
      - series: riftmesh_disk_available_bytes{job="riftmesh", instance="a"}
        values: 1000-2x240
      - series: riftmesh_disk_size_bytes{job="riftmesh", instance="b"}
        values: 10000x240
      - series: riftmesh_disk_available_bytes{job="riftmesh", instance="b"}
        values: 1000x240
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples: [{labels: '{alertname="RiftmeshDiskFilling"}', value: 1}]
