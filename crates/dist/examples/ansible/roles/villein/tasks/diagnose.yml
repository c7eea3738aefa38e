# Shows the causes and their remedies, and fails with the sentence villein_failure.
- name: Run villein doctor
  ansible.builtin.command: villein doctor
  register: villein_doctor
  failed_when: false
  changed_when: false
  check_mode: false

- name: Show its diagnosis
  ansible.builtin.debug:
    msg: "{{ villein_doctor.stdout_lines + villein_doctor.stderr_lines }}"

- name: Stop
  ansible.builtin.fail: {msg: "{{ villein_failure }}"}
