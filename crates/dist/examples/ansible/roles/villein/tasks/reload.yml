# Applies changed files. An agent of 0.8 or later previews them, and refuses a change that would do harm.

- name: Ask the running agent for its release
  ansible.builtin.command: villein info -format=json
  register: villein_running
  changed_when: false
  failed_when: false
  check_mode: false

# An agent that this run has restarted has read the files already, and may still wait for the other hosts.
- name: Decide how to reload
  ansible.builtin.set_fact:
    villein_can_preview: >-
      {{ villein_running.rc == 0 and not ansible_check_mode and villein_restart is not defined
         and (villein_running.stdout | from_json).runtime.version.split() | last is version('0.8', '>=') }}

- name: Reload without a preview
  ansible.builtin.systemd: {name: villein, state: reloaded}
  when: not villein_can_preview | bool

- name: Reload, unless the change does harm
  ansible.builtin.command: villein reload -format=json {{ '-force' if villein_force_reload | bool else '' }}
  register: villein_reload
  failed_when: false
  throttle: 1
  when: villein_can_preview | bool
  # The report has the contents of generated files.
  no_log: true

- name: Report a reload that has failed
  when: villein_can_preview | bool and villein_reload.rc != 0
  vars:
    report: "{{ (villein_reload.stdout or '{}') | from_json }}"
    is_refused: "{{ not report.applied | default(false) and villein_host_settings is changed }}"
  block:
    # Otherwise the next restart would apply what was refused.
    - name: Restore the previous settings
      ansible.builtin.copy:
        content: "{{ villein_previous_settings.content | b64decode if 'content' in villein_previous_settings else '{}' }}"
        dest: /etc/villein/host.json
        mode: "0600"
      diff: false
      when: is_refused | bool

    - name: Stop
      ansible.builtin.fail:
        msg: >-
          {{ (report.harm | default([]) | map(attribute='text') | list + report.failures | default([])) | join('; ') }}
          {{ villein_reload.stderr }}
          {{ '(host.json was restored; set villein_force_reload if you intend this)' if is_refused | bool else '' }}
