# Alerts for a Villein cluster. They expect the job "villein" of prometheus.yml, whose targets have the label "name". Each alert
# keeps only the labels that it needs, so that a changed tag does not restart its timer. "villein status" has the details.
groups:
  - name: villein
    rules:
      # Failing instances and held files raise no VilleinHostFault while this one fires.
      - alert: VilleinServiceDown
        expr: max by (service_name) (villein_service_instances{service_state="healthy"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "The service {{ $labels.service_name }} has no healthy instance."}

      - alert: VilleinQuorumLost
        expr: max(villein_quorum) == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "The voters have lost their quorum, so no duty runs."}

      # A host that was shut down is no target until its away_time is over, so a planned reboot raises no alert.
      - alert: VilleinHostDown
        expr: max by (name) (up{job="villein"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.name }} does not answer."}

      - alert: VilleinAgentCutOff
        expr: max by (name) (villein_sees_cluster) == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.name }} is cut off, or has not met its cluster."}

      # For failed hosts that the two alerts above do not name. The last minute counts, so that the alert goes on while all
      # agents are restarted.
      - alert: VilleinHostsFailed
        expr: |
          max(max_over_time(villein_members{status="failed"}[1m])) > 0
            unless on () up{job="villein"} == 0
            unless on () villein_sees_cluster == 0
        for: 3m
        labels: {severity: critical}
        annotations: {summary: "Hosts have failed."}

      - alert: VilleinNoAgent
        expr: absent(up{job="villein"})
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "Prometheus knows no agent of Villein."}

      # It goes on for an hour after the last host with the duty has gone, or the duty was taken out of all files.
      - alert: VilleinDutyOnNobody
        expr: |
          max by (duty) (max_over_time(villein_duty_offered[1h]))
            unless on (duty) villein_duty_held == 1
            unless on () max(villein_quorum) == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "The duty {{ $labels.duty }} has no leader."}

      # A standby that is down raises VilleinHostDown.
      - alert: VilleinDutyNoStandby
        expr: |
          max by (duty) (villein_duty_unable) == 1
            and on (duty) villein_duty_held == 1
            unless on (duty) villein_duty_standby == 1
            unless on (duty) villein_duty_stuck == 1
        for: 3m
        labels: {severity: warning}
        annotations: {summary: "No host can take over the duty {{ $labels.duty }}."}

      # Without a standby, a duty that a host cannot run is one of the two alerts above.
      - alert: VilleinHostFault
        expr: |
          max by (name, fault) (max_over_time(villein_faults[1m])) > 0
            unless (
              max by (name, fault) (villein_faults{fault="duty"})
                and on (name) (villein_duty_unable == 1 unless on (duty) villein_duty_standby == 1 unless on (duty) villein_duty_stuck == 1)
            )
        for: 3m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.name }} has a problem of the kind {{ $labels.fault }}; see villein status {{ $labels.name }}."}

      - alert: VilleinVoterMissing
        expr: min(villein_voters_missing) > 0 unless on () max(villein_quorum) == 0
        for: 3m
        labels: {severity: warning}
        annotations: {summary: "A voter is no member of the cluster, or cannot vote."}

      # The median, because the host that flaps sees the others fail.
      - alert: VilleinHostsFlap
        expr: quantile(0.5, villein_members_flapping) >= 1 unless on () villein_faults{fault="overload"} > 0
        labels: {severity: warning}
        annotations: {summary: "A host has failed three times within an hour; villein status names it."}

      - alert: VilleinClockWrong
        expr: max by (name) (abs(villein_time_seconds - timestamp(villein_time_seconds))) > 4
        for: 3m
        labels: {severity: warning}
        annotations: {summary: "The clocks of {{ $labels.name }} and Prometheus differ."}

      - alert: VilleinQueueFull
        expr: max by (name) (villein_queue_messages) / max by (name) (villein_queue_limit_messages) > 0.8
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.name }} cannot pass messages on as fast as they come."}
