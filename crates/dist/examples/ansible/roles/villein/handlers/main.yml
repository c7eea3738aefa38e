- name: Reload systemd
  ansible.builtin.systemd: {daemon_reload: true}

# A running agent must not be stopped for files that do not fit together. A reload checks that by itself.
- name: Restart Villein
  ansible.builtin.shell: villein validate /etc/villein && systemctl restart villein
  throttle: 1
  register: villein_restart

- name: Reload Villein
  ansible.builtin.include_tasks: reload.yml
  when: villein_is_installed
