# Alerting rules for a Villein cluster. They expect the job "villein" from prometheus.yml, whose targets have a "name" label.
# Each alert drops the labels that it does not need, so that changing a tag does not reset its timer.
# When one fires, "villein status" on any host shows the details.
groups:
  - name: villein
    rules:
      # While this fires, the service's unhealthy instances and frozen generated files do not raise VilleinHostFault.
      - alert: VilleinServiceDown
        expr: max by (service_name) (villein_service_instances{service_state="healthy"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "Service {{ $labels.service_name }} has no healthy instance. Run 'villein services {{ $labels.service_name }}' for the reasons."}

      - alert: VilleinSiteDown
        expr: min by (site_name) (villein_site_up) == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "Site {{ $labels.site_name }} fails its check. Run 'villein status' for the reason."}

      - alert: VilleinSiteHostFailing
        expr: |
          min by (site_name, site_host) (villein_site_host_up) == 0
            unless on (site_name) villein_site_up == 0
            unless on (site_host) label_replace(villein_duty_unable == 1, "site_host", "$1", "name", "(.*)")
        for: 3m
        labels: {severity: warning}
        annotations: {summary: "Site {{ $labels.site_name }} fails on {{ $labels.site_host }}, so it would not survive a failover to that host. Run 'villein status' for the reason."}

      # A host that cannot reach the store has an outdated record, so one host that knows better is enough.
      - alert: VilleinJobFailed
        expr: max by (job_name) (villein_job_healthy) == 0
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "Job {{ $labels.job_name }} has failed or has missed a run. Run 'villein why {{ $labels.job_name }}' for its last runs."}

      - alert: VilleinQuorumLost
        expr: max(villein_quorum) == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "The voters have lost quorum, so no duty can run. Run 'villein doctor' to see which are missing."}

      - alert: VilleinStoreNoLeader
        expr: |
          (max(max_over_time(villein_store_leader[1m])) == 0 or max(villein_store_commits) == 0)
            unless on () max(villein_quorum) == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "The store has no leader that commits, so keys cannot be written and lost voters are not replaced. Run 'villein voters'."}

      # A planned reboot does not fire this: after a clean shutdown, a host is not a target until its away_time expires.
      - alert: VilleinHostDown
        expr: max by (name) (up{job="villein"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "Host {{ $labels.name }} or its agent is down or unreachable. Run 'villein why {{ $labels.name }}' on another host."}

      - alert: VilleinAgentCutOff
        expr: max by (name) (villein_sees_cluster) == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "Host {{ $labels.name }} is partitioned from the cluster or has not joined yet. Run 'villein doctor' on it."}

      # Catches failed hosts that the two alerts above miss. It looks back one minute, so that it keeps firing while all
      # agents restart.
      - alert: VilleinHostsFailed
        expr: |
          max(max_over_time(villein_members{status="failed"}[1m])) > 0
            unless on () up{job="villein"} == 0
            unless on () villein_sees_cluster == 0
        for: 3m
        labels: {severity: critical}
        annotations: {summary: "The cluster has marked hosts as failed. Run 'villein status' to see which."}

      - alert: VilleinNoAgent
        expr: absent(up{job="villein"})
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "Prometheus has no Villein targets. Run 'systemctl status villein' on the Prometheus host."}

      - alert: VilleinDutyFlapping
        expr: max by (duty) (villein_duty_flapping) == 1
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "Duty {{ $labels.duty }} keeps failing over. Run 'villein why {{ $labels.duty }}' for the reasons."}

      - alert: VilleinAddressConflict
        expr: max by (name) (max_over_time(villein_faults{fault="conflict"}[1m])) > 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "Another host answers for a floating address of {{ $labels.name }}. Run 'villein status' for details."}

      # Keeps firing for an hour after the duty's last candidate has left, or the duty was removed from every configuration.
      - alert: VilleinDutyOnNobody
        expr: |
          max by (duty) (max_over_time(villein_duty_offered[1h]))
            unless on (duty) villein_duty_held == 1
            unless on () max(villein_quorum) == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "Duty {{ $labels.duty }} has no leader. Run 'villein duties' for the reason."}

      # Covers standbys that are up but cannot run the duty. A standby that is down raises VilleinHostDown.
      - alert: VilleinDutyNoStandby
        expr: |
          max by (duty) (villein_duty_unable) == 1
            and on (duty) villein_duty_held == 1
            unless on (duty) villein_duty_standby == 1
            unless on (duty) villein_duty_stuck == 1
        for: 3m
        labels: {severity: warning}
        annotations: {summary: "Duty {{ $labels.duty }} has no standby and cannot fail over. Run 'villein status' for the reason."}

      # Excludes problems with a duty that has no standby, because the two alerts above report those.
      - alert: VilleinHostFault
        expr: |
          max by (name, fault) (max_over_time(villein_faults{fault!="conflict"}[1m])) > 0
            unless (
              max by (name, fault) (villein_faults{fault="duty"})
                and on (name) (villein_duty_unable == 1 unless on (duty) villein_duty_standby == 1 unless on (duty) villein_duty_stuck == 1)
            )
        for: 3m
        labels: {severity: warning}
        annotations: {summary: "Host {{ $labels.name }} reports a problem ({{ $labels.fault }}). Run 'villein status {{ $labels.name }}' for details."}

      - alert: VilleinVoterMissing
        expr: min(villein_voters_missing) > 0 unless on () max(villein_quorum) == 0
        for: 3m
        labels: {severity: warning}
        annotations: {summary: "A voter is missing from the cluster or cannot vote. Run 'villein duties' to see which."}

      - alert: VilleinStoreLags
        expr: max(villein_store_lagging) == 1
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "A voter does not keep up with the store. Run 'villein status' to see which."}

      - alert: VilleinStoreNearlyFull
        expr: max(villein_store_usage_ratio) >= 0.8
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "The store has reached 80 % of a limit. Run 'villein status' to see which."}

      # Uses the median, because the flapping host itself sees all the others fail.
      - alert: VilleinHostsFlap
        expr: quantile(0.5, villein_members_flapping) >= 1 unless on () villein_faults{fault="overload"} > 0
        labels: {severity: warning}
        annotations: {summary: "A host is flapping: it failed three times within an hour. Run 'villein status' to see which."}

      - alert: VilleinClockWrong
        expr: max by (name) (abs(villein_time_seconds - timestamp(villein_time_seconds))) > 4
        for: 3m
        labels: {severity: warning}
        annotations: {summary: "The clock of {{ $labels.name }} is more than 4 seconds off from that of Prometheus. Run 'timedatectl' on both hosts."}

      - alert: VilleinQueueFull
        expr: max by (name) (villein_queue_messages) / max by (name) (villein_queue_limit_messages) > 0.8
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "A gossip queue on {{ $labels.name }} is over 80% full: messages arrive faster than it can forward them. Run 'villein monitor' on it to see them."}
