# Needs a play with "serial: 1", so that a failure stops it before the next host.

# The previous host may need a moment to become a standby again.
- name: Drain the host, if the cluster can do without it
  ansible.builtin.command: villein drain -safe -reason=reboot
  register: villein_drain
  until: villein_drain.rc == 0
  retries: 5
  delay: 3

- name: Reboot
  ansible.builtin.reboot:
    test_command: villein voters

- name: Put it back into service
  ansible.builtin.command: villein drain -off
