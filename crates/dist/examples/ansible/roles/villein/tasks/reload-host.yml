# Reloads one host, unless a reload has failed on an earlier one. A change that breaks one host would break the others too.

- name: Look for an earlier host whose reload has failed
  ansible.builtin.set_fact:
    villein_failed_before: >-
      {{ ansible_play_hosts_all | map('extract', hostvars) | selectattr('villein_reload.rc', 'defined')
         | selectattr('villein_reload.rc', 'ne', 0) | map(attribute='inventory_hostname') | list }}

- name: Reload, unless the change does harm
  ansible.builtin.command: villein reload -format=json {{ '-force' if villein_force_reload | bool else '' }}
  register: villein_reload
  failed_when: false
  when: not villein_failed_before
  # The report has the contents of generated files.
  no_log: true

- name: Report a reload that has failed, or was left out
  when: villein_reload.rc | default(1) != 0
  vars:
    report: "{{ (villein_reload.stdout | default('') or '{}') | from_json }}"
    is_not_in_effect: "{{ not report.applied | default(false) or report.restored | default([]) | length > 0 }}"
    is_restored: "{{ is_not_in_effect | bool and villein_host_settings is changed }}"
  block:
    # The agent holds back only `files` and `duties`. The next restart would apply any other setting that was refused.
    - name: Restore the previous settings
      ansible.builtin.copy:
        content: "{{ villein_previous_settings.content | b64decode if 'content' in villein_previous_settings else '{}' }}"
        dest: /etc/villein/host.json
        mode: "0600"
      diff: false
      when: is_restored | bool

    - name: Stop
      ansible.builtin.fail:
        msg: >-
          {{ 'Not reloaded, because the reload has failed on ' ~ villein_failed_before | first if villein_failed_before else '' }}
          {{ (report.harm | default([]) | map(attribute='text') | list + report.failures | default([])) | join('; ') }}
          {{ villein_reload.stderr | default('') }}
          {{ '(host.json was restored; set villein_force_reload if you intend this)' if is_restored | bool else '' }}
