- name: Require all voters
  tags: voters
  block:
    - name: Wait until all voters are up
      ansible.builtin.command: villein voters -format=json
      register: villein_voters
      until: villein_voters.rc == 0 and (villein_voters.stdout | from_json).voters | map(attribute='up') is all
      retries: "{{ [villein_wait_seconds | int // 2, 1] | max }}"
      delay: 2
      changed_when: false
      check_mode: false
  rescue:
    - ansible.builtin.import_tasks: diagnose.yml
      vars: {villein_failure: "Not all voters are up. Repair them, or pass --skip-tags=voters to upgrade anyway."}
