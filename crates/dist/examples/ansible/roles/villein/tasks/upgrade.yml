# Needs a play with "serial: 1", so that a failure stops it before the next host.

# Check mode examines the package too, so its copy is temporary. /tmp may forbid running programs.
- name: Create a temporary directory
  ansible.builtin.tempfile: {state: directory, path: "{{ villein_copy | dirname }}", prefix: villein-}
  register: villein_scratch
  changed_when: false
  check_mode: false

- name: Upgrade the host
  vars:
    villein_file: "{{ villein_scratch.path }}/{{ villein_package | basename }}"
  block:
    - name: Copy the package
      ansible.builtin.copy: {src: "{{ villein_package }}", dest: "{{ villein_file }}", mode: "0644"}
      diff: false
      changed_when: false
      check_mode: false

    - name: Read the installed release and the package's
      ansible.builtin.shell: "{{ villein_tool.installed }} && {{ villein_tool.offered }} {{ villein_file | quote }}"
      register: villein_releases
      changed_when: false
      check_mode: false

    - name: Replace another release
      when: villein_releases.stdout_lines | unique | length > 1
      block:
        # The agent runs in the root directory, so relative paths start there.
        - name: Validate the configuration with the package's binary
          ansible.builtin.shell: |
            set -e
            cd {{ villein_scratch.path | quote }}
            {{ villein_tool.archive }} {{ villein_file | quote }} | {{ villein_tool.extract }} ./usr/bin/villein
            cd /
            {{ villein_scratch.path | quote }}/usr/bin/villein validate /etc/villein
          changed_when: false
          check_mode: false

        # The installation restarts the agent. Beside a dead voter, that could cost the quorum.
        - ansible.builtin.import_tasks: voters.yml

        - ansible.builtin.import_tasks: install.yml
  always:
    - name: Remove the temporary directory
      ansible.builtin.file: {path: "{{ villein_scratch.path }}", state: absent}
      changed_when: false
      check_mode: false

- ansible.builtin.import_tasks: voters.yml
