# Needs a play with "serial: 1", so that a failure stops it before the next host.

# This also stops at a host without Villein. Ansible reports a missing program as status 2, which would pass for a drain below.
- name: Read the agent's name
  ansible.builtin.command: villein info -format=json
  register: villein_info
  changed_when: false
  check_mode: false

# With -detailed-exitcode, an earlier drain keeps its reason and expiry. The previous host may need a moment to become a standby again.
- name: Drain the host, if the cluster can do without it
  ansible.builtin.command: villein drain -detailed-exitcode -reason={{ villein_reboot_reason | quote }}
  register: villein_drain
  until: villein_drain.rc in [0, 2]
  retries: 5
  delay: 3
  changed_when: villein_drain.rc == 2
  failed_when: villein_drain.rc not in [0, 2]
  when: not ansible_check_mode

- name: Reboot
  ansible.builtin.reboot:
    test_command: villein voters

# The reason says whose drain it is, and the exit status above does not: an attempt that timed out or an interrupted run
# may have begun the drain, and an operator may have drained the host since.
- name: End this playbook's drain
  when: not ansible_check_mode
  block:
    - name: Read the reason for the drain
      ansible.builtin.command: villein status -format=json -- {{ (villein_info.stdout | from_json).agent.name | quote }}
      register: villein_status
      # The exit status is about the host's health.
      failed_when: not villein_status.stdout.startswith('{')
      changed_when: false

    - name: Put the host back into service
      ansible.builtin.command: villein drain -off
      when: villein_reboot_reason in (villein_status.stdout | from_json).lists.about | map(attribute='text') | join(' ')
