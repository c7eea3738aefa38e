# Installs the package file villein_file. Automatic updates may hold a lock for which the package manager does not wait by itself.
- name: Install the package
  ansible.builtin.command: "{{ villein_tool.install }} {{ villein_file | quote }}"
  environment:
    DEBIAN_FRONTEND: noninteractive
    # Otherwise apt may restart other services, on a host that is not drained.
    NEEDRESTART_SUSPEND: "1"
  register: villein_install
  until: villein_install is succeeded
  retries: 18
  delay: 10
  when: not ansible_check_mode

- name: Report the installation that check mode skips
  ansible.builtin.debug: {msg: "Would install {{ villein_package | basename }}"}
  changed_when: true
  when: ansible_check_mode
