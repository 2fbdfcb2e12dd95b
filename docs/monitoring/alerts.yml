# Alert rules for riftmesh. Give each cluster its own `job`, with a name that starts with "riftmesh".
groups:
  # One alert for each problem of `riftmesh status`, except notes. Silenced problems do not count.
  - name: riftmesh-problems
    rules:
      # Most problems come from the leader alone. Keeping its last value bridges an election.
      - record: job_code:riftmesh_problems:max
        expr: max by (job, code) (riftmesh_problems or last_over_time(riftmesh_problems[1m]))

      # A voter that is cut off reports this too, while the others carry on.
      - alert: RiftmeshNoQuorum
        expr: job_code:riftmesh_problems:max{code="no-quorum"} > 0 unless on (job) riftmesh_raft_is_leader == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No quorum of voters can be confirmed.
          description: Run `riftmesh status` for the subject and what to do.

      - alert: RiftmeshConsensusFailed
        expr: job_code:riftmesh_problems:max{code="consensus-failed"} > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Raft has stopped on a voter.
          description: Run `riftmesh status` for the subject and what to do.

      - alert: RiftmeshDiskFull
        expr: job_code:riftmesh_problems:max{code="disk-full"} > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: A node's data directory has less free space than the reserve.
          description: Run `riftmesh status` for the subject and what to do.

      - alert: RiftmeshDataLost
        expr: >-
          max by (job, code, severity) (riftmesh_problems{code="data-lost", severity!="note"}
          or last_over_time(riftmesh_problems{code="data-lost", severity!="note"}[1m])) > 0
        for: 2m
        annotations:
          summary: No running node has a task's file, a champion, a latest network or many games.
          description: Run `riftmesh status` for the subject and what to do.

      - alert: RiftmeshReplayDiffers
        expr: job_code:riftmesh_problems:max{code="replay-differs"} > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: A node played the same game twice with different results, and is not drained.
          description: Run `riftmesh status` for the subject and what to do.

      - alert: RiftmeshVoterDown
        expr: job_code:riftmesh_problems:max{code="voter-down"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A voter does not respond or has left.
          description: Run `riftmesh status` for the subject and what to do.

      - alert: RiftmeshAutopilotBlocked
        expr: job_code:riftmesh_problems:max{code="autopilot-blocked"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Autopilot cannot restore the wanted number of voters.
          description: Run `riftmesh status` for the subject and what to do.

      - alert: RiftmeshLeaderUnstable
        expr: job_code:riftmesh_problems:max{code="leader-unstable"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The leader changes often.
          description: Run `riftmesh status` for the subject and what to do.

      - alert: RiftmeshLinkFlapping
        expr: job_code:riftmesh_problems:max{code="link-flapping"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A node keeps disappearing and returning.
          description: Run `riftmesh status` for the subject and what to do.

      - alert: RiftmeshClockSkew
        expr: job_code:riftmesh_problems:max{code="clock-skew"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A node's wall clock differs from the cluster's.
          description: Run `riftmesh status` for the subject and what to do.

      - alert: RiftmeshDataAtRisk
        expr: job_code:riftmesh_problems:max{code="data-at-risk"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Files have too few copies.
          description: Run `riftmesh status` for the subject and what to do.

      - alert: RiftmeshStoreFull
        expr: >-
          max by (job, code) (riftmesh_problems{code="store-full", severity="warning"}
          or last_over_time(riftmesh_problems{code="store-full", severity="warning"}[1m])) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The stores have little room left for new files.
          description: Run `riftmesh status` for the subject and what to do.

      - alert: RiftmeshBlobsUnreadable
        expr: job_code:riftmesh_problems:max{code="blobs-unreadable"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A node cannot list its files.
          description: Run `riftmesh status` for the subject and what to do.

      - alert: RiftmeshBackupOld
        expr: job_code:riftmesh_problems:max{code="backup-old"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The newest backup is too old.
          description: Run `riftmesh status` for the subject and what to do.

      - alert: RiftmeshNotAllowed
        expr: >-
          max by (job, code) (riftmesh_problems{code="not-allowed", severity="warning"}
          or last_over_time(riftmesh_problems{code="not-allowed", severity="warning"}[1m])) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A worker offers tasks that its token does not allow.
          description: Run `riftmesh status` for the subject and what to do.

      - alert: RiftmeshResultsFull
        expr: job_code:riftmesh_problems:max{code="results-full"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A tenant's jobs and results fill its room, so that its next jobs are refused.
          description: Run `riftmesh status` for the subject and what to do.

      - alert: RiftmeshDiskSlow
        expr: job_code:riftmesh_problems:max{code="disk-slow"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A voter's log writes are slow.
          description: Run `riftmesh status` for the subject and what to do.

      - alert: RiftmeshCertificateExpiring
        expr: job_code:riftmesh_problems:max{code="certificate-expiring"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A running node's certificate or its --api-cert expires soon.
          description: Run `riftmesh status` for the subject and what to do.

      - alert: RiftmeshAuthorityExpiring
        expr: job_code:riftmesh_problems:max{code="authority-expiring"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The certificate authority expires soon.
          description: Run `riftmesh status` for the subject and what to do.

      - alert: RiftmeshNoWorkers
        expr: job_code:riftmesh_problems:max{code="no-workers"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: No node takes jobs.
          description: Run `riftmesh status` for the subject and what to do.

      # Single workers that are gone have the same code, as notes.
      - alert: RiftmeshWorkerGone
        expr: >-
          max by (job, code) (riftmesh_problems{code="worker-gone", severity="warning"}
          or last_over_time(riftmesh_problems{code="worker-gone", severity="warning"}[1m])) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Most slots have vanished with their workers.
          description: Run `riftmesh status` for the subject and what to do.

      - alert: RiftmeshJobsUnschedulable
        expr: job_code:riftmesh_problems:max{code="jobs-unschedulable"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Ready jobs fit no worker.
          description: Run `riftmesh status` for the subject and what to do.

      - alert: RiftmeshJobsDead
        expr: job_code:riftmesh_problems:max{code="jobs-dead"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Built-in jobs died recently, and none of their kind has completed since.
          description: Run `riftmesh status` for the subject and what to do.

      - alert: RiftmeshJobStalled
        expr: job_code:riftmesh_problems:max{code="job-stalled"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A running built-in job makes no progress.
          description: Run `riftmesh status` for the subject and what to do.

      - alert: RiftmeshQueueGrowing
        expr: job_code:riftmesh_problems:max{code="queue-growing"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The number of ready jobs only rises.
          description: Run `riftmesh status` for the subject and what to do.

      - alert: RiftmeshGpuIdle
        expr: job_code:riftmesh_problems:max{code="gpu-idle"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A GPU is idle while built-in jobs wait.
          description: Run `riftmesh status` for the subject and what to do.

      - alert: RiftmeshNodeCooldown
        expr: job_code:riftmesh_problems:max{code="node-cooldown"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A node, or one of its GPUs, takes no jobs for a while after faults.
          description: Run `riftmesh status` for the subject and what to do.

      - alert: RiftmeshNodeFailing
        expr: job_code:riftmesh_problems:max{code="node-failing"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A node fails jobs that others complete, and is not drained.
          description: Run `riftmesh status` for the subject and what to do.

      - alert: RiftmeshNodeDrained
        expr: job_code:riftmesh_problems:max{code="node-drained"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The leader has drained a faulty node.
          description: Run `riftmesh status` for the subject and what to do.

      - alert: RiftmeshSettingInvalid
        expr: job_code:riftmesh_problems:max{code="setting-invalid"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A setting has a value that cannot be used.
          description: Run `riftmesh status` for the subject and what to do.

      - alert: RiftmeshNothingPlanned
        expr: job_code:riftmesh_problems:max{code="nothing-planned"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A configuration that should learn has no jobs although slots are free.
          description: Run `riftmesh status` for the subject and what to do.

      - alert: RiftmeshNothingFinished
        expr: job_code:riftmesh_problems:max{code="nothing-finished"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A configuration has jobs, but none completes.
          description: Run `riftmesh status` for the subject and what to do.

      - alert: RiftmeshNothingLearned
        expr: job_code:riftmesh_problems:max{code="nothing-learned"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A configuration gets no new model, or none that is stronger.
          description: Run `riftmesh status` for the subject and what to do.

      - alert: RiftmeshWebhookFailing
        expr: job_code:riftmesh_problems:max{code="webhook-failing"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Messages cannot be delivered.
          description: Run `riftmesh status` for the subject and what to do.

  # What the cluster cannot tell about itself.
  - name: riftmesh-outside
    rules:
      - alert: RiftmeshUnreachable
        expr: max by (job) (up{job=~"riftmesh.*"}) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No node can be scraped.
          description: Check the voters, the network and the scrape's key.

      - alert: RiftmeshLeaderNotScraped
        expr: max by (job) (riftmesh_raft_has_leader) == 1 unless on (job) riftmesh_raft_is_leader == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The leader is not scraped, so most alerts cannot fire.
          description: Make every voter a target.

      - alert: RiftmeshDiskFilling
        expr: >-
          predict_linear(riftmesh_disk_available_bytes[1h], 6 * 3600) < 0
          and riftmesh_disk_available_bytes / riftmesh_disk_size_bytes < 0.2
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.instance }} will be full within six hours.
          description: Free some space, or drain the node.
