# Applies changed files. A running agent previews them, and refuses a change that would do harm.

- name: Check whether the agent runs
  ansible.builtin.command: villein info
  register: villein_running
  changed_when: false
  failed_when: false
  check_mode: false

# An agent that this run has restarted has read the files already, and may still wait for the other hosts.
- name: Decide how to reload
  ansible.builtin.set_fact:
    villein_can_preview: "{{ villein_running.rc == 0 and not ansible_check_mode and villein_restart is not defined }}"

- name: Reload without a preview
  ansible.builtin.systemd: {name: villein, state: reloaded}
  when: not villein_can_preview | bool

# Each host includes the file with an item of its own, so Ansible runs it for one host after the other. With `throttle`, the next
# host would not yet know the result of the previous one.
- name: Reload one host at a time
  ansible.builtin.include_tasks: reload-host.yml
  loop: ["{{ inventory_hostname }}"]
  loop_control: {loop_var: villein_reloading_host}
  when: villein_can_preview | bool
