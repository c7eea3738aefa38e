- name: Reboot one host at a time
  hosts: all
  become: true
  gather_facts: false
  serial: 1
  tasks:
    - ansible.builtin.import_role: {name: villein, tasks_from: reboot}
