- name: Sandbox the agent
  when: villein_hardening | bool and villein_is_installed
  block:
    - name: Read the package's hardening.conf
      ansible.builtin.slurp: {src: /usr/share/villein/examples/hardening.conf}
      register: villein_sandbox

    - name: Create the directory for drop-ins
      ansible.builtin.file: {path: "{{ villein_drop_in | dirname }}", state: directory, mode: "0755"}

    - name: Install the drop-in
      ansible.builtin.copy:
        content: |
          {{ villein_sandbox.content | b64decode }}
          # From villein_hardening_grants:
          {% for line in villein_hardening_grants %}
          {{ line }}
          {% endfor %}
        dest: "{{ villein_drop_in }}"
        mode: "0644"
      notify: [Reload systemd, Restart Villein]

- name: Remove the sandbox
  ansible.builtin.file: {path: "{{ villein_drop_in }}", state: absent}
  when: not villein_hardening | bool
  notify: [Reload systemd, Restart Villein]
