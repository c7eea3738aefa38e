# Needs a play with "serial: 1", so that a failure stops it before the next host.

- name: Copy the package
  ansible.builtin.copy: {src: "{{ villein_package }}", dest: "{{ villein_copy }}", mode: "0644"}

- name: Install it, if it is another release
  ansible.builtin.shell: >-
    [ "$({{ villein_tool.installed }})" = "$({{ villein_tool.offered }} {{ villein_copy | quote }})" ] ||
    { {{ villein_tool.install }} {{ villein_copy | quote }} && echo upgraded; }
  register: villein_upgrade
  changed_when: "'upgraded' in villein_upgrade.stdout_lines"

- name: Wait until all voters are up
  ansible.builtin.command: villein voters -format=json
  register: villein_voters
  until: villein_voters.rc == 0 and (villein_voters.stdout | from_json).voters | map(attribute='up') is all
  retries: 30
  delay: 2
  changed_when: false
