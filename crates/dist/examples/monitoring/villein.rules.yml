# Alarms for a cluster of Villein. Prometheus asks the agents as the job "villein", with the targets of /v1/targets, which
# have the label "name". Each alarm keeps only the labels that it needs, so a changed tag does not begin its time anew.
# "villein status" on any host says more.
groups:
  - name: villein
    rules:
      # A host that was shut down is no target until its away_time is over, so a planned reboot raises no alarm.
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

      # For failed hosts that the two alarms above do not name. The last minute counts, so that the alarm goes on while all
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
        expr: max by (duty) (max_over_time(villein_duty_offered[1h])) unless on (duty) villein_duty_held == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "Nobody has the duty {{ $labels.duty }}."}

      - alert: VilleinHostFault
        expr: max by (name, fault) (max_over_time(villein_faults[1m])) > 0
        for: 3m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.name }} has a fault of the kind {{ $labels.fault }}."}

      - alert: VilleinVoterMissing
        expr: min(villein_voters_missing) > 0
        for: 3m
        labels: {severity: warning}
        annotations: {summary: "A voter is no member of the cluster, or cannot vote."}

      - alert: VilleinHostsFlap
        expr: max(increase(villein_member_changes_total{change="flap"}[1h])) >= 3
        labels: {severity: warning}
        annotations: {summary: "Hosts fail and come back."}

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
