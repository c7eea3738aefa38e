# Stops before an older agent gets settings that it would refuse. villein_version is the result of "villein version".
- name: Require release 0.9 or later
  vars:
    villein_release: "{{ villein_version.stdout_lines[0].split() | last }}"
  ansible.builtin.assert:
    that: villein_release is version('0.9.0', '>=')
    fail_msg: This host has Villein {{ villein_release }}, but the role needs 0.9 or later. Run upgrade.yml first, with the package of 0.9.
    quiet: true
